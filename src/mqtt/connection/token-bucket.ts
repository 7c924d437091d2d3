/**
 * What a client may use a second: `perSecond` on average, and as much at once after a quiet second. More may be spent
 * than there is; then nothing is left until that is made up for. Time is an argument: ms of the monotonic clock.
 */
export class Allowance {
  readonly perSecond: number
  #left: number
  #filledAtMs: number

  constructor(perSecond: number, nowMs: number) {
    this.perSecond = perSecond
    this.#left = perSecond
    this.#filledAtMs = nowMs
  }

  /** Below 1: nothing may be spent now. */
  left(nowMs: number): number {
    this.#left = Math.min(this.perSecond, this.#left + ((nowMs - this.#filledAtMs) * this.perSecond) / 1000)
    this.#filledAtMs = nowMs
    return this.#left
  }

  spend(amount: number): void {
    this.#left -= amount
  }

  /** Until {@link left} is 1 again, as of the last look; 0 = it is. */
  get waitMs(): number {
    return Math.max(0, Math.ceil(((1 - this.#left) * 1000) / this.perSecond))
  }
}
