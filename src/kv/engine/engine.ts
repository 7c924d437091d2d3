import type { DamageLog, ReadOptions } from './damage.ts'
import type { CursorBounds, Family } from './families.ts'

export { type Bounds, type CursorBounds, FAMILIES, type Family } from './families.ts'

/**
 * The key-value storage beneath the ranges: ordered keys in column families, written in atomic, numbered batches.
 *
 * Reads are synchronous and see every completed write. Writes are grouped, so that many batches share one fdatasync.
 * Keys and values are immutable: the caller must not modify them after writing or reading them.
 *
 * A read, or a move of a cursor, that meets damage throws `DamageError` or skips the damage: see `damage.ts`.
 */
export interface Engine {
  /**
   * False if the engine keeps its data only in memory. Callers can then skip writes that are needed only for recovery
   * after a restart.
   */
  readonly persistent: boolean
  /** The damage found so far. It is absent if the engine's data cannot be damaged. */
  readonly damage?: DamageLog | undefined
  /** The value of `key`, or undefined. */
  get(family: Family, key: Uint8Array, options?: ReadOptions): Uint8Array | undefined
  /**
   * The values of `keys`, in the same order. An engine offers it if that is cheaper than one `get` per key. Only a
   * batch of one or two keys uses the read cache.
   */
  getMany?(family: Family, keys: readonly Uint8Array[], options?: ReadOptions): (Uint8Array | undefined)[]
  /** Opens a cursor over a snapshot of [start, end). The caller must close it. */
  cursor(family: Family, bounds: CursorBounds, options?: ReadOptions): Cursor
  /**
   * Continues a check of what no cursor reads, such as logs, free lists and the presence of files. It reads about
   * `bytesMax`, reports to {@link damage}, and resolves to true at the end of a pass. Calls must not overlap.
   * It rejects if a file cannot be read, and the next call begins a new pass.
   */
  verifyFiles?(bytesMax: number): Promise<boolean>
  /**
   * Loads a range of keys into the cache in the background, so that a later cursor does not block on the disk. Never
   * rejects. Returns null if prefetching is not worthwhile.
   */
  prefetch?(family: Family, scan: Scan): Promise<void> | null
  /**
   * Writes a batch atomically, in call order. When the promise resolves, the batch is readable and, with
   * {@link Batch.sync}, durable. A rejection means that the disk failed, and the engine accepts no further batches.
   */
  write(batch: Batch): Promise<void>
  /** The sequence number of the last write batch that was synced to disk; 0 before the first. */
  durable(): number
  /** Returns counters for metrics, and the free space and backlog for admission control. */
  stats(): EngineStats
  /**
   * Returns the approximate size of a family's keys and values. It reads some of them, so do not call it on a hot path.
   */
  bytes(family: Family): number
  /**
   * Reports that the disk is nearly full, so that the engine spends more effort on returning the space of deleted data.
   * The caller repeats it at least every second while that lasts.
   */
  reclaim?(): void
  /**
   * Reports the size of the messages that a family holds, about every 10 s. A deletion does not say how much it frees, so
   * the engine learns from a fall of this size that space can be returned.
   */
  reportLiveBytes?(family: Family, bytes: number): void
  /** An erasure that would rewrite a whole family is only recorded until `isRequired` returns true. */
  rewriteOnlyIf?(isRequired: () => boolean): void
  /** Waits for pending writes, then releases all resources. Idempotent. */
  close(): Promise<void>
}

/** A request for the first keys of [start, end), limited by their number and by the total size of their values. */
export interface Scan {
  start: Uint8Array
  end: Uint8Array
  keysMax: number
  bytesMax: number
}

/** An iterator in key order. `key` and `value` are usable while `valid` is true, until the next move. */
export interface Cursor {
  readonly valid: boolean
  readonly key: Uint8Array
  readonly value: Uint8Array
  /**
   * Moves to the first key >= `key` within the bounds. A new cursor is before the first key, so call this or `next`
   * first.
   */
  seek(key: Uint8Array): boolean
  /** Moves to the last key < `key` within the bounds, or to the very last one if `key` is undefined. */
  seekBefore(key?: Uint8Array): boolean
  next(): boolean
  close(): void
}

/** A key range with an inclusive start and an exclusive end. */
export interface Span {
  start: Uint8Array
  end: Uint8Array
}

export type Write = Change & {
  /** Demands that the deleted and overwritten values of these keys leave the disk: see `erasure.ts`. */
  erases?: Span
}

type Change =
  | {
      type: 'put'
      key: Uint8Array
      value: Uint8Array
      /**
       * Promises that the key does not exist yet, and predicts that it will be deleted within moments. If it is, neither
       * write needs to reach the disk.
       */
      shortLived?: true
    }
  | { type: 'delete'; key: Uint8Array }
  | {
      type: 'deleteRange'
      /** True if these are the keys of a replica that is removed, or replaced by a snapshot: see `erasure.ts`. */
      clearsReplica?: true
      start: Uint8Array
      end: Uint8Array
      /** Marks a routine expiry, and estimates the size of what it deletes. The engine frees that when it pays. */
      expiredBytes?: number
    }

export interface Batch {
  writes: { family: Family; write: Write }[]
  /**
   * If true, writing the batch resolves after an fdatasync. If false, it resolves once the batch is readable, and the
   * next synced batch makes it durable.
   */
  sync: boolean
}

export interface EngineStats {
  /** Free disk space in bytes; Infinity for the memory engine. */
  freeBytes: number
  /** The size of the disk in bytes; absent for the memory engine. */
  diskBytes?: number
  /** The free space that the engine's largest possible compaction needs; absent if it does not compact. */
  compactionBytes?: number
  /** The most that growing queues can raise `compactionBytes` to; absent or Infinity if there is no limit. */
  queueCompactionBytesMax?: number
  /** The size of the write-ahead log; absent if the engine has none. */
  logBytes?: number
  batches: number
  syncs: number
  /** Indicators of how far the disk is behind the writes; absent for the memory engine. */
  pressure?: EnginePressure
}

/**
 * The storage engine's indicators that writes arrive faster than the disk can take them. The store uses them to reject
 * requests with OVERLOADED before the engine stalls.
 */
export interface EnginePressure {
  /** The data files that the engine keeps open, if their number grows with the data. */
  files?: number
  /** The highest number of level 0 files in any column family. RocksDB slows writes at 20 and stops them at 36. */
  level0Files: number
  /** True if the engine is delaying writes or has stopped them. */
  stalled: boolean
  /** How long the oldest write has been in flight, in ms. */
  oldestWriteMs: number
}
