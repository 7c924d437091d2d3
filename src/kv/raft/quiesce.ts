/**
 * Decides when a group may quiesce, which stops its heartbeats and ticks. The leader quiesces the group when it has
 * been idle for some time and all followers are up to date. A quiesced follower relies on its driver to report a
 * suspected leader.
 */
export class QuiesceTimer {
  readonly #ticksMin: number
  #ticks = 0
  /**
   * True while a node holds a time-limited right (lease) granted by this Raft group's leader. The group must then keep
   * sending heartbeats even if it is idle, because they are needed to renew the lease.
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
