import binding, { type Column, type Database } from 'rocksdb/binding.js'
import { isBulk } from '../../key-spaces.ts'
import { isEnvironmentError } from '../disk/errors.ts'
import {
  BATCH_HEADER_BYTES,
  DELETE,
  DELETE_RANGE,
  encodeNumber,
  INTERNAL_FAMILY_INDEX,
  LAST_BATCH_KEY,
  PUT,
  readWrite,
  viewOf,
  WRITE_HEADER_BYTES,
  type Write,
  writesOf,
} from '../disk/layout.ts'
import type { BatchWriter } from '../disk/storage-worker.ts'
import { FAMILIES } from '../engine.ts'
import { corruptionOf } from './corruption.ts'
import { withIterator } from './database.ts'
import { DeletedRuns } from './deleted-runs.ts'
import { GroupPuts } from './group-puts.ts'
import { PENDING_KEY, STATE_VERSION } from './layout.ts'

/**
 * A deleteRange over at most this many keys becomes point deletes in the same atomic write. A larger one becomes a
 * range tombstone. Finding the keys costs about 3 us each, whereas every tombstone slightly slows all later reads.
 */
const POINT_DELETES_MAX = 1_000
/** The limit in a bulk family. Finding a key there reads and decompresses its large value, while all writes wait. */
const BULK_POINT_DELETES_MAX = 16
const INBOX = FAMILIES.indexOf('inbox')

/**
 * Writes groups of batches to RocksDB, with one atomic write and one fdatasync per group.
 *
 * The RocksDB binding cannot put a deleteRange in an atomic write, so a batch with a large one is written in steps:
 * 1. A copy of the whole batch is stored, from which {@link resume} can complete it after a crash.
 * 2. The batch's operations are executed in order, while readers wait.
 * 3. The copy is deleted with the last write.
 *
 * The later steps need no sync. A crash loses only the end of the write-ahead log, so if any step survives, the copy
 * does too.
 */
export class RocksBatchWriter implements BatchWriter {
  readonly #database: Database
  readonly #families: readonly { column: Column }[]
  readonly #internal: { column: Column }
  readonly #state: Int32Array
  readonly #drains: DeletedRuns
  /**
   * One native RocksDB write batch is reused for every write, because allocating a new one each time doubled memory
   * use.
   */
  readonly #batch = binding.batch_init()
  syncs = 0
  /** The RocksDB binary for macOS is built without F_FULLFSYNC, so its syncs do not flush the drive's cache. */
  readonly leavesDriveCache = process.platform === 'darwin'

  /**
   * @param state counters in memory shared with the reading thread (a seqlock). They make readers wait while a batch is
   * only partly written.
   */
  constructor(database: Database, columns: { internal: Column; families: readonly Column[] }, state: Int32Array) {
    this.#database = database
    this.#internal = { column: columns.internal }
    this.#families = columns.families.map((column) => ({ column }))
    this.#state = state
    this.#drains = new DeletedRuns(database, columns.families[INBOX]!)
  }

  /**
   * Writes a group of batches to RocksDB. Blocks until they are readable and, with `sync`, durable.
   * @param first the sequence number of the group's first batch
   */
  writeGroup(group: Uint8Array, first: number, sync: boolean): void {
    const view = viewOf(group)
    const puts = new GroupPuts(group)
    let number = first
    let unwritten = 0
    for (let at = 0; at < group.length; number++) {
      const end = at + view.getUint32(at, true)
      const ranges = view.getUint32(at + 4, true) > 0 ? this.#expand(group, at, end) : NO_RANGES
      if (ranges === null) {
        this.#writePending(group.subarray(at, end), number, sync)
        unwritten = end
      } else this.#append(group, at, end, { ranges, puts })
      at = end
    }
    if (unwritten < group.length) this.#write(number - 1, sync)
    this.#drains.cover()
  }

  /** Completes a multi-step write batch that a crash interrupted. */
  resume(): void {
    const pending = this.getInternal(PENDING_KEY)
    if (pending === undefined) return
    this.#execute(pending)
    this.sync()
  }

