import binding, { type Column, type Database } from 'rocksdb/binding.js'
import { setBounded } from '../../../base/collections/bounded-map.ts'
import { isEnvironmentError } from '../disk/errors.ts'
import { corruptionOf } from './corruption.ts'
import { withIterator } from './database.ts'

/** One in this many deletions extends its run. Each range tombstone costs a scan one seek, and slows all reads a little. */
export const DELETIONS_PER_COVER = 1_024
/**
 * The keys of a run differ only in this many last bytes, which hold the low part of a queue's sequence number. More would
 * join the keys of sessions with similar ids. Those are deleted in any order, so their tombstones would overlap, and
 * RocksDB's work for overlapping tombstones grows with the square of their number.
 */
const SEQUENCE_BYTES = 3
/** Maximum runs that are followed at a time. */
const RUNS_MAX = 256
/** All writes wait for the check of a span. One with very large values, or on a cold disk, stays uncovered. */
const CHECK_MS_MAX = 20

/**
 * Covers the keys that a drain has deleted with range tombstones, which change no data.
 *
 * An iterator steps over each point tombstone, and reads the value below it from its file, so a scan that crosses a
 * drained queue would block for seconds. Below a range tombstone it seeks instead. That leaves the point tombstones in
 * the same memtable, which the flush drops.
 *
 * It must run on the only thread that writes keys, so that a span is still empty when its tombstone is written.
 */
export class DeletedRuns {
  readonly #database: Database
  readonly #column: Column
  /** The key at which each run's next tombstone starts, by the prefix of its keys. */
  readonly #starts = new Map<string, Buffer>()
  #deletions = 0
  readonly #samples: Buffer[] = []

  constructor(database: Database, column: Column) {
    this.#database = database
    this.#column = column
  }

  onDelete(key: Uint8Array): void {
    if (++this.#deletions % DELETIONS_PER_COVER === 0) this.#samples.push(Buffer.from(key))
  }

  /** Is called once the reported deletions are written. */
  cover(): void {
    if (this.#samples.length === 0) return
    for (const key of this.#samples.splice(0)) {
      const prefix = key.toString('latin1', 0, Math.max(0, key.length - SEQUENCE_BYTES))
      const start = this.#starts.get(prefix) ?? key
      const end = start.compare(key) < 0 ? this.#emptyUpTo(start, key) : start
      const isEmpty = start.compare(end) < 0
      if (isEmpty) binding.db_clear(this.#database, { column: this.#column, gte: start, lt: end })
      // A key that stays, such as a job that a worker holds, must not stop the run.
      setBounded(this.#starts, prefix, isEmpty ? end : key, RUNS_MAX)
    }
  }

  /** Returns the first key in [start, end), `end` if there is none, and `start` if that is unknown. */
  #emptyUpTo(start: Buffer, end: Buffer): Buffer {
    const options = { column: this.#column, values: false, gte: start, lt: end, timeout: CHECK_MS_MAX }
    const beganMs = performance.now()
    try {
      const { rows, finished } = withIterator({ binding, database: this.#database }, options, (iterator) =>
        binding.iterator_nextv_sync(iterator, 1),
      )
      // A wrong result would delete data, so none counts that the timeout may have affected.
      if (performance.now() - beganMs >= CHECK_MS_MAX) return start
      if (rows.length > 0) return Buffer.from(rows[0]!)
      return finished ? end : start
    } catch (error) {
      if (corruptionOf(error) === null && !isEnvironmentError(error)) throw error
      return start
    }
  }
}
