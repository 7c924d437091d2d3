import { fnvStep, hashText } from '../../base/bytes/hash.ts'
import { detached } from '../../base/text/detached.ts'
import { HashIndex, mix, Records } from './arena.ts'

const HASH = 0
const REFS = 1
const CHAIN = 2
const TEXT_CHUNK_BITS = 12
const TEXT_CHUNK_MASK = (1 << TEXT_CHUNK_BITS) - 1
const SLASH = 0x2f
/** Estimated memory that each interned string uses beyond its characters: object header, pointer and alignment. */
const TEXT_OVERHEAD_BYTES = 32

/**
 * Maps strings to integer ids. Each string is stored once, reference-counted, and freed with its last reference.
 *
 * It can look up a substring, such as a topic level, without allocating a slice.
 */
export class Interner {
  readonly #records = new Records(3)
  readonly #index = new HashIndex(this.#records, CHAIN, (id) => this.#records.get(id, HASH))
  #texts: string[][] = []
  #textBytes = 0
  readonly #seed: number

  /** @param seed hash seed; use a random one, so that clients cannot choose colliding strings */
  constructor(seed: number) {
    this.#seed = seed | 0
  }

  get count(): number {
    return this.#records.count
  }

  /** Exclusive upper bound of the ids in use. */
  get limit(): number {
    return this.#records.limit
  }

  get bytes(): number {
    return this.#records.bytes + this.#index.bytes + this.#textBytes
  }

  text(id: number): string {
    return this.#texts[id >>> TEXT_CHUNK_BITS]![id & TEXT_CHUNK_MASK]!
  }

  /** Returns the id of `source[from, to)`, or 0 if it is not interned. */
  find(source: string, from = 0, to = source.length): number {
    return this.#find(mix(hashText(source, this.#seed, from, to), to - from), source, from, to)
  }

  /**
   * Returns the integer id of the substring `source[from, to)`, and assigns one if the text is new. This increments the
   * id's reference count, so the caller must release the id later.
   */
  acquire(source: string, from = 0, to = source.length): number {
    const hash = mix(hashText(source, this.#seed, from, to), to - from)
    const known = this.#find(hash, source, from, to)
    if (known !== 0) {
      this.retain(known)
      return known
    }
    const id = this.#records.alloc()
    this.#records.set(id, HASH, hash)
    this.#records.set(id, REFS, 1)
    this.#index.insert(hash, id)
    const text = detached(source.slice(from, to))
    const chunk = id >>> TEXT_CHUNK_BITS
    while (chunk >= this.#texts.length) this.#texts.push([])
    this.#texts[chunk]![id & TEXT_CHUNK_MASK] = text
    this.#textBytes += text.length + TEXT_OVERHEAD_BYTES
    return id
  }

  retain(id: number): void {
    this.#records.set(id, REFS, this.#records.get(id, REFS) + 1)
  }

  release(id: number): void {
    const refs = this.#records.get(id, REFS) - 1
    if (refs > 0) {
      this.#records.set(id, REFS, refs)
      return
    }
    this.#index.remove(this.#records.get(id, HASH), id)
    this.#textBytes -= this.text(id).length + TEXT_OVERHEAD_BYTES
    this.#texts[id >>> TEXT_CHUNK_BITS]![id & TEXT_CHUNK_MASK] = ''
    this.#records.free(id)
    if (this.#records.count === 0) this.#texts = []
  }

  /**
   * Splits a topic into levels, and writes the integer id of each level's text into `levels`. A text that has no id yet
   * is written as 0. Returns the number of levels.
   */
  levelsOf(topic: string, levels: LevelBuffer): number {
    const length = topic.length
    levels.reserve(length)
    const { ids, starts } = levels
    let count = 0
    let from = 0
    let hash = this.#seed
    for (let i = 0; i <= length; i++) {
      const code = i === length ? SLASH : topic.charCodeAt(i)
      if (code !== SLASH) {
        hash = fnvStep(hash, code)
        continue
      }
      ids[count] = this.#find(mix(hash, i - from), topic, from, i)
      starts[count++] = from
      from = i + 1
      hash = this.#seed
    }
    starts[count] = length + 1
    levels.count = count
    return count
  }

  #find(hash: number, source: string, from: number, to: number): number {
    for (let id = this.#index.head(hash); id !== 0; id = this.#records.get(id, CHAIN)) {
      if (this.#records.get(id, HASH) !== hash) continue
      const text = this.text(id)
      if (text.length === to - from && source.startsWith(text, from)) return id
    }
    return 0
  }
}

/**
 * A reusable buffer for one topic or filter that was split into levels. For each level, it holds the integer id of the
 * level's text and the offset at which the level starts.
 */
export class LevelBuffer {
  ids = new Int32Array(64)
  /**
   * The offset at which each topic level starts. `starts[count]` is one past the end of the topic, as if another level
   * followed.
   */
  starts = new Int32Array(65)
  count = 0

  /** Grows the topic level buffer so that it can hold the levels of a topic of `length` characters. */
  reserve(length: number): void {
    if (length + 2 <= this.ids.length) return
    this.ids = new Int32Array(length * 2)
    this.starts = new Int32Array(length * 2 + 1)
  }
}
