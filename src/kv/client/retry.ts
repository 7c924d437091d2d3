/**
 * The retry budget of calls to ranges. A command that is resent to a slow leader is appended to its log again, so
 * retries would otherwise multiply the load that made the leader slow.
 */
import { backoffMs } from '../../base/scheduling/backoff.ts'
import type { Random } from '../../base/time/clock.ts'

export interface RetryLimits {
  /**
   * How long to wait for a response before a request is resent, in ms. Each MiB in flight extends the wait by the same
   * amount again, and {@link resendAfterMs} extends it further. Default 1,000.
   */
  attemptMs: number
  /**
   * The minimum and maximum delay before a retry after an error, in ms. The delay doubles with each failure. The
   * defaults are 5 ms and 100 ms.
   */
  backoffMsMin: number
  backoffMsMax: number
}

/** The delay before a retry grows by its own length for this many requests that wait with it. */
const REQUESTS_PER_DELAY = 256
const DELAYS_MAX = 10
const TIMEOUT_FACTOR_MAX = 4
/** A store that still leads has the request, unless its link dropped it, so it gets this many times as long. */
const LEADER_FACTOR = 4

/**
 * Returns the delay before a retry after an error: exponential in the number of failures, with jitter of up to half.
 * @param requests how many requests are retried together. More of them wait longer, at most 1 s by default.
 */
export function retryDelayMs(failures: number, requests: number, limits: RetryLimits, random: Random): number {
  const scale = Math.min(DELAYS_MAX, 1 + Math.floor(requests / REQUESTS_PER_DELAY))
  return backoffMs(failures + 1, limits.backoffMsMin, limits.backoffMsMax * scale, random)
}

/** Returns the factor for the next response timeout after one has expired. It starts at 1, and doubles with jitter. */
export function nextTimeoutFactor(factor: number, random: Random): number {
  return Math.min(TIMEOUT_FACTOR_MAX, factor * 2) * (1 - random.float() / 4)
}

/**
 * Returns how long a request that was sent to `target` waits for a response before it is resent.
 * @param leader the range's leader, if this node knows it from another source than responses
 */
export function resendAfterMs(attemptMs: number, factor: number, target: string, leader: string | null): number {
  if (leader === null) return attemptMs * factor
  return leader === target ? attemptMs * factor * LEADER_FACTOR : attemptMs
}
