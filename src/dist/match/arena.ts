import { murmurFinish } from '../../base/bytes/hash.ts'

/**
 * Compact memory for the tries that match topics against subscription filters. Data is kept as fixed-size records of
 * 32-bit integers in chunks of typed arrays. A hash index finds records, and keeps its links inside them.
 *
 * A million routes take a few hundred typed arrays, so the garbage collector has almost nothing to trace. Growing never
 * copies records, and the index resizes a few buckets at a time, so no single change is slow.
 *
 * Hot path: a match reads about ten records (bench/micro/match.ts).
 */
const CHUNK_BITS = 15
const CHUNK_RECORDS = 1 << CHUNK_BITS
const CHUNK_MASK = CHUNK_RECORDS - 1

/** An arena of records with `stride` integers each. Id 0 is never allocated and means "none". Freed ids are reused. */
export class Records {
  readonly stride: number
  #chunks: Int32Array[] = []
  /** The lowest record id that has never been allocated. */
  #fresh = 1
  /** The id of the first free record. Each free record holds the id of the next one in its first field. */
  #free = 0
  #count = 0

  constructor(stride: number) {
    this.stride = stride
  }

  get count(): number {
    return this.#count
  }

  /** Exclusive upper bound of the record ids in use. */
  get limit(): number {
    return this.#fresh
  }

  get bytes(): number {
    return this.#chunks.length * CHUNK_RECORDS * this.stride * 4
  }

  /** Allocates a zeroed record and returns its id. */
  alloc(): number {
    this.#count++
    const id = this.#free
    if (id !== 0) {
      this.#free = this.get(id, 0)
      this.set(id, 0, 0)
      return id
    }
    const fresh = this.#fresh++
    const chunk = fresh >>> CHUNK_BITS
    if (chunk === this.#chunks.length) this.#chunks.push(new Int32Array(CHUNK_RECORDS * this.stride))
    return fresh
  }

  free(id: number): void {
    this.#count--
    if (this.#count === 0 && this.#chunks.length > 1) {
      this.#chunks = []
      this.#fresh = 1
      this.#free = 0
      return
    }
    const chunk = this.#chunks[id >>> CHUNK_BITS]!
    const at = (id & CHUNK_MASK) * this.stride
    chunk.fill(0, at, at + this.stride)
    chunk[at] = this.#free
    this.#free = id
  }

  get(id: number, field: number): number {
    return this.#chunks[id >>> CHUNK_BITS]![(id & CHUNK_MASK) * this.stride + field]!
  }

  set(id: number, field: number, value: number): void {
    this.#chunks[id >>> CHUNK_BITS]![(id & CHUNK_MASK) * this.stride + field] = value
  }
}

const BUCKETS_MIN = 16
/**
 * The hash index has this many buckets per record. A bucket takes only four bytes, so extra buckets cost less than
 * searching longer collision chains.
 */
const BUCKETS_PER_RECORD = 2
/** The most buckets that one insertion adds. */
const SPLITS_MAX = 64

/**
 * An intrusive hash index: each bucket is a chain linked through one field of the records.
 *
 * The caller walks a chain from {@link head} and compares keys itself. The table grows and shrinks a few buckets at
 * a time.
 * Source: Litwin, "Linear hashing: a new tool for file and table addressing", 1980.
 */
export class HashIndex {
  /** Has no meaning. Storing what `#grow` has read keeps the compiler from removing those reads. */
  prefetched = 0
  readonly #records: Records
  readonly #chain: number
  readonly #hashOf: (id: number) => number
  readonly #heads: Int32Array[] = [new Int32Array(CHUNK_RECORDS)]
  #buckets = BUCKETS_MIN
  /** The bit mask that maps a hash to a bucket: the smallest 2^n - 1 that covers every bucket index. */
  #mask = BUCKETS_MIN - 1
  #count = 0

  /** @param chain the index of the record field that stores the id of the next record in the same bucket */
  constructor(records: Records, chain: number, hashOf: (id: number) => number) {
    this.#records = records
    this.#chain = chain
    this.#hashOf = hashOf
  }

  get bytes(): number {
    return this.#heads.length * CHUNK_RECORDS * 4
  }