  /** Makes all earlier writes durable, by syncing a write that changes nothing. */
  sync(): void {
    binding.batch_del(this.#batch, PENDING_KEY, this.#internal)
    this.#commit(true)
  }

  getInternal(key: Uint8Array): Uint8Array | undefined {
    return binding.db_get_many_sync(this.#database, [key], this.#internal)[0]
  }

  putInternal(key: Uint8Array, value: Uint8Array): void {
    binding.batch_put(this.#batch, key, value, this.#internal)
    this.#commit(true)
  }

  /**
   * Returns the stored keys that each deleteRange of a write batch covers, so that they can be deleted one by one.
   * Returns null if one covers too many keys, or a damaged block.
   */
  #expand(group: Uint8Array, from: number, to: number): Uint8Array[][] | null {
    const ranges: Uint8Array[][] = []
    for (const write of writesOf(group, from + BATCH_HEADER_BYTES, to)) {
      if (write.type !== DELETE_RANGE) continue
      const keysMax = isBulk(FAMILIES[write.family] ?? '') ? BULK_POINT_DELETES_MAX : POINT_DELETES_MAX
      const keys = this.#keysIn(write, keysMax + 1)
      if (keys === null || keys.length > keysMax) return null
      ranges.push(keys)
    }
    return ranges
  }

  /** Returns the stored keys that a deleteRange covers, but at most `keysMax`. */
  #keysIn({ family, key, value }: Write, keysMax: number): Uint8Array[] | null {
    if (Buffer.compare(key, value) >= 0) return []
    const options = { column: this.#columnOf(family).column, values: false, gte: key, lt: value }
    return withIterator({ binding, database: this.#database }, options, (iterator) => {
      try {
        return binding.iterator_nextv_sync(iterator, keysMax).rows.filter((_, i) => i % 2 === 0)
      } catch (error) {
        if (corruptionOf(error) === null && !isEnvironmentError(error)) throw error
        return null
      }
    })
  }

  /**
   * Copies the writes serialized in `group[from, to)` into the native RocksDB write batch. `group` holds all writes
   * that are committed together.
   */
  #append(
    group: Uint8Array,
    from: number,
    to: number,
    { ranges, puts }: { ranges: Uint8Array[][]; puts: GroupPuts },
  ): void {
    const view = viewOf(group)
    let range = 0
    for (let at = from + BATCH_HEADER_BYTES; at < to;) {
      const { type, family, key, value } = readWrite(group, view, at)
      const column = this.#columnOf(family)
      if (type === PUT) binding.batch_put(this.#batch, key, value, column)
      else if (type === DELETE) {
        binding.batch_del(this.#batch, key, column)
        if (family === INBOX) this.#drains.onDelete(key)
      } else {
        for (const covered of ranges[range++]!) binding.batch_del(this.#batch, covered, column)
        for (const put of puts.before({ type, family, key, value })) binding.batch_del(this.#batch, put, column)
      }
      at += WRITE_HEADER_BYTES + key.length + value.length
    }
  }

  /**
   * Writes a batch that contains a large deleteRange, which the RocksDB binding cannot do atomically. A copy of the
   * batch is committed first, with any batches before it, so that the write can be completed after a crash.
   */
  #writePending(batch: Uint8Array, number: number, sync: boolean): void {
    binding.batch_put(this.#batch, PENDING_KEY, batch, this.#internal)
    this.#write(number, sync)
    this.#execute(batch)
  }

  #execute(batch: Uint8Array): void {
    Atomics.add(this.#state, STATE_VERSION, 1)
    try {
      for (const { type, family, key, value } of writesOf(batch, BATCH_HEADER_BYTES, batch.length)) {
        const column = this.#columnOf(family)
        if (type === PUT) binding.batch_put(this.#batch, key, value, column)
        else if (type === DELETE) binding.batch_del(this.#batch, key, column)
        else if (Buffer.compare(key, value) < 0) {
          this.#commit(false)
          binding.db_clear(this.#database, { column: column.column, gte: key, lt: value })
        }
      }
      binding.batch_del(this.#batch, PENDING_KEY, this.#internal)
      this.#commit(false)
    } finally {
      Atomics.add(this.#state, STATE_VERSION, 1)
      Atomics.notify(this.#state, STATE_VERSION)
    }
  }

  /** Commits the native RocksDB write batch, together with `number`, the sequence number of the last batch in it. */
  #write(number: number, sync: boolean): void {
    binding.batch_put(this.#batch, LAST_BATCH_KEY, encodeNumber(number), this.#internal)
    this.#commit(sync)
  }

  /** Does nothing, because RocksDB is closed by the main thread, which opened it. */
  close(): void {}

  #commit(sync: boolean): void {
    binding.batch_write(this.#database, this.#batch, { sync })
    binding.batch_clear(this.#batch)
    if (sync) this.syncs++
  }

  #columnOf(family: number): { column: Column } {
    return family === INTERNAL_FAMILY_INDEX ? this.#internal : this.#families[family]!
  }
}

const NO_RANGES: Uint8Array[][] = []
