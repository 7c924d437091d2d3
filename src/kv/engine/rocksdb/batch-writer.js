// @ts-check
import binding from 'rocksdb/binding.js'
import {
  BATCH_HEADER_BYTES,
  DELETE,
  DELETE_RANGE,
  encodeNumber,
  NUMBER_KEY,
  OWN_PLACE,
  PUT,
  readWrite,
  viewOf,
  WRITE_HEADER_BYTES,
  writesOf,
} from '../disk/layout.js'
import { PENDING_KEY, STATE_VERSION } from './layout.js'

/**
 * A deleteRange over at most this many keys becomes point deletes in the same atomic write. A larger one becomes a
 * range tombstone. Finding the keys costs about 3 us each, whereas every tombstone slightly slows all later reads.
 */
const POINT_DELETES_MAX = 1_000

/** @typedef {import('../disk/layout.js').Write} Write */
/** @typedef {import('rocksdb/binding.js').Database} Database */
/** @typedef {import('rocksdb/binding.js').Column} Column */

/**
 * Writes groups of batches to RocksDB, with one atomic write and one fdatasync per group.
 *
 * The binding does not support deleteRange within a batch, so a batch with a large one is written in steps. First the
 * whole batch is stored as a pending record. It is then executed step by step while readers wait, and the last step
 * deletes the record. After a crash, {@link resume} completes it. The steps need no sync, because the write-ahead log
 * always keeps a prefix of the writes and the record comes first.
 */
export class RocksBatchWriter {
  #database
  #families
  #own
  #state
  /** Reused for every write, because allocating a new batch each time doubled memory use. */
  #batch = binding.batch_init()
  syncs = 0
  /** The macOS binary is built without F_FULLFSYNC. */
  leavesDriveCache = process.platform === 'darwin'

  /**
   * @param {Database} database
   * @param {{ own: Column, families: readonly Column[] }} columns
   * @param {Int32Array} state shared with readers
   */
  constructor(database, columns, state) {
    this.#database = database
    this.#own = { column: columns.own }
    this.#families = columns.families.map((column) => ({ column }))
    this.#state = state
  }

  /**
   * Writes a group. Blocks until it is readable and, with `sync`, durable.
   * @param {Uint8Array} group
   * @param {number} first the sequence number of its first batch
   * @param {boolean} sync
   */
  writeGroup(group, first, sync) {
    const view = viewOf(group)
    let number = first
    let unwritten = 0
    for (let at = 0; at < group.length; number++) {
      const end = at + view.getUint32(at, true)
      const ranges = view.getUint32(at + 4, true) > 0 ? this.#expand(group, at, end) : NO_RANGES
      if (ranges === null) {
        this.#writePending(group.subarray(at, end), number, sync)
        unwritten = end
      } else this.#append(group, at, end, { ranges, unwritten })
      at = end
    }
    if (unwritten < group.length) this.#write(number - 1, sync)
  }

  /** Executes a batch that a crash left pending. */
  resume() {
    const pending = this.getOwn(PENDING_KEY)
    if (pending === undefined) return
    this.#execute(pending)
    this.sync()
  }

  /** Makes all earlier writes durable, by syncing a write that changes nothing. */
  sync() {
    binding.batch_del(this.#batch, PENDING_KEY, this.#own)
    this.#commit(true)
  }

  /** @param {Uint8Array} key */
  getOwn(key) {
    return binding.db_get_many_sync(this.#database, [key], { ...this.#own, valueEncoding: 'buffer' })[0]
  }

  /**
   * @param {Uint8Array} key
   * @param {Uint8Array} value
   */
  putOwn(key, value) {
    binding.batch_put(this.#batch, key, value, this.#own)
    this.#commit(true)
  }

  /**
   * Returns the stored keys that each deleteRange of a batch covers, or null if one covers too many.
   * @param {Uint8Array} group
   * @param {number} from
   * @param {number} to
   * @returns {Uint8Array[][] | null}
   */
  #expand(group, from, to) {
    const ranges = []
    for (const write of writesOf(group, from + BATCH_HEADER_BYTES, to)) {
      if (write.type !== DELETE_RANGE) continue
      const keys = this.#keysIn(write)
      if (keys.length > POINT_DELETES_MAX) return null
      ranges.push(keys)
    }
    return ranges
  }

  /**
   * @param {Write} range
   * @returns {Uint8Array[]} at most one more than {@link POINT_DELETES_MAX}
   */
  #keysIn({ family, key, value }) {
    if (Buffer.compare(key, value) >= 0) return []
    const iterator = binding.iterator_init(this.#database, {
      column: this.#columnOf(family).column,
      keyEncoding: 'buffer',
      valueEncoding: 'buffer',
      values: false,
      gte: key,
      lt: value,
    })
    try {
      return binding.iterator_nextv_sync(iterator, POINT_DELETES_MAX + 1).rows.filter((_, i) => i % 2 === 0)
    } finally {
      binding.iterator_close(iterator)
    }
  }

