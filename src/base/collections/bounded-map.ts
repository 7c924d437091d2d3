/** Bounds for a `Map` or `Set`. Both keep their keys in the order of insertion, so the first key is the oldest. */

import { textBytes } from '../text/text-bytes.ts'

/** Sets `key` as the newest entry of `map`, and deletes the oldest entry if the map then has more than `sizeMax`. */
export function setBounded<Key, Value>(map: Map<Key, Value>, key: Key, value: Value, sizeMax: number): void {
  map.delete(key)
  map.set(key, value)
  evictOldest(map, sizeMax)
}

/** Deletes the oldest entry if there are more than `sizeMax`. Returns its key, or undefined if nothing was deleted. */
export function evictOldest<Key>(entries: Map<Key, unknown> | Set<Key>, sizeMax: number): Key | undefined {
  if (entries.size <= sizeMax) return undefined
  const oldest = entries.keys().next().value as Key
  entries.delete(oldest)
  return oldest
}

/** The memory of an entry of a {@link SizedMap} with a small value, without the characters of its strings. */
const ENTRY_BYTES = 180

/** A map for keys whose length a client chooses. It deletes its oldest entries while it has more than `bytesMax`. */
export class SizedMap<Value> {
  bytes = 0
  readonly #entries = new Map<string, { value: Value; bytes: number }>()
  readonly #bytesMax: number

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax
  }

  get(key: string): Value | undefined {
    return this.#entries.get(key)?.value
  }

  set(key: string, value: Value): void {
    this.delete(key)
    const bytes = ENTRY_BYTES + textBytes(key) + (typeof value === 'string' ? textBytes(value) : 0)
    this.#entries.set(key, { value, bytes })
    this.bytes += bytes
    while (this.bytes > this.#bytesMax) this.delete(this.#entries.keys().next().value!)
  }

  delete(key: string): void {
    this.bytes -= this.#entries.get(key)?.bytes ?? 0
    this.#entries.delete(key)
  }
}
