import { compareUtf16 } from '../../base/collections/top-k.ts'
import type { Member } from '../../cluster/member-list.ts'
import type { NodeId } from '../../domain/ids.ts'
import { LAG_SMALL, type ReportedRange } from '../../kv/controller/store-reports.ts'
import type { Epoch } from '../../kv/range/coprocessor.ts'
import type { RangeStats } from '../../kv/store/health/metrics.ts'
import type * as proto from '../../rpc/generated/node.ts'

/** Selects a page of ranges: those whose id sorts after `after`, in id order. */
export type RangeQuery = proto.ListLocalReplicasRequest

/** A store's report on one of its replicas. */
export interface ReplicaReport extends Omit<proto.ReplicaReport, 'replicas' | 'role' | 'lag'> {
  replicas: { store: string; replica: number; role: 'voter' | 'learner' }[]
  role: RangeStats['role']

  /**
   * On a range's leader, how many log entries each replica lags by, keyed by store id. Null for one that has not
   * responded recently.
   */
  lag: Readonly<Record<string, number | null>>
}

export interface ReplicaReportPage {
  ranges: ReplicaReport[]
  /** Whether the list of ranges continues on a further page. */
  more: boolean
}

/** A node that was asked to report its replicas, and whether it responded. */
export interface QueriedNode extends proto.QueriedNode {
  id: NodeId
  state: Member['state']
}

export interface ReplicaInfo extends Omit<proto.Replica, 'voter' | 'role'> {
  kind: 'voter' | 'learner'
  /** The replica's Raft role. Null if its node did not respond or has not initialized the replica yet. */
  role: RangeStats['role'] | null
}

export interface RangeInfo extends Omit<proto.Range, 'replicas'> {
  replicas: ReplicaInfo[]
}

export interface RangeList {
  nodes: QueriedNode[]
  ranges: RangeInfo[]
  /** The cursor to pass as `after` to get the next page of ranges, or null on the last page. */
  next: string | null
}

/** Returns one page of a store's replicas. */
export function pageOf(stats: readonly RangeStats[], query: RangeQuery): ReplicaReportPage {
  const found = stats.filter(({ descriptor }) => matches(descriptor, query)).sort(byId)
  return { ranges: found.slice(0, query.limit).map(toReport), more: found.length > query.limit }
}

/**
 * Combines the nodes' paginated lists of replicas into one page of ranges. The page ends at the last range that all
 * nodes have listed up to, so that no range appears to lack a replica.
 * @param gossiped Reports gossiped by the range leaders. They also cover ranges whose nodes do not respond.
 */
export function mergePages(
  pages: ReadonlyMap<string, ReplicaReportPage>,
  gossiped: readonly ReportedRange[],
  query: RangeQuery,
): { groups: CollectedRange[]; next: string | null } {
  const groups = new Map<string, CollectedRange>()
  const groupOf = (id: string): CollectedRange => {
    return groups.getOrInsertComputed(id, () => ({ id, reports: new Map(), gossiped: null }))
  }
  let until: string | null = null
  for (const [store, { ranges, more }] of pages) {
    for (const report of ranges) groupOf(report.id).reports.set(store, report)
    const last = ranges.at(-1)?.id
    if (more && last !== undefined && (until === null || last < until)) until = last
  }
  for (const report of gossiped) {
    if (matches(report.descriptor, query)) groupOf(report.descriptor.id).gossiped = report
  }
  // Gossip may still list a range that has been merged away. Omit a range if all of its nodes responded and none of
  // them has a replica of it.
  const exists = ({ reports, gossiped: hint }: CollectedRange) =>
    reports.size > 0 || hint?.descriptor.replicas.some(({ store }) => !pages.has(store))
  const all = [...groups.values()].filter(exists).sort((a, b) => compareUtf16(a.id, b.id))
  const whole = until === null ? all : all.filter(({ id }) => id <= until)
  const page = whole.slice(0, query.limit)
  const hasMore = until !== null || page.length < all.length
  return { groups: page, next: hasMore ? page.at(-1)!.id : null }
}

/** Everything that the nodes reported about one range, directly or by gossip. */
export interface CollectedRange {
  id: string
  /** What each replica of the range reported about itself, by store id. */
  reports: Map<string, ReplicaReport>
  gossiped: ReportedRange | null
}

