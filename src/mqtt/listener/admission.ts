/** Counts the open connections of the process, across all listeners. */
export class Admission {
  open = 0
  /** May be changed at run time. Lowering it closes no connection. */
  connectionsMax: number

  constructor(connectionsMax: number) {
    this.connectionsMax = connectionsMax
  }
}

/** Limits new connections to `ratePerSecond`, with one second of burst. The caller passes the time. */
export class TokenBucket {
  readonly ratePerSecond: number
  #tokens: number
  #filledAtMs: number

  constructor(ratePerSecond: number, nowMs: number) {
    this.ratePerSecond = ratePerSecond
    this.#tokens = ratePerSecond
    this.#filledAtMs = nowMs
  }

  /** Takes one token, or returns false if none is left. `nowMs` is monotonic. */
  take(nowMs: number): boolean {
    if (this.#tokens < 1) this.#fill(nowMs)
    if (this.#tokens < 1) return false
    this.#tokens--
    return true
  }

  #fill(nowMs: number): void {
    const elapsedMs = nowMs - this.#filledAtMs
    this.#filledAtMs = nowMs
    this.#tokens = Math.min(this.ratePerSecond, this.#tokens + (elapsedMs * this.ratePerSecond) / 1000)
  }
}
