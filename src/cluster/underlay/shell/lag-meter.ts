import { BackgroundTask } from '../../../base/scheduling/background-task.ts'
import type { Clock } from '../../../base/time/clock.ts'

/** The period of the node's other frequent timers, so that the meter causes no wake-up of its own. */
const PERIOD_MS = 250
/** Event loop lag below this many ms is normal under load and is not reported. */
const LAG_MIN_MS = 100

/**
 * Measures event loop lag with a periodic timer. The SWIM state machine alone would notice only the stalls that overlap
 * one of its own deadlines.
 */
export class LagMeter {
  readonly #ticks: BackgroundTask

  constructor(clock: Clock, late: (lagMs: number) => void) {
    this.#ticks = new BackgroundTask(clock, (dueMs) => {
      const lagMs = clock.monotonic() - dueMs
      if (lagMs >= LAG_MIN_MS) late(lagMs)
      return { periodMs: PERIOD_MS }
    })
  }

  start(): void {
    this.#ticks.wake({ periodMs: PERIOD_MS })
  }

  stop(): void {
    this.#ticks.stop()
  }
}
