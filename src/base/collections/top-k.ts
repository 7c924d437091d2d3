/**
 * The UTF-16 surrogates. They sort below U+E000 in UTF-16, but the code points that they encode sort above U+FFFF in
 * UTF-8.
 */
const SURROGATES_START = 0xd800
const SURROGATES_END = 0xe000

/**
 * Compares strings by their UTF-8 bytes, which is the key order of ranges. JavaScript's `<` differs for code points
 * above U+FFFF.
 */
export function compareUtf8(a: string, b: string): number {
  const length = Math.min(a.length, b.length)
  for (let i = 0; i < length; i++) {
    const one = a.charCodeAt(i)
    const other = b.charCodeAt(i)
    if (one !== other) return rank(one) - rank(other)
  }
  return a.length - b.length
}

/** Compares two strings by UTF-16 code units, which gives the same sort order in every locale. */
export function compareUtf16(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0
}

/**
 * Returns a predicate that tests whether a string sorts after `text` in UTF-8 order. If `text` has no code unit from
 * U+D800 up, the native comparison gives the same result at a quarter of the cost.
 */
export function sortsAfter(text: string): (other: string) => boolean {
  for (let i = 0; i < text.length; i++) {
    if (text.charCodeAt(i) >= SURROGATES_START) return (other) => compareUtf8(other, text) > 0
  }
  return (other) => other > text
}

function rank(unit: number): number {
  return unit >= SURROGATES_START && unit < SURROGATES_END ? unit + 0x10000 : unit
}

/**
 * Collects the k smallest strings of an unsorted stream, for pagination. It buffers at most 2k strings, and rejects
 * most others with a single comparison.
 */
export class TopKStrings {
  readonly #limit: number
  #kept: string[] = []
  /**
   * Returns true for a string that is too large to be among the k smallest. The threshold is the k-th smallest string
   * at the time when the buffer was last trimmed.
   */
  #isPastLimit: (text: string) => boolean = () => false
  #hasMore = false

  constructor(limit: number) {
    this.#limit = limit
  }

  add(text: string): void {
    if (this.#isPastLimit(text)) {
      this.#hasMore = true
      return
    }
    this.#kept.push(text)
    if (this.#kept.length >= this.#limit * 2) this.#truncate()
  }

  /** Returns the `limit` smallest of the added strings, sorted. `more` is true if more strings than that were added. */
  finish(): { texts: string[]; more: boolean } {
    this.#truncate()
    return { texts: this.#kept, more: this.#hasMore }
  }

  #truncate(): void {
    const sorted = this.#kept.sort(compareUtf8)
    if (sorted.length < this.#limit) return
    if (sorted.length > this.#limit) this.#hasMore = true
    this.#kept = sorted.slice(0, this.#limit)
    this.#isPastLimit = sortsAfter(this.#kept.at(-1)!)
  }
}
