import type { Batch, Family, Write } from '../engine/engine.ts'
import type { FamilyWrite } from '../snapshot/index.ts'

/**
 * Writing a batch to the storage engine may be deferred while no request waits for it. Once the batch holds this many
 * data writes, it is no longer deferred.
 */
const LAZY_WRITES_MAX = 4_096
/**
 * The results of applying committed log entries need not reach the disk immediately, because readers already see them
 * in memory. They can wait this many ms to share a disk write with more urgent data.
 */
const LAZY_MS = 20
/** Lazy results and a lazy learner's log entries can wait this many ms. It is well below Raft's limit for a slow disk. */
export const LAZY_SYNC_MS = 500

/** The writes collected for the storage engine's next batch, and the callbacks that wait for that batch. */
export interface WriteBatch {
  raft: Write[]
  meta: Write[]
  data: Write[]
  /** Maps the writes in `data` to column families: those from index `from` until index `until` go to `family`. */
  families: { family: Family; from: number; until: number }[]
  /**
   * The storage writes that create or destroy an entire range replica. They are applied after all other writes of this
   * write batch.
   */
  last: FamilyWrite[]
  /** Whether the batch must be synced, because a vote, an acknowledgement or a client response depends on it. */
  sync: boolean
  /**
   * The number of `onPersisted` callbacks that need a sync, but no prompt one, because no acknowledgement waits for
   * their log entries. A lazy learner makes such writes.
   */
  lazySyncs: number
  /** The number of `onPersisted` callbacks for results that may wait as long: see `Coprocessor.lazyResults`. */
  lazyResults: number
  /**
   * Whether the batch must be written without delay, because something waits to read its writes from the storage
   * engine.
   */
  urgent: boolean
  /** True if this write batch is already so large that it should be written as soon as the previous batch completes. */
  batchFull: boolean
  /** Callbacks that run in order once the batch is readable and, if it was synced, durable. */
  onPersisted: (() => void)[]
  /**
   * The callbacks to run once the log entries applied in this batch are readable. All key spaces are notified (`observe`)
   * before any client gets its response (`answer`).
   */
  completions: Completion[]
}

export interface Completion {
  observe(): void
  answer(): void
}

export function emptyWriteBatch(): WriteBatch {
  return {
    raft: [],
    meta: [],
    data: [],
    families: [],
    last: [],
    sync: false,
    lazySyncs: 0,
    lazyResults: 0,
    urgent: false,
    batchFull: false,
    onPersisted: [],
    completions: [],
  }
}

export function hasWrites({ raft, meta, data, last, onPersisted }: WriteBatch): boolean {
  return raft.length > 0 || meta.length > 0 || data.length > 0 || last.length > 0 || onPersisted.length > 0
}

/**
 * Whether writing this batch to disk can be deferred. That is allowed if it holds only committed Raft entries and their
 * results, because reads already see those in memory.
 */
export function mayWait({ sync, urgent, last, data }: WriteBatch): boolean {
  return !sync && !urgent && last.length === 0 && data.length < LAZY_WRITES_MAX
}

/** Returns for how many ms a batch that {@link mayWait} can be deferred. */
export function waitMsMax({ lazySyncs, lazyResults, onPersisted }: WriteBatch): number {
  return onPersisted.length > 0 && lazySyncs + lazyResults === onPersisted.length ? LAZY_SYNC_MS : LAZY_MS
}

/** Flattens the batch into engine writes, with the Raft log first. */
export function inFamilies({ raft, meta, data, families, last }: WriteBatch): Batch['writes'] {
  const writes: Batch['writes'] = []
  for (const write of raft) writes.push({ family: 'raft', write })
  for (const { family, from, until } of families) {
    for (let i = from; i < until; i++) writes.push({ family, write: data[i]! })
  }
  for (const write of meta) writes.push({ family: 'meta', write })
  for (const each of last) writes.push(each)
  return writes
}
