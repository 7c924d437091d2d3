/** UTF-16 has halves of pairs below U+E000, UTF-8 orders what they stand for above U+FFFF. */
const HALVES_START = 0xd800
const HALVES_END = 0xe000

/** Orders texts as ranges order their keys: by the bytes of UTF-8. `<` differs above U+FFFF. */
export function compareTexts(a: string, b: string): number {
  const length = a.length < b.length ? a.length : b.length
  for (let i = 0; i < length; i++) {
    const one = a.charCodeAt(i)
    const other = b.charCodeAt(i)
    if (one !== other) return rank(one) - rank(other)
  }
  return a.length - b.length
}

/**
 * Says of many texts whether they are behind this one. Where it has no half of a pair, and nothing above them, `<` orders
 * whatever it is compared with as UTF-8 does, at a quarter of the cost.
 */
export function isBehind(text: string): (other: string) => boolean {
  for (let i = 0; i < text.length; i++) {
    if (text.charCodeAt(i) >= HALVES_START) return (other) => compareTexts(other, text) > 0
  }
  return (other) => other > text
}

function rank(unit: number): number {
  return unit >= HALVES_START && unit < HALVES_END ? unit + 0x10000 : unit
}

/**
 * The first of any number of texts, in order: a page out of a list that nobody sorts. Keeps twice as many at most, so that
 * giving it all costs a comparison each.
 */
export class FirstTexts {
  readonly #most: number
  #kept: string[] = []
  /** Whether a text is behind the last of the first, as far as is known. */
  #isOther: (text: string) => boolean = () => false
  #left = false

  constructor(most: number) {
    this.#most = most
  }

  add(text: string): void {
    if (this.#isOther(text)) {
      this.#left = true
      return
    }
    this.#kept.push(text)
    if (this.#kept.length >= this.#most * 2) this.#cut()
  }

  /** `more`: there were others behind them. */
  finish(): { texts: string[]; more: boolean } {
    this.#cut()
    return { texts: this.#kept, more: this.#left }
  }

  #cut(): void {
    const sorted = this.#kept.sort(compareTexts)
    if (sorted.length < this.#most) return
    if (sorted.length > this.#most) this.#left = true
    this.#kept = sorted.slice(0, this.#most)
    this.#isOther = isBehind(this.#kept.at(-1)!)
  }
}
