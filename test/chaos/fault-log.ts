import type { Deed } from './plan.ts'

interface Entry {
  deed: Deed
  fromMs: number
  /** Infinity: it goes on. */
  toMs: number
}

/** What was wrong with the nodes, and when. */
export class Logbook {
  readonly #entries: Entry[] = []

  begin(deed: Deed, nowMs: number): void {
    this.#entries.push({ deed, fromMs: nowMs, toMs: Number.POSITIVE_INFINITY })
  }

  end(deed: Deed, nowMs: number): void {
    for (const entry of this.#entries) if (entry.deed === deed) entry.toMs = nowMs
  }

  /** At any time between the two. */
  between(fromMs: number, toMs: number): readonly Entry[] {
    return this.#entries.filter((entry) => entry.fromMs <= toMs && entry.toMs >= fromMs)
  }
}
