/** Decides from gossip when a damaged store may be given up. Stale input is safe, because Raft removes the voters. */

import type { Keys } from '../cluster/overlay/index.ts'
import type { NodeId } from '../domain/ids.ts'
import type { RangeDescriptor } from '../kv/range/coprocessor.ts'

/** What a node with a damaged store gossips. */
export interface DamageReport {
  /** `ready`: only the turn of another node can delay it. `retiring`: its voters are being removed. */
  step: 'blocked' | 'ready' | 'retiring'
  ranges: readonly string[]
  /** True if the node runs without its store. */
  isStandby?: boolean
}

declare const CONFIRMED: unique symbol

/** The evidence that a node's stores may be set aside or deleted. Only this file creates it. */
export interface Confirmation {
  readonly node: string
  readonly [CONFIRMED]: true
}

type Range = Pick<RangeDescriptor, 'id' | 'replicas'>

export interface RepairView {
  self: string
  /** True if the cluster has committed this start of the node, which proves that it is the node's own and has a quorum. */
  isRegistered: boolean
  /** The ranges that have a leader. */
  ranges: readonly Range[]
  /** The ranges without a leader, and the key spaces that have keys in no known range. */
  leaderless: readonly string[]
  /** The other live nodes that have a store, each with its report if it has damage. */
  peers: ReadonlyMap<string, DamageReport | null>
  /** For the ranges whose only voter is or was on this node, the node that takes each over. */
  heirs?: Readonly<Record<string, string>>
}

export function votersOf({ replicas }: Range): string[] {
  return replicas.flatMap(({ store, role }) => (role === 'voter' ? [store] : []))
}

/** A range that is being handed over needs only its heir. */
function neededVoters({ self, heirs }: RepairView, range: Range): string[] {
  const heir = heirs?.[range.id]
  const voters = votersOf(range)
  return heir !== undefined && voters.every((store) => store === self || store === heir) ? [heir] : voters
}

/** Returns the other live voters of a range whose replica is not known to be damaged. */
export function soundVoters(view: RepairView, range: Range): string[] {
  const { peers } = view
  return neededVoters(view, range).filter((store) => peers.has(store) && !peers.get(store)?.ranges.includes(range.id))
}

/** Returns why a range cannot do without this node's replica, or null. */
export function rangeObstacle(view: RepairView, range: Range): string | null {
  const voters = neededVoters(view, range)
  const live = voters.filter((store) => view.peers.has(store))
  if (2 * live.length <= voters.length) return `${range.id} has no quorum without this node`
  return soundVoters(view, range).length === 0 ? `${range.id} has no undamaged voter on another node` : null
}

/**
 * The one check before a node moves or deletes a store on its own: the other nodes have a quorum and an undamaged voter
 * of every range without it. Returns the confirmation, or why there is none.
 */
export function confirm(view: RepairView): Confirmation | string {
  if (view.leaderless.length > 0) return `${view.leaderless[0]} has no leader`
  const own = view.ranges.filter(({ replicas }) => replicas.some(({ store }) => store === view.self))
  const obstacle = own.map((range) => rangeObstacle(view, range)).find((each) => each !== null)
  return obstacle ?? (view.isRegistered ? ({ node: view.self } as Confirmation) : 'this node has not rejoined yet')
}

/** Stands for a confirmation that was recorded before a crash, or for an operator's `--accept-loss`. */
export function decided(node: string): Confirmation {
  return { node } as Confirmation
}

/** Damaged nodes take turns, in the order of their ids. */
export function hasTurn({ self, peers }: RepairView): boolean {
  return ![...peers].some(([id, report]) => report?.step === 'retiring' || (report?.step === 'ready' && id < self))
}

/** Returns null for a missing or malformed report. @param list a field that must be an array */
export function decodeReport<Report>(bytes: Uint8Array | null, list: keyof Report): Report | null {
  try {
    const report = bytes === null ? null : JSON.parse(Buffer.from(bytes).toString())
    return Array.isArray(report?.[list]) ? report : null
  } catch {
    return null
  }
}

/** The gossip key of a node's {@link DamageReport}. */
export const DAMAGE_KEY = 'damage'

export function damageReportOf(keys: Pick<Keys, 'get'>, id: NodeId): DamageReport | null {
  return decodeReport<DamageReport>(keys.get(id, DAMAGE_KEY), 'ranges')
}
