import type { MetricSink } from '../../../base/metrics.ts'
import type { HealthReason } from '../../../cluster/health.ts'
import { type Engine, FAMILIES } from '../../engine/engine.ts'
import { isLazyKeySpace } from '../../key-spaces.ts'
import type { RangeDescriptor } from '../../range/coprocessor.ts'
import type { ErasedRange } from '../erased-types.ts'
import type { LoadStats } from '../replica/load-stats.ts'
import type { RaftGroup } from '../replica/raft-group.ts'
import type { ReplicaHandle } from '../replica/replica-handle.ts'

/** Statistics of one local replica, for operators and balancers. */
export interface RangeStats {
  descriptor: RangeDescriptor
  role: 'leader' | 'follower' | 'learner' | 'candidate'
  replica: number
  leads: boolean
  term: number
  /** The id of the store that leads the range, or null if no leader is known. */
  leaderStore: string | null
  /** The index of the last entry in the Raft log. The next two fields are the commit index and the applied index. */
  lastIndex: number
  commit: number
  index: number
  hash: number
  /** Whether the Raft group is in a joint configuration. */
  joint: boolean
  /**
   * True while a Raft membership change is in progress. `descriptor` may then still list the old replicas: it is
   * updated when the change commits, whereas Raft uses the change as soon as it is appended. Nodes of older releases
   * omit this field.
   */
  changing?: boolean
  quiescent: boolean
  /**
   * The number of the range's write commands that are queued or in flight. The next field, `bytes`, is their total
   * size.
   */
  commands: number
  bytes: number
  streams: number
  halted: string | null
  /** The total size of the retained Raft log entries, in bytes. */
  logBytes: number
  /** Commands and queries accepted since the replica was opened. */
  taken: { commands: number; queries: number }
  /**
   * Number of commands that this replica rejected: it was not the leader, the sender had an outdated version (epoch) of
   * the range, or the replica was overloaded or shutting down.
   */
  refused: number
  splitHint: Uint8Array | null
  /**
   * On the leader, the number of log entries by which each store's replica lags; null for a replica that is
   * unresponsive or needs a snapshot.
   */
  lag: Readonly<Record<string, number | null>>
  /** The size in bytes of the entries that `lag` counts. Nodes of older releases omit this field. */
  lagBytes?: Readonly<Record<string, number>>
}

type MeasuredReplica = Pick<ReplicaHandle, 'group' | 'halted'> & {
  readonly descriptor: RangeDescriptor
  readonly load: { commands: number; bytes: number }
  readonly loadStats: LoadStats
  readonly applier: { readonly mayChangeConfig: boolean }
  readonly range: Pick<ErasedRange, 'applied' | 'streams'>
}

export function statsOf(measured: MeasuredReplica): RangeStats {
  const { range, descriptor, halted, load, group, loadStats, applier } = measured
  const voters = descriptor.replicas.filter(({ role }) => role === 'voter').length
  const { index, hash } = range.applied
  const { leads, term, log, leaderStore, replica } = group
  const { commit, lastIndex, role, quiescent, config } = group.status()
  const learner = config.learners.includes(replica) || config.learnersNext.includes(replica)
  const { commands, queries, refused } = loadStats
  const lag = leads ? lagOf(group) : {}
  return {
    descriptor,
    index,
    hash,
    ...load,
    streams: range.streams.size,
    halted,
    leads,
    term,
    logBytes: log.bytes,
    replica,
    leaderStore,
    commit,
    lastIndex,
    quiescent,
    joint: config.outgoing.length > 0,
    changing:
      applier.mayChangeConfig ||
      config.outgoing.length > 0 ||
      voters !== config.voters.length ||
      descriptor.replicas.length !== config.voters.length + config.learners.length,
    role: role === 'leader' ? 'leader' : learner ? 'learner' : role === 'follower' ? 'follower' : 'candidate',
    taken: { commands, queries },
    refused,
    splitHint: leads ? loadStats.middle(descriptor) : null,
    lag,
    lagBytes: Object.fromEntries(Object.entries(lag).map(([store, entries]) => [store, log.bytesOfLast(entries ?? 0)])),
  }
}

/**
 * Returns how many entries each store's replica is behind the leader; null if it is unresponsive or needs a snapshot.
 */
export function lagOf(group: RaftGroup): Record<string, number | null> {
  const lag: Record<string, number | null> = {}
  const { lastIndex } = group.status()
  for (const { id, match, active, state } of group.peers()) {
    const store = group.storeOf(id)
    if (store === undefined || id === group.replica) continue
    // A replica's lag is the number of log entries that it lacks. Report null if the replica is unresponsive or needs a
    // snapshot, because that number would make it look closer to catching up than it is.
    lag[store] = active && match > 0 && state !== 'snapshot' ? Math.max(0, lastIndex - match) : null
  }
  return lag
}

/** The balancers count a larger entry as several entries of this size. */
const LAG_BYTES_PER_ENTRY = 16 * 1024

