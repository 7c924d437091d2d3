import { compareUtf8 } from './top-k.ts'

/** A longer chunk is split, so that an insertion moves few keys. */
const CHUNK_KEYS_MAX = 512

/**
 * A Map that also keeps its keys sorted, so that a page of them costs the same at any size. Its ordinary iterators keep
 * the order of insertion.
 */
export class SortedMap<Key extends string, Value> extends Map<Key, Value> {
  /** All keys in order. No chunk is empty. */
  readonly #chunks: Key[][] = []
  readonly #compare: (a: string, b: string) => number

  constructor(compare = compareUtf8) {
    super()
    this.#compare = compare
  }

  override set(key: Key, value: Value): this {
    const { size } = this
    super.set(key, value)
    if (this.size === size) return this
    const [chunk, at] = this.#find(key)
    const keys = (this.#chunks[chunk] ??= [])
    keys.splice(at, 0, key)
    if (keys.length > CHUNK_KEYS_MAX) this.#chunks.splice(chunk + 1, 0, keys.splice(CHUNK_KEYS_MAX / 2))
    return this
  }

  override delete(key: Key): boolean {
    if (!super.delete(key)) return false
    const [chunk, at] = this.#find(key)
    if (this.#chunks[chunk]!.length === 1) this.#chunks.splice(chunk, 1)
    else this.#chunks[chunk]!.splice(at, 1)
    return true
  }

  override clear(): void {
    super.clear()
    this.#chunks.length = 0
  }

  /** Yields the keys from `first` on, in order. The map must not change meanwhile. */
  *keysFrom(first: string): Generator<Key> {
    for (let [chunk, at] = this.#find(first); chunk < this.#chunks.length; chunk++, at = 0) {
      for (const keys = this.#chunks[chunk]!; at < keys.length; at++) yield keys[at]!
    }
  }

  /** Returns the first `limit` keys that sort after `after`. */
  keysAfter(after: string, limit: number): Key[] {
    const keys: Key[] = []
    for (const key of this.keysFrom(after)) {
      if (keys.length >= limit) break
      if (key !== after) keys.push(key)
    }
    return keys
  }

  /** Returns the position that a key has, or would get. */
  #find(key: string): [chunk: number, at: number] {
    const chunks = this.#chunks
    const chunk = countLeading(chunks.length - 1, (i) => this.#compare(chunks[i + 1]![0]!, key) <= 0)
    const keys = chunks[chunk] ?? []
    return [chunk, countLeading(keys.length, (i) => this.#compare(keys[i]!, key) < 0)]
  }
}

/** Returns the first `limit` distinct keys of several pages, in UTF-8 order. */
export function firstKeys<Key extends string>(pages: readonly (readonly Key[])[], limit: number): Key[] {
  return [...new Set(pages.flat())].sort(compareUtf8).slice(0, limit)
}

/** Binary search for the first index below `length` that fails the test. Returns `length` if there is none. */
function countLeading(length: number, test: (index: number) => boolean): number {
  let low = 0
  for (let high = length; low < high;) {
    const middle = (low + high) >>> 1
    if (test(middle)) low = middle + 1
    else high = middle
  }
  return low
}
