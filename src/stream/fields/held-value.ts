/** The statistics of a value that holds until the next one, as that of a device which reports only changes. */
import { roundingError, roundMean } from './mean.ts'

/** Scales a duration in ms to below 1, so that a weighted sum cannot overflow. A power of two adds no rounding. */
const WEIGHT = 2 ** -42

/** `min`, `mean`, `max` and `last` include a value from before the interval. They are null if there was no value. */
export interface HeldStatistics {
  count: number
  min: number | null
  mean: number | null
  max: number | null
  last: number | null
  missing: number
  invalid: number
  /** For how long the field had a value. `mean` covers this time. */
  heldMs: number
}

export class HeldValue {
  /** NaN while the value is unknown. */
  #value = Number.NaN
  #sinceMs = 0
  #count = 0
  #invalid = 0
  #min = Number.POSITIVE_INFINITY
  #max = Number.NEGATIVE_INFINITY
  #last = 0
  #heldMs = 0
  #sum = 0
  #compensation = 0

  get isKnown(): boolean {
    return !Number.isNaN(this.#value)
  }

  /** Sets the value from before the first interval, which counts from `timeMs` on. */
  begin(timeMs: number, value: number): void {
    this.#value = value
    this.#sinceMs = timeMs
  }

  /** Adds a message. A missing value, null, changes nothing. An invalid one, NaN, makes the value unknown. */
  add(timeMs: number, value: number | null): void {
    if (value === null) return
    this.#holdUntil(timeMs)
    this.#value = value
    if (this.isKnown) {
      this.#count++
      this.#include(value)
    } else this.#invalid++
  }

  /** Ends an interval that had this many messages, and begins the next. */
  take(endMs: number, messages: number): HeldStatistics {
    this.#holdUntil(endMs)
    const [count, invalid, min, max, last] = [this.#count, this.#invalid, this.#min, this.#max, this.#last]
    const heldMs = this.#heldMs
    const missing = messages - count - invalid
    const quotient = heldMs === 0 ? last : (this.#sum + this.#compensation) / (heldMs * WEIGHT)
    this.#count = this.#invalid = this.#heldMs = this.#sum = this.#compensation = 0
    this.#min = Number.POSITIVE_INFINITY
    this.#max = Number.NEGATIVE_INFINITY
    if (min > max) return { count, min: null, mean: null, max: null, last: null, missing, invalid, heldMs }
    return { count, min, mean: roundMean(quotient, min, max), max, last, missing, invalid, heldMs }
  }

  #holdUntil(timeMs: number): void {
    const ms = timeMs - this.#sinceMs
    if (ms <= 0) return
    this.#sinceMs = timeMs
    if (!this.isKnown) return
    this.#include(this.#value)
    this.#heldMs += ms
    const term = this.#value * (ms * WEIGHT)
    this.#compensation += roundingError(this.#sum, term)
    this.#sum += term
  }

  #include(value: number): void {
    this.#min = Math.min(this.#min, value)
    this.#max = Math.max(this.#max, value)
    this.#last = value
  }
}
