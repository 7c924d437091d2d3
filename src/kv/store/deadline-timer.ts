import type { Clock } from '../../base/clock.ts'

/** Maximum timer delay, so that a jump of the wall clock is noticed within this time. */
const WAIT_MS_MAX = 60_000

/** A single timer for the scheduled commands of all ranges. It may fire early, but never late. */
export class ScheduledCommandTimer {
  readonly #clock: Clock
  readonly #onDue: () => void
  #stop: (() => void) | null = null
  #dueMs = Number.POSITIVE_INFINITY

  constructor(clock: Clock, onDue: () => void) {
    this.#clock = clock
    this.#onDue = onDue
  }

  /** Makes the timer fire no later than the wall-clock time `dueMs`. */
  set(dueMs: number): void {
    if (dueMs >= this.#dueMs) return
    this.#dueMs = dueMs
    this.#stop?.()
    const delayMs = Math.min(WAIT_MS_MAX, Math.max(0, dueMs - this.#clock.now()))
    this.#stop = this.#clock.after(delayMs, () => {
      this.#stop = null
      this.#dueMs = Number.POSITIVE_INFINITY
      this.#onDue()
    })
  }

  stop(): void {
    this.#stop?.()
  }
}
