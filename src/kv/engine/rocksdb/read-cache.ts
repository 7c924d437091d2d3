import { asBuffer } from '../../../base/bytes/binary.ts'
import { SLAB_PART_BYTES_MAX, Slab } from '../../../base/bytes/slab.ts'
import { hashOfKey, within } from '../bytes.ts'
import type { Batch, Family, Write } from '../engine.ts'

// Hot path: a RocksDB get takes 7 to 12 us, and a hit in this read cache 0.3 us. Keeping the cache up to date adds 0.3
// us to each write to a cached column family (bench/micro/rocksdb.ts).

/**
 * The fraction of the read cache that each column family gets. The Raft log is not cached, because it is read from disk
 * only after a restart.
 */
const SHARES: [Family, number][] = [
  ['inbox', 0.5],
  ['retain', 0.25],
  ['dist', 0.15],
  ['meta', 0.1],
]
/** The approximate memory overhead of a read cache entry in bytes, in addition to its key and value. */
const ENTRY_BYTES = 320
/**
 * The number of slots in the hash table with which the read cache remembers the keys that are being written. Reads of
 * these keys must not be cached.
 */
const TOUCHED = 16_384
/**
 * How many recent `deleteRange` operations the read cache remembers. A cache entry older than all of them counts as a
 * miss, because a forgotten operation may have deleted its key.
 */
const RANGES_MAX = 64
/**
 * A large value is copied before it is cached if its underlying buffer has more unused bytes than this, so that the
 * cache does not keep that buffer alive.
 */
const SPARE_BYTES_MAX = 1024

interface Entry {
  /** The key, with one character per byte. A string takes a third of the memory of a byte array. */
  readonly key: string
  readonly hash: number
  /** The cached value, or undefined if the key is known not to exist. */
  value: Uint8Array | undefined
  /**
   * The number of the latest `deleteRange` operation known not to have deleted this cached key. A lookup needs to check
   * only later operations.
   */
  range: number
  /** True while a write to this cached key is in flight. `next` then holds the value being written. */
  changing: boolean
  next: Uint8Array | undefined
}

/**
 * A bounded cache of keys recently read from RocksDB, including keys that were not found. It covers the column families
 * listed in {@link SHARES}.
 */
export class ReadCache {
  readonly #families = new Map<Family, FamilyCache>()

  constructor(bytesMax: number) {
    for (const [family, share] of SHARES) this.#families.set(family, new FamilyCache(bytesMax * share))
  }

  /** Returns the read cache of a column family, or undefined if that family is not cached. */
  of(family: Family): FamilyCache | undefined {
    return this.#families.get(family)
  }

  /**
   * Tells the read cache that these batches are about to be written. Until the write completes, reads of their keys
   * bypass the cache.
   */
  begin(batches: readonly Batch[]): void {
    for (const { writes } of batches) {
      for (const { family, write } of writes) this.#families.get(family)?.begin(write)
    }
  }

  /** Updates the read cache after the batches passed to {@link begin} have been written. */
  onWritten(): void {
    for (const family of this.#families.values()) family.onWritten()
  }
}

/**
 * The read cache of one RocksDB column family. It keeps recently used entries in a young generation and the others in
 * an old one. When the young generation is full, it replaces the old one, whose entries are dropped.
 *
 * Entries are looked up by a hash of the key, which avoids creating a string. A collision causes a miss.
 *
 * Entries are updated in place. Deleting and inserting them would make the Map discard its internal tables, and V8's
 * garbage collector would needlessly copy whatever those long-lived tables point to.
 */
export class FamilyCache {
  readonly #bytesMax: number
  #young = new Map<number, Entry>()
  #old = new Map<number, Entry>()
  /**
   * The bytes added to the young generation, the part of the cache with the recently used entries. Overwritten values
   * still count, because their memory is freed only when the whole generation is dropped.
   */
  #youngBytes = 0
  readonly #slab = new Slab()
  /**
   * The key intervals most recently deleted with `deleteRange`, oldest first. These deletions are numbered
   * consecutively, and {@link #range} is the number of the newest.
   */
  #ranges: { start: Uint8Array; end: Uint8Array }[] = []
  #range = 0
  /** The read cache entries whose keys are being changed by the disk writes in flight. */
  #changing: Entry[] = []
  /**
   * The `deleteRange` operations in flight. A key that is written at the same time may end up deleted or not, depending
   * on the order. So while this list is not empty, a write evicts its key from the cache instead of updating it.
   */
  #changingRanges: { start: Uint8Array; end: Uint8Array }[] = []
  /**
   * A hash table of the keys being written, so that a concurrent read of such a key is not cached. A slot counts as set
   * if it equals `#writeNumber`, so incrementing that number clears the table.
   */
  readonly #touched = new Uint32Array(TOUCHED)
  #writeNumber = 1

