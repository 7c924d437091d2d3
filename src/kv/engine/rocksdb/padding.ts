import { randomBytes, randomFillSync } from 'node:crypto'
import binding, { type Column, type Database } from 'rocksdb/binding.js'

/** No stored key contains these bytes. The 0xff bytes sort the key after all that are scanned. */
const BALLAST_KEY = Buffer.from('ffffffffffffffff8f3c1d6ea27b9405c8e1f75a', 'hex')
/** One write delays other writers by about a millisecond at these sizes. */
const WRITE_BYTES_MAX = 256 * 1024
const WRITE_TOMBSTONES_MAX = 1_000

/**
 * Writes that change no data and make RocksDB flush or compact. The binding has no call for either. They are not synced,
 * and a crash may keep any part of them.
 */
export class Padding {
  readonly #database: Database
  readonly #pause: () => Promise<void>
  readonly #batch = binding.batch_init()
  /** Random, so that no client can choose a key that a tombstone would delete. */
  readonly #infix = randomBytes(12)
  #tombstones = 0

  /** @param pause is awaited after each write */
  constructor(database: Database, pause: () => Promise<void>) {
    this.#database = database
    this.#pause = pause
  }

  /**
   * Fills a family's memtables with `bytes` of ballast, so that RocksDB flushes them. Each value is deleted in the batch
   * that puts it, so no reader sees it and the flush drops it.
   */
  async fillMemtables(column: Column, bytes: number): Promise<void> {
    // A memtable overshoots by up to one write, so the writes must be small in comparison.
    const value = Buffer.alloc(Math.min(WRITE_BYTES_MAX, Math.ceil(bytes / 64)))
    for (let written = 0; written < bytes; written += value.length) {
      binding.batch_put(this.#batch, BALLAST_KEY, value, { column })
      binding.batch_del(this.#batch, BALLAST_KEY, { column })
      await this.#write()
    }
  }

  /**
   * Deletes `count` keys that do not exist, spread evenly behind the keys in `anchors`, or else behind all keys. RocksDB
   * counts each tombstone as twice an average value, so enough of them make it compact the files that they overlap.
   */
  async addTombstones(column: Column, count: number, anchors: readonly Uint8Array[] | null): Promise<void> {
    const options = { column }
    const keys = (anchors ?? [BALLAST_KEY]).map((anchor) => Buffer.concat([anchor, this.#infix, Buffer.alloc(4)]))
    for (let done = 1; done <= count; done++) {
      const key = keys[this.#tombstones % keys.length]!
      key.writeUInt32BE(this.#tombstones++, key.length - 4)
      binding.batch_del(this.#batch, key, options)
      if (done % WRITE_TOMBSTONES_MAX === 0 || done === count) await this.#write()
    }
  }

  /**
   * Like {@link addTombstones} behind all keys, but the tombstones keep their weight until the oldest run is rewritten.
   *
   * RocksDB drops tombstones when it merges files that overlap no older file, so each write also deletes a key before all
   * others. And it multiplies their weight by the compression ratio of all files that it has written, which tombstones
   * would lower faster than their number grows. A random tail of `tailBytes` on each key keeps that ratio up.
   */
  async addLastingTombstones(column: Column, count: number, tailBytes: number): Promise<void> {
    const options = { column }
    const first = Buffer.concat([Buffer.alloc(8), this.#infix])
    const key = Buffer.concat([BALLAST_KEY, this.#infix, Buffer.alloc(4 + tailBytes)])
    for (let done = 1; done <= count; done++) {
      randomFillSync(key, key.writeUInt32BE(this.#tombstones++, key.length - tailBytes - 4))
      binding.batch_del(this.#batch, key, options)
      if (done % WRITE_TOMBSTONES_MAX !== 0 && done !== count) continue
      binding.batch_del(this.#batch, first, options)
      await this.#write()
    }
  }

  /**
   * Covers the tombstones that were added behind `anchors` with range tombstones. A scan then skips those that RocksDB has
   * not compacted yet in one step.
   */
  coverTombstones(column: Column, anchors: readonly Uint8Array[]): void {
    for (const anchor of anchors) {
      const gte = Buffer.concat([anchor, this.#infix])
      binding.db_clear(this.#database, { column, gte, lt: Buffer.concat([gte, Buffer.alloc(5, 0xff)]) })
    }
  }

  async #write(): Promise<void> {
    binding.batch_write(this.#database, this.#batch, { sync: false })
    binding.batch_clear(this.#batch)
    await this.#pause()
  }
}
