import { TokenBucket } from '../../base/scheduling/token-bucket.ts'

/**
 * Limits the messages or bytes per second that one partition (parallel sender) of a connector sends. Bursts are limited
 * to a tenth of that rate, because the remote system may enforce its own limit over any one-second window.
 */
export class RateLimit {
  /**
   * The batch size, in messages or bytes, for a rate-limited connector: a tenth of what the limit allows per second. A
   * single larger message is still sent, and the next batch is delayed to make up for it.
   */
  readonly burst: number
  readonly #bucket: TokenBucket | null

  /** @param perSecond null for no limit */
  constructor(perSecond: number | null, nowMs: number) {
    this.burst = perSecond === null ? Number.POSITIVE_INFINITY : Math.ceil(perSecond / 10)
    this.#bucket = perSecond === null ? null : new TokenBucket(perSecond, nowMs, this.burst)
  }

  waitMs(nowMs: number, amount: number): number {
    return this.#bucket?.waitMs(nowMs, Math.min(amount, this.burst)) ?? 0
  }

  /** Counts messages or bytes against the rate limit. A negative amount undoes an earlier charge. */
  spend(amount: number): void {
    this.#bucket?.spend(amount)
  }
}
