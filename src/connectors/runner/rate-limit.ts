import { TokenBucket } from '../../base/token-bucket.ts'

/**
 * Limits the messages or bytes that a partition sends per second. A burst is a tenth of a second's worth, because the
 * other side may measure the rate over any one second.
 */
export class RateLimit {
  /**
   * The maximum number of messages or bytes that one batch should contain. A single message that is larger exceeds the
   * rate limit temporarily, which delays the next batch.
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

  /** A negative amount is a refund. */
  spend(amount: number): void {
    this.#bucket?.spend(amount)
  }
}
