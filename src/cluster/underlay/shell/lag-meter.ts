import { atMonotonic } from '../../../base/time/aligned-timer.ts'
import type { Clock } from '../../../base/time/clock.ts'
import { nextMultiple } from '../../../base/time/next-multiple.ts'

/** The period of the node's other frequent timers, so that the meter causes no wake-up of its own. */
const PERIOD_MS = 250
/** Event loop lag below this many ms is normal under load and is not reported. */
const LAG_MIN_MS = 100

/**
 * Measures event loop lag with a periodic timer. The SWIM state machine alone would notice only the stalls that overlap
 * one of its own deadlines.
 */
export class LagMeter {
  readonly #clock: Clock
  readonly #late: (lagMs: number) => void
  #dueMs = 0
  #cancel: () => void = () => {}

  constructor(clock: Clock, late: (lagMs: number) => void) {
    this.#clock = clock
    this.#late = late
  }

  start(): void {
    this.#dueMs = nextMultiple(this.#clock.monotonic(), PERIOD_MS)
    this.#cancel = atMonotonic(this.#clock, this.#dueMs, () => this.#fire())
  }

  stop(): void {
    this.#cancel()
  }

  #fire(): void {
    const lagMs = this.#clock.monotonic() - this.#dueMs
    if (lagMs >= LAG_MIN_MS) this.#late(lagMs)
    this.start()
  }
}
