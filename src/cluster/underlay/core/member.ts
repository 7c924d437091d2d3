import { assert } from '../../../base/assert.ts'
import type { Brand, NodeId } from '../../../domain/ids.ts'

/** A node's gossip address for both UDP and TCP, such as `10.0.0.1:7946` or `[fd00::1]:7946`. Never a DNS name. */
export type Address = Brand<'Address'>
/** A random id chosen when a cluster forms. It distinguishes clusters that have the same name. */
export type ClusterId = Brand<'ClusterId'>

/**
 * What a node advertises about itself: roles, zone, version and RPC address. At most {@link METADATA_BYTES_MAX} when
 * encoded.
 */
export type Metadata = ReadonlyMap<string, string>

/**
 * Maximum encoded size of a node's metadata, which keeps a member record small enough for one datagram. Same value as
 * memberlist's MetaMaxSize.
 */
export const METADATA_BYTES_MAX = 512
/**
 * The highest SWIM incarnation number that a packet may carry. It is never reached in practice, because each refutation
 * or metadata change adds only 1.
 */
export const INCARNATION_MAX = 2 ** 47

export type MemberState = 'alive' | 'suspect' | 'dead' | 'left'

/** The member state that operators see. It adds `stopped` for a clean stop, which SWIM itself treats as dead. */
export function shownState({ state, stopped }: { state: MemberState; stopped?: boolean }): MemberState | 'stopped' {
  return state === 'dead' && stopped === true ? 'stopped' : state
}

/**
 * The record that a node gossips about itself. No other node may change it, and each new version has a higher SWIM
 * incarnation number.
 */
export interface MemberRecord {
  readonly id: NodeId
  readonly incarnation: number
  /**
   * Identifies one run of the node's process; see {@link generationOf}. A changed value means that the node restarted or that
   * two nodes share an id.
   */
  readonly generation: number
  readonly address: Address
  readonly metadata: Metadata
}

/** A member's record together with its state in the local view. */
export interface UnderlayMember extends MemberRecord {
  readonly state: MemberState
  /**
   * The SWIM incarnation number at which the member was last reported in its `state`. Normally it equals `incarnation`.
   * It is higher if this node has missed an update of the member's address and metadata.
   */
  readonly stateIncarnation: number
  /**
   * SWIM gives the state `dead` both to a node that failed and to one that announced a clean stop. This flag is set
   * only after a clean stop.
   */
  readonly stopped?: true
}

/**
 * Returns a number that identifies one run of a node's process (its `generation`), at most 2^53 - 1. With correct
 * clocks, a later start gives a higher number.
 * @param startedMs the wall clock at the start, in ms since 1970
 * @param salt a random number in [0, 4096). It makes the results differ, almost always, even if two processes with the
 * same node id start in the same millisecond.
 */
export function generationOf(startedMs: number, salt: number): number {
  assert(salt >= 0 && salt < 4_096, 'The salt must be in [0, 4096)')
  return Math.min(Math.max(0, Math.floor(startedMs)), 2 ** 41 - 1) * 4_096 + Math.floor(salt)
}

/**
 * If two reports about a member have the same SWIM incarnation number, the state with the higher rank wins. `alive`
 * ranks lowest, so a member can become alive again only by raising its own incarnation number.
 */
const RANK: Readonly<Record<MemberState, number>> = { alive: 0, suspect: 1, dead: 2, left: 3 }

/**
 * True if the report `a` about a member supersedes the report `b`. The higher incarnation number wins, and then the
 * state with the higher precedence. This order is total, so all nodes agree whichever report they receive first.
 * Source: SWIM 4.2.
 */
export function overrides(
  a: { incarnation: number; state: MemberState },
  b: { incarnation: number; state: MemberState },
): boolean {
  if (a.incarnation !== b.incarnation) return a.incarnation > b.incarnation
  return RANK[a.state] > RANK[b.state]
}

/** Returns the encoded size in bytes of a node's gossiped metadata. */
export function metadataBytes(metadata: Metadata): number {
  let bytes = 0
  for (const [key, value] of metadata) bytes += 4 + Buffer.byteLength(key) + Buffer.byteLength(value)
  return bytes
}

export function sameMetadata(a: Metadata, b: Metadata): boolean {
  if (a.size !== b.size) return false
  for (const [key, value] of a) if (b.get(key) !== value) return false
  return true
}

/**
 * True if the text is an IP address and a port. Packets may not carry host names, so that a sender cannot trigger DNS
 * lookups. IPv6 addresses are checked only for their character set and length.
 */
export function isAddress(text: string): boolean {
  const match = /^(?:(\d{1,3})\.(\d{1,3})\.(\d{1,3})\.(\d{1,3})|\[[0-9a-f.]{0,15}:[0-9a-f:.]{1,39}\]):(\d{1,5})$/i.exec(
    text,
  )
  if (match === null) return false
  for (let octet = 1; octet <= 4; octet++) if (Number(match[octet] ?? 0) > 255) return false
  const port = Number(match[5])
  return port >= 1 && port <= 65_535
}
