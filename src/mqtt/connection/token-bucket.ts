/**
 * A token bucket that refills at `perSecond` and holds one second of burst. The balance may go negative, and must then
 * refill before more is spent. Times are monotonic milliseconds, passed in by the caller.
 */
export class ClientTokenBucket {
  readonly perSecond: number
  #left: number
  #filledAtMs: number

  constructor(perSecond: number, nowMs: number) {
    this.perSecond = perSecond
    this.#left = perSecond
    this.#filledAtMs = nowMs
  }

  /** Refills the bucket and returns the balance. Below 1, nothing may be spent. */
  left(nowMs: number): number {
    this.#left = Math.min(this.perSecond, this.#left + ((nowMs - this.#filledAtMs) * this.perSecond) / 1000)
    this.#filledAtMs = nowMs
    return this.#left
  }

  spend(amount: number): void {
    this.#left -= amount
  }

  /** Time until the balance reaches 1, as of the last {@link left} call. 0 if it already has. */
  get waitMs(): number {
    return Math.max(0, Math.ceil(((1 - this.#left) * 1000) / this.perSecond))
  }
}
