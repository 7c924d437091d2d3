/**
 * Lifeguard's local health score, where 0 is healthy. Missed acks, missed nacks, refutations and event loop lag raise
 * it, and each successful probe lowers it. Probe timeouts are multiplied by score + 1, so that a slow node does not
 * suspect healthy ones.
 *
 * Source: Lifeguard, IV-A; memberlist, awareness.
 */
export class LocalHealth {
  #score = 0
  readonly #max: number

  /** @param multiplierMax the largest timeout multiplier, at least 1 */
  constructor(multiplierMax: number) {
    this.#max = multiplierMax - 1
  }

  get score(): number {
    return this.#score
  }

  /** The factor by which SWIM probe timeouts are lengthened while this node is slow. */
  get multiplier(): number {
    return this.#score + 1
  }

  add(delta: number): void {
    this.#score = Math.min(this.#max, Math.max(0, this.#score + delta))
  }
}
