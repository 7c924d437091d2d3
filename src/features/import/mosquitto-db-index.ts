/**
 * An index of the chunks of a `mosquitto.db`. It consists of typed arrays, which are outside the JavaScript heap and
 * take about 30 bytes per chunk. Keys stay on disk: the index holds only their hashes.
 */
import { randomInt } from 'node:crypto'
import { hashText, murmurFinish } from '../../base/bytes/hash.ts'

/** Chunks are numbered from 1, so that 0 means none. */
export const NONE = 0

const INITIAL_LENGTH = 1024

/** The file offsets of chunks. Each chunk can own a list of later chunks, such as a client's queue entries. */
export class ChunkList {
  #offsets = new Float64Array(INITIAL_LENGTH)
  #next = new Uint32Array(INITIAL_LENGTH)
  /** For an owner, the last chunk of its list. */
  #last = new Uint32Array(INITIAL_LENGTH)
  #count = 0

  /** Returns the number of the new chunk. */
  add(offset: number): number {
    if (++this.#count === this.#offsets.length) {
      this.#offsets = grown(this.#offsets, new Float64Array(2 * this.#count))
      this.#next = grown(this.#next, new Uint32Array(2 * this.#count))
      this.#last = grown(this.#last, new Uint32Array(2 * this.#count))
    }
    this.#offsets[this.#count] = offset
    return this.#count
  }

  /** Adds a chunk to the end of the list of `owner`. */
  append(owner: number, offset: number): void {
    const chunk = this.add(offset)
    this.#next[this.#last[owner] || owner] = chunk
    this.#last[owner] = chunk
  }

  offsetOf(chunk: number): number {
    return this.#offsets[chunk]!
  }

  /** Yields the offsets in the list of `owner`. */
  *ownedBy(owner: number): Generator<number> {
    for (let chunk = this.#next[owner]!; chunk !== NONE; chunk = this.#next[chunk]!) yield this.#offsets[chunk]!
  }
}

/** A hash table with linear probing, from a key to a positive number from which the caller can read the key again. */
export class KeyTable {
  /** The seed is random, so that a file cannot be made of keys that collide. */
  readonly #seed = randomInt(2 ** 31)
  readonly #keyOf: (value: number) => string
  /** Pairs of a hash and a value. At most three quarters of them are used. */
  #slots = new Uint32Array(2 * INITIAL_LENGTH)
  #count = 0

  constructor(keyOf: (value: number) => string) {
    this.#keyOf = keyOf
  }

  get(key: string): number {
    return this.#slots[this.#find(this.#hash(key), key) + 1]!
  }

  /** Returns the key's previous value, or NONE. */
  set(key: string, value: number): number {
    const hash = this.#hash(key)
    const at = this.#find(hash, key)
    const previous = this.#slots[at + 1]!
    this.#slots[at] = hash
    this.#slots[at + 1] = value
    if (previous === NONE && ++this.#count * 8 > this.#slots.length * 3) this.#grow()
    return previous
  }

  #hash(key: string): number {
    return murmurFinish(hashText(key, this.#seed))
  }

  /** Returns the position of the key's slot, or of the free slot in which it belongs. A null key matches no slot. */
  #find(hash: number, key: string | null): number {
    const slots = this.#slots
    const mask = slots.length - 1
    for (let at = (hash << 1) & mask; ; at = (at + 2) & mask) {
      const value = slots[at + 1]!
      if (value === NONE || (key !== null && slots[at] === hash && this.#keyOf(value) === key)) return at
    }
  }

  #grow(): void {
    const old = this.#slots
    this.#slots = new Uint32Array(2 * old.length)
    for (let from = 0; from < old.length; from += 2) {
      if (old[from + 1] === NONE) continue
      const at = this.#find(old[from]!, null)
      this.#slots[at] = old[from]!
      this.#slots[at + 1] = old[from + 1]!
    }
  }
}

function grown<Numbers extends Float64Array | Uint32Array>(old: Numbers, larger: Numbers): Numbers {
  larger.set(old)
  return larger
}
