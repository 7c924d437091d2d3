import type { Random } from '../../base/time/clock.ts'
import type { RaftLimits } from './options.ts'

/**
 * The election timer. The timeout is randomized on each reset, so that split votes rarely repeat. Suspecting the leader
 * shortens it until a message from the leader arrives.
 *
 * Source: Ongaro, thesis, 3.4 and 9.3.
 */
export class ElectionTimer {
  readonly #limits: RaftLimits
  readonly #random: Random
  #elapsedTicks = 0
  #timeoutTicks = 0
  #suspected = false

  constructor(limits: RaftLimits, random: Random) {
    this.#limits = limits
    this.#random = random
    this.reset()
  }

  reset(): void {
    this.#elapsedTicks = 0
    this.#suspected = false
    this.#timeoutTicks = this.#limits.electionTicks + this.#random.below(this.#limits.electionTicks)
  }

  /**
   * Resets the election timer when this replica starts a campaign. If the leader is suspected to have failed, the
   * timeout stays short, so that a failed election is retried soon.
   */
  campaign(): void {
    const suspected = this.#suspected
    this.reset()
    if (!suspected) return
    const { suspectTicksMax } = this.#limits
    this.#timeoutTicks = Math.min(this.#timeoutTicks, suspectTicksMax + this.#random.below(2 * suspectTicksMax))
    this.#suspected = true
  }

  recordLeaderContact(): void {
    if (this.#suspected) this.reset()
    else this.#elapsedTicks = 0
  }

  suspect(): void {
    if (this.#suspected) return
    const { suspectTicksMin, suspectTicksMax } = this.#limits
    const randomTicks = suspectTicksMin + this.#random.below(suspectTicksMax - suspectTicksMin + 1)
    this.#timeoutTicks = Math.min(this.#timeoutTicks, this.#elapsedTicks + randomTicks)
    this.#suspected = true
  }

  /**
   * Advances the Raft election timer. Returns true if it has expired.
   * @param isLast adds the longest timeout, so that the timers of all other replicas expire first
   */
  tick(isLast: boolean): boolean {
    return ++this.#elapsedTicks >= this.#timeoutTicks + (isLast ? 2 * this.#limits.electionTicks : 0)
  }

  /** Whether the leader was in contact so recently that no replica should campaign. */
  get hasRecentLeaderContact(): boolean {
    return !this.#suspected && this.#elapsedTicks < this.#limits.electionTicks
  }
}
