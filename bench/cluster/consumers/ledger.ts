/** Returns the Unix time in ms, which the consumers in other processes report too. */
export function nowMs(): number {
  return performance.timeOrigin + performance.now()
}

/** Records which of a case's numbered messages the broker has acknowledged, and when each first arrived. */
export class Ledger {
  sent = 0
  acknowledged = 0
  duplicated = 0
  /** The number of acknowledged messages that have not arrived. */
  get missing(): number {
    return this.#missing.size
  }
  readonly #missing = new Set<number>()
  readonly #arrivals = new Map<number, number>()

  get received(): number {
    return this.#arrivals.size
  }

  acknowledge(message: number): void {
    this.acknowledged++
    if (!this.#arrivals.has(message)) this.#missing.add(message)
  }

  receive(message: number, atMs: number): void {
    if (this.#arrivals.has(message)) this.duplicated++
    else this.#arrivals.set(message, atMs)
    this.#missing.delete(message)
  }

  /** Returns the arrival times in ascending order. */
  times(): number[] {
    return [...this.#arrivals.values()].sort((a, b) => a - b)
  }

  /** Returns the messages per second that arrived in a period, by default from the first arrival to the last. */
  rate(fromMs?: number, toMs?: number): number {
    const times = this.times()
    const [from, to] = [fromMs ?? times[0] ?? 0, toMs ?? times.at(-1) ?? 0]
    return to > from ? (times.filter((at) => at > from && at <= to).length * 1000) / (to - from) : 0
  }

  /** Returns the longest time between two arrivals. */
  gapMsMax(): number {
    return this.times().reduce((max, at, i, times) => Math.max(max, at - (times[i - 1] ?? at)), 0)
  }
}
