import { hashBytes } from '../../base/bytes/hash.ts'

/** Maximum length in bytes of a cache key. Longer keys are not cached. */
const KEY_BYTES_MAX = 1024
const WAYS = 4

interface Slot<Value> {
  key: Uint8Array
  value: Value
}

/**
 * A fixed-size cache for the topic names and publisher ids in messages that other nodes forward. Its keys are raw
 * bytes, so a lookup creates no string. Each key can be stored in one of four slots (four-way set-associative).
 *
 * Hot path: each topic in a batch of forwarded messages costs one hash and one comparison, as in
 * routing/lookup/topic-cache.ts.
 */
export class ByteCache<Value> {
  readonly #mask: number
  readonly #slots: (Slot<Value> | undefined)[]
  readonly #hashes: Int32Array
  #turn = 0

  /** @param slots the cache's capacity in entries, which must be a power of two */
  constructor(slots: number) {
    this.#mask = (slots - 1) & ~(WAYS - 1)
    this.#slots = new Array(slots)
    this.#hashes = new Int32Array(slots)
  }

  find(source: Uint8Array, start: number, end: number): Value | null {
    const hash = hashBytes(source, start, end)
    const set = hash & this.#mask
    for (let i = set; i < set + WAYS; i++) {
      if (this.#hashes[i] !== hash) continue
      const slot = this.#slots[i]
      if (slot !== undefined && equal(slot.key, source, start, end)) return slot.value
    }
    return null
  }

  /**
   * Caches `value` under a copy of the key bytes. The cache is set-associative, so this evicts another entry if the
   * key's set is full. Returns false if the key is too long to be cached.
   */
  keep(source: Uint8Array, start: number, end: number, value: Value): boolean {
    if (end - start > KEY_BYTES_MAX) return false
    const hash = hashBytes(source, start, end)
    const set = hash & this.#mask
    let at = set + (this.#turn++ & (WAYS - 1))
    for (let i = set; i < set + WAYS; i++) if (this.#slots[i] === undefined) at = i
    this.#hashes[at] = hash
    this.#slots[at] = { key: new Uint8Array(source.subarray(start, end)), value }
    return true
  }

  clear(): void {
    this.#slots.fill(undefined)
    this.#hashes.fill(0)
  }
}

function equal(key: Uint8Array, source: Uint8Array, start: number, end: number): boolean {
  const { length } = key
  if (end - start !== length) return false
  for (let i = 0; i < length; i++) if (key[i] !== source[start + i]) return false
  return true
}
