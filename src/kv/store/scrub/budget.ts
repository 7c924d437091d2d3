import { extendRest, type Pace } from '../../../base/scheduling/rest.ts'
import type { Clock } from '../../../base/time/clock.ts'

/** The periodic pass takes at most this share of the event loop, which includes waiting for the disk. */
const PACE: Pace = { share: 0.035, msMin: 0, msMax: 5_000 }
/** It also reads at most this many bytes per second, which is 136 GB a day. */
export const SCRUB_BYTES_PER_SECOND = 1.5 * 2 ** 20

/** Limits the rate of a store's periodic scrub, including its work for other leaders. */
export class ScrubBudget {
  /** The bytes that the store has hashed since it started, also for snapshots and backups. */
  bytes = 0
  readonly #clock: Pick<Clock, 'monotonic'>
  /** The time at which all work so far is within the limits. */
  #paidMs = Number.NEGATIVE_INFINITY
  /** When this store may start its next segment. Later requests of other leaders do not move it, so they cannot starve it. */
  #resumeMs = Number.NEGATIVE_INFINITY

  constructor(clock: Pick<Clock, 'monotonic'>) {
    this.#clock = clock
  }

  get restMs(): number {
    return Math.ceil(Math.max(0, this.#paidMs - this.#clock.monotonic()))
  }

  /** Accounts for work that began at the monotonic time `startMs` and has just ended. */
  spend(startMs: number, bytes: number): void {
    const nowMs = this.#clock.monotonic()
    const bytesPaidMs = startMs + (1_000 * bytes) / SCRUB_BYTES_PER_SECOND
    this.#paidMs = extendRest(this.#paidMs, nowMs, PACE, nowMs - startMs, bytesPaidMs - nowMs)
  }

  /** Delays the next segment that this store starts, by default until its own work is paid for. */
  rest(restMs = this.restMs): void {
    this.#resumeMs = Math.max(this.#resumeMs, this.#clock.monotonic() + Math.min(restMs, PACE.msMax))
  }

  allowsWithin(ms: number): boolean {
    return this.#resumeMs < this.#clock.monotonic() + ms
  }
}
