/** Maximum keys checked in one turn of the event loop. */
const CHECKS_MAX = 500

/** Tracks which of very many keys need a write. A key is checked again only after it was marked. */
export class DueKeys {
  readonly #isDue: (key: string) => boolean
  readonly #due = new Set<string>()
  readonly #marked = new Set<string>()
  #all: Iterator<string> | null = null

  constructor(isDue: (key: string) => boolean) {
    this.#isDue = isDue
  }

  get isChecked(): boolean {
    return this.#all === null && this.#marked.size === 0
  }

  /** The number of keys that are known to be due. */
  get size(): number {
    return this.#due.size
  }

  mark(key: string): void {
    this.#due.delete(key)
    this.#marked.add(key)
  }

  /** Starts again with these keys, which are read as they are checked. */
  markAll(keys: Iterator<string>): void {
    this.#due.clear()
    this.#marked.clear()
    this.#all = keys
  }

  /** Checks some of the marked keys. */
  check(): void {
    const marked = this.#marked.values()
    for (let count = 0; count < CHECKS_MAX && !this.isChecked; count++) {
      const { done, value: key } = (this.#all ?? marked).next()
      if (done) this.#all = null
      else if (this.#isDue(key)) this.#due.add(key)
      this.#marked.delete(key)
    }
  }

  /** Returns the first due keys, but `last` only together with all others. */
  first(countMax: number, last: string | undefined): string[] {
    if (this.#due.size <= countMax) return [...this.#due].sort((a, b) => Number(a === last) - Number(b === last))
    const keys: string[] = []
    for (const key of this.#due) if (key !== last && keys.push(key) === countMax) break
    return keys
  }
}
