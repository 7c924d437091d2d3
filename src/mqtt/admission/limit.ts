/** The longest queueing delay that the limit aims at. It is well below the timeouts of elections and leases. */
export const TARGET_MS_MAX = 400
/** The limit up to which the target is `TARGET_MS_MAX`. */
const SMALL_LIMIT = 256
/**
 * The limit of a node that was idle. Bursts up to this size never wait, so a slow machine must manage them too. It is
 * also the minimum, so that busy clients cannot keep new ones out.
 */
export const LIMIT_INITIAL = 16
export const LIMIT_MAX = 2_048
/** The fraction by which the limit grows in one step if there is no delay at all. */
const GROWTH = 0.5
/**
 * The same before the first reduction and after the queues have drained, like TCP's slow start. An arrival takes several
 * round trips in a cluster, so the limit would otherwise keep the batches small for most of a short storm. Most of an
 * arrival's work follows its CONNACK, so faster growth overshoots, and leases lapse on a slow machine.
 */
const FAST_GROWTH = 2
/** The queues count as drained if the delay is below its target by more than this fraction. */
const DRAINED_HEADROOM = 2 / 3
/** The fraction of an unused limit that remains after one step. */
const DECAY = 0.9
/** The weight of a new delay in the smoothed one. A single pause, such as a garbage collection, changes little. */
const SMOOTHING = 0.25
/** The longest pause between two reductions. */
const COOLDOWN_MS_MAX = 1_000

/** What admission control has observed since the previous step. */
export interface Observation {
  /** The longest queueing delay: of the event loop, of proposals, of TLS handshakes or of logins. */
  delayMs: number
  /** Whether any connection had to wait for the limit. */
  isSaturated: boolean
  /** The number of arrivals and departures that finished. */
  finished: number
  /** The number of arrivals that have taken too long. */
  stalled: number
  /** The factor by which round trips may take longer than on three nodes. Fast growth makes up for that. Default 1. */
  stretch?: number
}

/**
 * Adapts the number of arrivals that may be in progress to the measured delay, as a TCP sender adapts its congestion
 * window. It is a pure state machine, which is stepped every few dozen milliseconds.
 *
 * The limit grows by at most the number of finished arrivals. While arrivals are stuck, as in an election, the node is
 * idle, but a limit that grew then would release a flood when the election ends.
 */
export class AdaptiveLimit {
  /** The smoothed queueing delay. */
  delayMs = 0
  #value = LIMIT_INITIAL
  /** The time before which the limit is not reduced again, because the last reduction has not taken effect yet. */
  #cooldownEndsMs = 0
  #growsFast = true

  get value(): number {
    return Math.floor(this.#value)
  }

  step(observation: Observation, nowMs: number): void {
    const { isSaturated, finished, stalled, stretch = 1 } = observation
    const delayMs = (this.delayMs += (observation.delayMs - this.delayMs) * SMOOTHING)
    const value = this.#value
    const targetMs = targetMsOf(value)
    const isStuck = stalled > 0 && finished === 0
    if (delayMs > targetMs || isStuck) {
      if (nowMs < this.#cooldownEndsMs) return
      this.#growsFast = false
      this.#cooldownEndsMs = nowMs + (isStuck ? COOLDOWN_MS_MAX : Math.min(COOLDOWN_MS_MAX, 2 * delayMs))
      this.#value = Math.max(LIMIT_INITIAL, value * (isStuck ? 0.5 : Math.max(0.5, targetMs / delayMs)))
    } else if (isSaturated) {
      const headroom = 1 - delayMs / targetMs
      if (headroom > DRAINED_HEADROOM && nowMs >= this.#cooldownEndsMs) this.#growsFast = true
      const growth = this.#growsFast ? FAST_GROWTH * stretch : GROWTH
      this.#value = Math.min(LIMIT_MAX, value + Math.min(finished, value) * growth * headroom)
    } else this.#value = Math.max(LIMIT_INITIAL, value * DECAY)
  }

  /** Forgets what was learned, because the node has been idle. */
  reset(): void {
    this.#value = LIMIT_INITIAL
    this.#growsFast = true
    this.delayMs = 0
  }
}

/**
 * The target falls with the square root of the limit. Small batches waste CPU, so a small limit may grow in spite of
 * some delay, while a fast machine keeps its delay short. Nodes that see the same delay, from a leader that they share,
 * also converge to the same limit.
 */
export function targetMsOf(limit: number): number {
  return TARGET_MS_MAX * Math.min(1, Math.sqrt(SMALL_LIMIT / limit))
}
