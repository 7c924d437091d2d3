/**
 * A token bucket rate limiter. The bucket starts full and refills at `perSecond`, up to `burst` tokens. Callers pass the time
 * in monotonic milliseconds; a time earlier than the previous one adds no tokens.
 */
export class TokenBucket {
  readonly perSecond: number
  readonly #burst: number
  #tokens: number
  #filledAtMs: number

  constructor(perSecond: number, nowMs: number, burst = perSecond) {
    this.perSecond = perSecond
    this.#burst = burst
    this.#tokens = burst
    this.#filledAtMs = nowMs
  }

  /** Refills the token bucket for the elapsed time and returns its number of tokens, which is negative after an overdraft. */
  refill(nowMs: number): number {
    if (nowMs > this.#filledAtMs) {
      this.#tokens = Math.min(this.#burst, this.#tokens + ((nowMs - this.#filledAtMs) * this.perSecond) / 1000)
      this.#filledAtMs = nowMs
    }
    return this.#tokens
  }

  /** Takes one token from the bucket, or returns false if the bucket holds less than one. */
  tryTake(nowMs: number): boolean {
    if (this.refill(nowMs) < 1) return false
    this.#tokens--
    return true
  }

  /**
   * Takes one token, or returns false if none is available. Unlike {@link tryTake}, it adds the tokens for the elapsed
   * time only once the bucket is empty. After an idle period, a burst can therefore exceed the bucket's size: it gets
   * the leftover tokens and then a full refill.
   */
  tryTakeLazily(nowMs: number): boolean {
    if (this.#tokens < 1) return this.tryTake(nowMs)
    this.#tokens--
    return true
  }

  /** Takes tokens without refilling the bucket first. An overdraft is allowed, and makes later callers wait longer. */
  spend(amount: number): void {
    this.#tokens -= amount
  }

  /** Returns the whole milliseconds until the bucket holds `tokens` tokens, or 0 if it holds them already. */
  waitMs(nowMs: number, tokens = 1): number {
    const missing = tokens - this.refill(nowMs)
    return missing <= 0 ? 0 : Math.max(1, Math.ceil((missing * 1000) / this.perSecond))
  }
}
