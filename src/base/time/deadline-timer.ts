import type { Clock } from './clock.ts'

/**
 * Maximum timer delay in ms when waiting for a wall-clock deadline, so that a jump of the wall clock is noticed within
 * this time.
 */
const WALL_DELAY_MS_MAX = 60_000

/**
 * One timer for the earliest of many deadlines. The timer is rescheduled only for an earlier deadline, so it may fire
 * when nothing is due any more; its owner then sets the next deadline.
 */
export class DeadlineTimer {
  readonly #clock: Clock
  readonly #onDue: () => void
  readonly #timeBase: 'monotonic' | 'wall'
  #cancel: (() => void) | null = null
  #atMs = Number.POSITIVE_INFINITY

  constructor(clock: Clock, onDue: () => void, timeBase: 'monotonic' | 'wall' = 'monotonic') {
    this.#clock = clock
    this.#onDue = onDue
    this.#timeBase = timeBase
  }

  /** Schedules the timer for the time `atMs`, unless it is already set to fire earlier. */
  at(atMs: number): void {
    if (atMs >= this.#atMs) return
    this.#cancel?.()
    this.#atMs = atMs
    this.#cancel = this.#clock.after(this.#delayUntil(atMs), () => {
      this.#atMs = Number.POSITIVE_INFINITY
      this.#cancel = null
      this.#onDue()
    })
  }

  cancel(): void {
    this.#cancel?.()
    this.#cancel = null
    this.#atMs = Number.POSITIVE_INFINITY
  }

  #delayUntil(atMs: number): number {
    if (this.#timeBase === 'wall') return Math.min(WALL_DELAY_MS_MAX, Math.max(0, atMs - this.#clock.now()))
    // Round up, because timers have millisecond resolution and could otherwise fire before the deadline.
    return Math.max(1, Math.ceil(atMs - this.#clock.monotonic()))
  }
}
