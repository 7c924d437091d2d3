import type { Batch, Family, Write } from '../engine/engine.ts'
import type { FamilyWrite } from '../snapshot/index.ts'

/** A write batch with this many data writes is written without further delay, even if no request waits for it. */
const LAZY_WRITES_MAX = 4_096

/** The writes collected for the storage engine's next batch, and the callbacks that wait for that batch. */
export interface WriteBatch {
  raft: Write[]
  meta: Write[]
  data: Write[]
  /**
   * Maps sections of the `data` array to column families: the writes from index `from` until index `until` go to
   * `family`.
   */
  families: { family: Family; from: number; until: number }[]
  /** Writes that create or destroy whole replicas. They are placed after all other writes of the batch. */
  last: FamilyWrite[]
  /** Whether the batch must be synced, because a vote, an acknowledgement or a client response depends on it. */
  sync: boolean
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
   * The callbacks of the log entries that this batch applies. They run once the batch's writes are readable. First all
   * `observe` callbacks run, to notify the services of the changes. Then all `answer` callbacks run, to respond to the
   * clients.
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
 * Whether writing the batch to the storage engine can be deferred. It can if it holds only the writes of committed Raft
 * entries, which readers already see in memory.
 */
export function mayWait({ sync, urgent, last, data }: WriteBatch): boolean {
  return !sync && !urgent && last.length === 0 && data.length < LAZY_WRITES_MAX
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
