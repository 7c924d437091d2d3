import type { FaultAction } from './plan.ts'

interface Entry {
  deed: FaultAction
  fromMs: number
  /** Infinity while the fault is active. */
  toMs: number
}

/** Records each fault and its time span. */
export class FaultLog {
  readonly #entries: Entry[] = []

  begin(deed: FaultAction, nowMs: number): void {
    this.#entries.push({ deed, fromMs: nowMs, toMs: Number.POSITIVE_INFINITY })
  }

  end(deed: FaultAction, nowMs: number): void {
    for (const entry of this.#entries) if (entry.deed === deed) entry.toMs = nowMs
  }

  /** Returns the faults that were active at any time in the interval. */
  between(fromMs: number, toMs: number): readonly Entry[] {
    return this.#entries.filter((entry) => entry.fromMs <= toMs && entry.toMs >= fromMs)
  }
}
