import { setBounded } from '../base/collections/bounded-map.ts'

/** An LRU cache in which each entry has its own expiry time. */
export class ExpiringMap<Value> {
  readonly #entries = new Map<string, { value: Value; untilMs: number }>()
  readonly #entriesMax: number

  constructor(entriesMax: number) {
    this.#entriesMax = entriesMax
  }

  get size(): number {
    return this.#entries.size
  }

  get(key: string, nowMs: number): Value | undefined {
    const entry = this.#entries.get(key)
    if (entry === undefined) return undefined
    this.#entries.delete(key)
    if (nowMs >= entry.untilMs) return undefined
    this.#entries.set(key, entry)
    return entry.value
  }

  deleteIf(matches: (value: Value, key: string) => boolean): void {
    for (const [key, { value }] of this.#entries) if (matches(value, key)) this.#entries.delete(key)
  }

  set(key: string, value: Value, untilMs: number): void {
    setBounded(this.#entries, key, { value, untilMs }, this.#entriesMax)
  }
}
