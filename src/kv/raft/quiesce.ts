/**
 * Decides when a group may quiesce, which stops its heartbeats and ticks. The leader quiesces the group when it has
 * been idle for some time and all followers are up to date. A quiesced follower relies on its driver to report a
 * suspected leader.
 */
export class QuiesceTimer {
  readonly #ticksMin: number
  #ticks = 0
  /**
   * True while leases granted through this Raft group are outstanding. The group must then not quiesce, because
   * renewing a lease needs heartbeats.
   */
  leaseHeld: boolean

  constructor(ticksMin: number, leaseHeld: boolean) {
    this.#ticksMin = ticksMin
    this.leaseHeld = leaseHeld
  }

  reset(): void {
    this.#ticks = 0
  }

  tick(): void {
    this.#ticks++
  }

  get isLong(): boolean {
    return this.#ticksMin > 0 && this.#ticks >= this.#ticksMin && !this.leaseHeld
  }
}
