import type { Clock } from '../../base/clock.ts'

/** A single timer for a state machine's next deadline. It is only rescheduled if the deadline moves earlier. */
export class DeadlineTimer {
  readonly #clock: Clock
  readonly #wake: () => void
  #cancel: (() => void) | null = null
  #atMs = Number.POSITIVE_INFINITY

  constructor(clock: Clock, wake: () => void) {
    this.#clock = clock
    this.#wake = wake
  }

  at(atMs: number): void {
    if (atMs >= this.#atMs) return
    this.#cancel?.()
    this.#atMs = atMs
    // Round up, because timers have millisecond resolution and could otherwise fire before the deadline.
    const delayMs = Math.max(1, Math.ceil(atMs - this.#clock.monotonic()))
    this.#cancel = this.#clock.after(delayMs, () => {
      this.#atMs = Number.POSITIVE_INFINITY
      this.#cancel = null
      this.#wake()
    })
  }

  cancel(): void {
    this.#cancel?.()
    this.#cancel = null
    this.#atMs = Number.POSITIVE_INFINITY
  }
}