/**
 * Returns a replica's lag as the balancers count it. A thousand entries can hold a gigabyte, and a learner that is
 * promoted with such a lag blocks the range's commits until it has them all.
 */
export function weightedLag({ lag, lagBytes }: Pick<RangeStats, 'lag' | 'lagBytes'>, store: string): number | null {
  const entries = lag[store] ?? null
  return entries === null ? null : Math.max(entries, Math.ceil((lagBytes?.[store] ?? 0) / LAG_BYTES_PER_ENTRY))
}

/** Lists the problems that prevent a store's ranges from serving: a full disk, a failed write, halted ranges. */
export function healthOf(
  space: Error | null,
  failure: Error | null,
  ranges: Iterable<Pick<ReplicaHandle, 'id' | 'halted'>>,
): HealthReason[] {
  const reasons: HealthReason[] = []
  if (space !== null) reasons.push({ part: 'disk', message: space.message })
  if (failure !== null) reasons.push({ part: 'store', message: failure.message })
  for (const { id, halted } of ranges) {
    if (halted !== null) reasons.push({ part: `range ${id}`, message: halted })
  }
  return reasons
}

export function collectStore(
  sink: MetricSink,
  engine: Pick<Engine, 'stats' | 'bytes'>,
  ranges: readonly RangeStats[],
  snapshots: { sent: number; installed: number; failed: number },
  meter: { collect(sink: MetricSink): void },
): void {
  meter.collect(sink)
  const { batches, syncs, freeBytes, diskBytes, compactionBytes = 0 } = engine.stats()
  sink.counter('flockmq_store_batches_total', 'Batches written to the storage engine', batches)
  sink.counter('flockmq_store_syncs_total', 'Batches synced to disk', syncs)
  for (const family of FAMILIES) {
    if (isLazyKeySpace(family) && !ranges.some(({ descriptor }) => descriptor.service === family)) continue
    sink.gauge('flockmq_store_bytes', 'Size of the keys and values in the storage engine', engine.bytes(family), {
      family,
    })
  }
  if (diskBytes !== undefined) {
    sink.gauge('flockmq_store_disk_bytes', 'Size of the disk that holds the data directory', diskBytes)
    sink.gauge('flockmq_store_disk_free_bytes', 'Free bytes on the disk that holds the data directory', freeBytes)
    sink.gauge(
      'flockmq_store_disk_headroom_bytes',
      'Free bytes that the largest possible compaction needs',
      compactionBytes,
    )
  }
  for (const [outcome, count] of Object.entries(snapshots)) {
    sink.counter(
      'flockmq_store_snapshots_total',
      'Raft snapshots of ranges that were sent, installed or failed',
      count,
      { outcome },
    )
  }
  for (const range of ranges) collectRange(sink, range)
}

function collectRange(sink: MetricSink, range: RangeStats): void {
  const labels = { range: range.descriptor.id }
  const { commands, queries } = range.taken
  sink.counter('flockmq_range_entries_total', 'Raft log entries applied to the range', range.index, labels)
  sink.counter('flockmq_range_commands_total', 'Write commands that the range accepted', commands, labels)
  sink.counter('flockmq_range_commands_refused_total', 'Write commands that the range rejected', range.refused, labels)
  sink.counter('flockmq_range_queries_total', 'Read queries that the range served', queries, labels)
  sink.gauge(
    'flockmq_range_queued_commands',
    'Write commands waiting to be applied to the range',
    range.commands,
    labels,
  )
  sink.gauge(
    'flockmq_range_queued_bytes',
    'Bytes of write commands waiting to be applied to the range',
    range.bytes,
    labels,
  )
  sink.gauge('flockmq_range_leader', '1 if this node leads the range', range.leads ? 1 : 0, labels)
  const voters = range.descriptor.replicas.filter(({ role }) => role === 'voter').length
  sink.gauge('flockmq_range_voters', 'Voting replicas of the range', voters, labels)
  sink.gauge('flockmq_range_term', 'Current Raft term', range.term, labels)
  sink.gauge('flockmq_range_commit_index', 'Raft commit index', range.commit, labels)
  sink.gauge('flockmq_range_log_bytes', 'Size of the retained Raft log', range.logBytes, labels)
  sink.gauge(
    'flockmq_range_halted',
    '1 if the replica has halted after an error and serves no requests',
    range.halted === null ? 0 : 1,
    labels,
  )
  if (range.leads) {
    const silent = Object.values(range.lag).filter((lag) => lag === null).length
    sink.gauge('flockmq_range_silent_replicas', 'Replicas that are unresponsive or need a snapshot', silent, labels)
  }
  for (const [store, lag] of Object.entries(range.lag)) {
    if (lag !== null)
      sink.gauge('flockmq_range_lag_entries', 'Raft log entries by which a replica lags behind its leader', lag, {
        ...labels,
        store,
      })
  }
}
