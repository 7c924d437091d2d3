/**
 * Hybrid logical clock: a timestamp near the given time that never goes back and is unique on its node.
 *
 * One number: milliseconds since 1970 times 1024 plus a 10-bit counter. It stays below 2^53 until the year 2248,
 * so it is an exact JavaScript number, cheap to compare and to store.
 * Source: Kulkarni et al., "Logical Physical Clocks", 2014.
 */
export class HybridClock {
  #last = 0

  /** Returns a timestamp that is greater than all that this clock has issued or observed. */
  next(nowMs: number): number {
    const physical = nowMs * 1024
    this.#last = physical > this.#last ? physical : this.#last + 1
    return this.#last
  }

  /** Records another node's timestamp, so that all later local timestamps are greater. */
  observe(timestamp: number): void {
    if (timestamp > this.#last) this.#last = timestamp
  }

  /**
   * Resets the hybrid logical clock if it has issued a timestamp later than `ms`. Used when the physical clock turns
   * out to have been ahead.
   */
  forgetAfter(ms: number): void {
    if (this.#last > lastTimestamp(ms)) this.#last = 0
  }
}

/** Returns the highest hybrid logical timestamp within the given millisecond. */
export function lastTimestamp(ms: number): number {
  return ms * 1024 + 1023
}

/** Returns the wall clock part of a hybrid logical timestamp, in ms since 1970. */
export function hlcToMs(timestamp: number): number {
  return Math.floor(timestamp / 1024)
}

/** Moves a hybrid timestamp by `ms`, but not to before 1970. */
export function shiftTimestamp(timestamp: number, ms: number): number {
  return Math.max(1, timestamp + ms * 1024)
}