type Shape = Pick<ReplicaReport, 'service' | 'start' | 'end' | 'epoch' | 'replicas' | 'term'>

/**
 * Combines all nodes' reports about one range into the description that operators see.
 * @param nameOf returns the name of a store's node
 * @param answered returns whether a store's node responded
 */
export function rangeOf(
  group: CollectedRange,
  nameOf: (store: string) => string,
  answered: (store: string) => boolean,
): RangeInfo {
  const reports = [...group.reports.entries()]
  const shape = newest(group)
  const leading = reports.filter(([, { leads }]) => leads).sort(([, a], [, b]) => b.term - a.term)[0]
  const leader = leading?.[0] ?? group.gossiped?.leader ?? null
  const { id, gossiped } = group
  const replicas = shape.replicas.map(({ store, replica, role: kind }): ReplicaInfo => {
    const own = group.reports.get(store)
    const lag = store === leader ? 0 : (leading?.[1].lag[store] ?? gossiped?.lag[store] ?? null)
    const { role = null, commit = null, applied = null, logBytes = null, halted = null } = own ?? {}
    const known = { role, commit, applied, lag, logBytes, halted }
    const note = halted ?? noteOf(own, answered(store), lag)
    return { node: nameOf(store), id: store, replica, kind, ...known, note }
  })
  replicas.sort((a, b) => compareUtf16(a.kind, b.kind) * -1 || compareUtf16(a.node, b.node))
  const { service, start, end, epoch, term } = shape
  return {
    id,
    service,
    start,
    end,
    epoch,
    term,
    leader: leader === null ? null : { node: nameOf(leader), id: leader },
    joint: reports.some(([, { joint }]) => joint),
    sizeBytes: gossiped?.sizeBytes ?? null,
    writeLoad: gossiped?.writeLoad ?? null,
    queryLoad: gossiped?.queryLoad ?? null,
    replicas,
  }
}

function noteOf(own: ReplicaReport | undefined, answered: boolean, lag: number | null): string {
  if (!answered) return 'node does not respond'
  if (own === undefined) return 'waiting for a snapshot'
  if (own.leads) return 'ok'
  if (lag === null) return 'not responding to the leader'
  return lag <= LAG_SMALL ? 'ok' : 'catching up'
}

/**
 * From all reports about one range, returns the newest boundaries and replica set (by epoch) and the highest Raft term.
 */
function newest({ reports, gossiped }: CollectedRange): Shape {
  let best: Shape | null = null
  let term = gossiped?.term ?? 0
  const hinted = gossiped === null ? [] : [shapeOf(gossiped)]
  for (const shape of [...hinted, ...reports.values()]) {
    term = Math.max(term, shape.term)
    if (best === null || isNewer(shape.epoch, best.epoch)) best = shape
  }
  return { ...best!, term }
}

function shapeOf({ descriptor, term }: ReportedRange): Shape {
  const { service, epoch, replicas } = descriptor
  return { service, ...boundsOf(descriptor), epoch, replicas: [...replicas], term }
}

function isNewer(a: Epoch, b: Epoch): boolean {
  return a.version > b.version || (a.version === b.version && a.confVersion > b.confVersion)
}

function toReport(stats: RangeStats): ReplicaReport {
  const { descriptor, role, term, leads, lastIndex, commit, index, logBytes, halted, quiescent, joint, lag } = stats
  const { id, service, epoch, replicas } = descriptor
  return {
    id,
    service,
    ...boundsOf(descriptor),
    epoch,
    replicas: [...replicas],
    role,
    term,
    leads,
    lastIndex,
    commit,
    applied: index,
    logBytes,
    halted,
    quiescent,
    joint,
    lag,
  }
}

function boundsOf({ start, end }: RangeStats['descriptor']): { start: string | null; end: string | null } {
  return { start: hexOf(start), end: hexOf(end) }
}

function hexOf(key: Uint8Array | undefined): string | null {
  return key === undefined ? null : Buffer.from(key).toString('hex')
}

function matches({ id, service }: { id: string; service: string }, query: RangeQuery): boolean {
  if (query.id !== null && id !== query.id) return false
  return (query.service === null || service === query.service) && id > query.after
}

function byId(a: RangeStats, b: RangeStats): number {
  return compareUtf16(a.descriptor.id, b.descriptor.id)
}
