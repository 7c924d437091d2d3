/**
 * Tracks nodes that still hold replicas but are missing from the gossip membership. Their replicas count towards
 * quorums, so these nodes must be treated as dead for the replicas to be replaced. Gossip forgets a node that has been
 * dead for a day, or that died before all other nodes restarted.
 */
export class UnknownStores {
  /** The monotonic time at which each store was first found to be unknown to gossip, by store id. */
  readonly #sinceMs = new Map<string, number>()

  /**
   * Returns how long each store in `named` has been unknown to gossip, in ms. A short absence means little, because a
   * node that has just started does not know its peers yet.
   * @param named stores that hold replicas or are being decommissioned
   * @param known stores that gossip knows
   * @param nowMs monotonic time
   */
  update(named: Iterable<string>, known: ReadonlySet<string>, nowMs: number): Map<string, number> {
    const missingForMs = new Map<string, number>()
    for (const store of named) {
      if (!known.has(store)) missingForMs.set(store, nowMs - (this.#sinceMs.get(store) ?? nowMs))
    }
    this.#sinceMs.clear()
    for (const [store, forMs] of missingForMs) this.#sinceMs.set(store, nowMs - forMs)
    return missingForMs
  }
}