  /** @param bytesMax the size limit of the whole cache, for its young and old generations together */
  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  get size(): number {
    return this.#young.size + this.#old.size
  }

  /** Returns the cached entry, or undefined on a miss. */
  find(key: Uint8Array): { readonly value: Uint8Array | undefined } | undefined {
    const hash = hashOfKey(key)
    const entry = this.#get(hash, key)
    if (entry === undefined || entry.changing) return undefined
    if (entry.range === this.#range) return entry
    const newer = this.#range - entry.range
    if (newer <= this.#ranges.length && !this.#ranges.slice(-newer).some((range) => within(key, range))) {
      entry.range = this.#range
      return entry
    }
    this.#evict(entry)
    return undefined
  }

  /** Caches the result of a read, unless a write in flight may change that key. */
  keep(key: Uint8Array, value: Uint8Array | undefined): void {
    const hash = hashOfKey(key)
    if (this.#touched[hash % TOUCHED] === this.#writeNumber) return
    // Searching the deletions of a mass expiry would cost more than the cache saves.
    if (this.#changingRanges.length > RANGES_MAX) return
    if (!this.#changingRanges.some((range) => within(key, range))) this.#add(hash, key, value)
  }

  begin(write: Write): void {
    if (write.type === 'deleteRange') {
      this.#changingRanges.push(write)
      this.#ranges.push(write)
      this.#range++
      if (this.#ranges.length > RANGES_MAX) this.#ranges.shift()
      return
    }
    const { key } = write
    const hash = hashOfKey(key)
    this.#touched[hash % TOUCHED] = this.#writeNumber
    const entry = this.#get(hash, key)
    if (entry === undefined) return
    if (!entry.changing) this.#changing.push(entry)
    entry.changing = true
    entry.next = write.type === 'put' ? write.value : undefined
  }

  onWritten(): void {
    const canUpdate = this.#changingRanges.length === 0
    for (const entry of this.#changing) {
      if (canUpdate) {
        entry.value = entry.next && this.#retain(entry.next)
        entry.range = this.#range
        entry.changing = false
      } else this.#evict(entry)
      entry.next = undefined
    }
    this.#rotate()
    this.#changing.length = 0
    this.#changingRanges.length = 0
    this.#writeNumber = this.#writeNumber === 0xffff_ffff ? 1 : this.#writeNumber + 1
  }

  #get(hash: number, key: Uint8Array): Entry | undefined {
    const young = this.#young.get(hash)
    if (young !== undefined) return hasKey(young, key) ? young : undefined
    const entry = this.#old.get(hash)
    if (entry === undefined || !hasKey(entry, key)) return undefined
    this.#old.delete(hash)
    this.#enter(hash, entry)
    return entry
  }

  #add(hash: number, key: Uint8Array, value: Uint8Array | undefined): void {
    this.#old.delete(hash)
    this.#enter(hash, {
      key: asBuffer(key).toString('latin1'),
      hash,
      value,
      range: this.#range,
      changing: false,
      next: undefined,
    })
  }

  /**
   * Marks a cache entry as recently used, by putting it in the cache's young generation. A value that is a slice
   * of a larger buffer is copied, so that the buffer can be freed.
   */
  #enter(hash: number, entry: Entry): void {
    entry.value &&= this.#retain(entry.value)
    this.#youngBytes += ENTRY_BYTES + entry.key.length
    this.#young.set(hash, entry)
    this.#rotate()
  }

  /**
   * Prepares a value for storage in the read cache: counts its size, and returns a copy if the original would
   * keep a larger buffer alive.
   */
  #retain(bytes: Uint8Array): Uint8Array {
    this.#youngBytes += bytes.length
    const isWhole = bytes.length > SLAB_PART_BYTES_MAX && bytes.buffer.byteLength - bytes.length <= SPARE_BYTES_MAX
    return isWhole ? bytes : this.#slab.copy(bytes)
  }

  /**
   * Evicts the least recently used cache entries once the young generation is full. The old generation is dropped, and
   * the young generation takes its place.
   */
  #rotate(): void {
    if (this.#youngBytes < this.#bytesMax / 2) return
    this.#old = this.#young
    this.#young = new Map()
    this.#youngBytes = 0
  }

  #evict(entry: Entry): void {
    const { hash } = entry
    if (this.#young.get(hash) === entry) this.#young.delete(hash)
    else if (this.#old.get(hash) === entry) this.#old.delete(hash)
  }
}

function hasKey({ key: text }: Entry, key: Uint8Array): boolean {
  if (text.length !== key.length) return false
  for (let i = 0; i < key.length; i++) if (text.charCodeAt(i) !== key[i]) return false
  return true
}
