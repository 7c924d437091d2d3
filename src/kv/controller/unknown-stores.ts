/**
 * Stores that somebody names and gossip knows no more: dead for a day, or since before all others began. Their replicas still
 * count for majorities, so that balancers must go on seeing them as dead, to replace them.
 */
export class Forgotten {
  /** When each was missed first. */
  readonly #sinceMs = new Map<string, number>()

  /**
   * How long each has been missed, in milliseconds. Who has just begun knows little of others: only that it lasts counts.
   * @param named stores that hold replicas, or are being decommissioned
   * @param known stores that gossip knows
   * @param nowMs monotonic
   */
  look(named: Iterable<string>, known: ReadonlySet<string>, nowMs: number): Map<string, number> {
    const missed = new Map<string, number>()
    for (const store of named) {
      if (!known.has(store)) missed.set(store, nowMs - (this.#sinceMs.get(store) ?? nowMs))
    }
    this.#sinceMs.clear()
    for (const [store, forMs] of missed) this.#sinceMs.set(store, nowMs - forMs)
    return missed
  }
}