  /**
   * Adds one batch of the group to the native batch.
   * @param {Uint8Array} group
   * @param {number} from
   * @param {number} to
   * @param {{ ranges: Uint8Array[][], unwritten: number }} context `unwritten` is the offset in the group of the first
   *   batch that is not yet in the database
   */
  #append(group, from, to, { ranges, unwritten }) {
    const view = viewOf(group)
    let range = 0
    for (let at = from + BATCH_HEADER_BYTES; at < to; ) {
      const { type, family, key, value } = readWrite(group, view, at)
      const column = this.#columnOf(family)
      if (type === PUT) binding.batch_put(this.#batch, key, value, column)
      else if (type === DELETE) binding.batch_del(this.#batch, key, column)
      else {
        for (const met of /** @type {Uint8Array[]} */ (ranges[range++])) binding.batch_del(this.#batch, met, column)
        for (const put of earlierPuts(group, unwritten, at, { family, key, value })) {
          binding.batch_del(this.#batch, put, column)
        }
      }
      at += WRITE_HEADER_BYTES + key.length + value.length
    }
  }

  /**
   * Stores a batch as pending and executes it. Earlier batches of the group are written together with the pending
   * record.
   * @param {Uint8Array} batch
   * @param {number} number
   * @param {boolean} sync
   */
  #writePending(batch, number, sync) {
    binding.batch_put(this.#batch, PENDING_KEY, batch, this.#own)
    this.#write(number, sync)
    this.#execute(batch)
  }

  /** @param {Uint8Array} batch */
  #execute(batch) {
    Atomics.add(this.#state, STATE_VERSION, 1)
    try {
      for (const { type, family, key, value } of writesOf(batch, BATCH_HEADER_BYTES, batch.length)) {
        const column = this.#columnOf(family)
        if (type === PUT) binding.batch_put(this.#batch, key, value, column)
        else if (type === DELETE) binding.batch_del(this.#batch, key, column)
        else if (Buffer.compare(key, value) < 0) {
          this.#commit(false)
          binding.db_clear(this.#database, { ...column, gte: key, lt: value })
        }
      }
      binding.batch_del(this.#batch, PENDING_KEY, this.#own)
      this.#commit(false)
    } finally {
      Atomics.add(this.#state, STATE_VERSION, 1)
      Atomics.notify(this.#state, STATE_VERSION)
    }
  }

  /**
   * @param {number} number the sequence number of the last batch in this write
   * @param {boolean} sync
   */
  #write(number, sync) {
    binding.batch_put(this.#batch, NUMBER_KEY, encodeNumber(number), this.#own)
    this.#commit(sync)
  }

  /** Does nothing, because the thread that opened the database closes it. */
  close() {}

  /** @param {boolean} sync */
  #commit(sync) {
    binding.batch_write(this.#database, this.#batch, { sync })
    binding.batch_clear(this.#batch)
    if (sync) this.syncs++
  }

  /**
   * @param {number} family
   * @returns {{ column: Column }}
   */
  #columnOf(family) {
    return family === OWN_PLACE ? this.#own : /** @type {{ column: Column }} */ (this.#families[family])
  }
}

/** @type {Uint8Array[][]} */
const NO_RANGES = []

/**
 * Yields the keys within a deleteRange that earlier writes of the same group have put.
 * @param {Uint8Array} group
 * @param {number} from the offset of the first batch to search
 * @param {number} to the offset of the deleteRange
 * @param {Pick<Write, 'family' | 'key' | 'value'>} range
 */
function* earlierPuts(group, from, to, range) {
  const view = viewOf(group)
  for (let at = from; at < to; ) {
    const end = Math.min(to, at + view.getUint32(at, true))
    for (const { type, family, key } of writesOf(group, at + BATCH_HEADER_BYTES, end)) {
      if (type !== PUT || family !== range.family) continue
      if (Buffer.compare(key, range.key) >= 0 && Buffer.compare(key, range.value) < 0) yield key
    }
    at = end
  }
}