  /** Returns the id of the first record in the hash bucket for `hash`, or 0 if the bucket is empty. */
  head(hash: number): number {
    let bucket = hash & this.#mask
    if (bucket >= this.#buckets) bucket &= this.#mask >>> 1
    return this.#heads[bucket >>> CHUNK_BITS]![bucket & CHUNK_MASK]!
  }

  insert(hash: number, id: number): void {
    this.#count++
    if (this.#buckets < this.#count * BUCKETS_PER_RECORD) this.#grow()
    const bucket = this.#bucket(hash)
    this.#records.set(id, this.#chain, this.#headAt(bucket))
    this.#setHead(bucket, id)
  }

  remove(hash: number, id: number): void {
    const bucket = this.#bucket(hash)
    const next = this.#records.get(id, this.#chain)
    let at = this.#headAt(bucket)
    if (at === id) this.#setHead(bucket, next)
    else {
      while (this.#records.get(at, this.#chain) !== id) at = this.#records.get(at, this.#chain)
      this.#records.set(at, this.#chain, next)
    }
    this.#count--
    const wanted = Math.max(BUCKETS_MIN, this.#count * BUCKETS_PER_RECORD * 2)
    for (let i = 0; i < 2 * BUCKETS_PER_RECORD && this.#buckets > wanted; i++) this.#merge()
  }

  /**
   * Splits several buckets. Their records are scattered over memory, and a split waits for one cache miss after
   * another. A first pass without branches therefore reads them, so that the processor overlaps the misses.
   */
  #grow(): void {
    const splits = Math.min(SPLITS_MAX, this.#buckets >>> 2)
    const records = this.#records
    let read = 0
    for (let added = this.#buckets, end = added + splits; added < end; added++) {
      read |= records.get(records.get(this.#headAt(added & (this.#mask >>> 1)), this.#chain), this.#chain)
    }
    this.prefetched = read
    for (let left = splits; left > 0; left--) this.#split()
  }

  /**
   * Grows the hash table by one bucket, by splitting the records of an existing bucket between the two (linear
   * hashing).
   */
  #split(): void {
    const added = this.#buckets++
    if (added > this.#mask) this.#mask = this.#mask * 2 + 1
    if (added >>> CHUNK_BITS === this.#heads.length) this.#heads.push(new Int32Array(CHUNK_RECORDS))
    const from = added & (this.#mask >>> 1)
    let kept = 0
    let moved = 0
    for (let id = this.#headAt(from); id !== 0;) {
      const next = this.#records.get(id, this.#chain)
      if ((this.#hashOf(id) & this.#mask) === added) {
        this.#records.set(id, this.#chain, moved)
        moved = id
      } else {
        this.#records.set(id, this.#chain, kept)
        kept = id
      }
      id = next
    }
    this.#setHead(from, kept)
    this.#setHead(added, moved)
  }

  /** Removes the last hash bucket and moves its records back to the bucket that it was split from. */
  #merge(): void {
    const removed = --this.#buckets
    const into = removed & (this.#mask >>> 1)
    for (let id = this.#headAt(removed); id !== 0;) {
      const next = this.#records.get(id, this.#chain)
      this.#records.set(id, this.#chain, this.#headAt(into))
      this.#setHead(into, id)
      id = next
    }
    this.#setHead(removed, 0)
    if (removed === (this.#mask + 1) >>> 1) this.#mask >>>= 1
    if ((removed & CHUNK_MASK) === 0 && this.#heads.length > 1) this.#heads.pop()
  }

  #bucket(hash: number): number {
    const bucket = hash & this.#mask
    return bucket < this.#buckets ? bucket : bucket & (this.#mask >>> 1)
  }

  #headAt(bucket: number): number {
    return this.#heads[bucket >>> CHUNK_BITS]![bucket & CHUNK_MASK]!
  }

  #setHead(bucket: number, id: number): void {
    this.#heads[bucket >>> CHUNK_BITS]![bucket & CHUNK_MASK] = id
  }
}

/** Hashes two integers to 32 bits. Source: Appleby, MurmurHash3 (32-bit mix and finalizer), public domain. */
export function mix(a: number, b: number): number {
  const k = Math.imul(a, 0xcc9e2d51)
  return murmurFinish(Math.imul((k << 15) | (k >>> 17), 0x1b873593) ^ b) | 0
}
