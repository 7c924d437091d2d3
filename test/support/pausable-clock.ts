import { type Clock, systemClock } from '../../src/base/time/clock.ts'
import { ROUND_MS_MAX } from '../../src/rpc/peers/batch-pacer.ts'
import { until } from './wait.ts'

/** Timers up to this long batch work instead of ending it, so they fire even while the clock is paused. */
const BATCHING_MS_MAX = ROUND_MS_MAX
/**
 * A pause can begin while a request needs a short timer, such as the next tick of admission control. So a pause that
 * seems stuck lets this much more time pass, once. Tests must stay further than that from the broker's deadlines.
 */
const SLACK_MS = 90
const STUCK_AFTER_MS = 15_000

/**
 * The clock of an in-process broker. It follows real time until a test pauses it. From then on, the test decides how
 * much time passes, so the speed of the machine cannot expire anything.
 */
export class PausableClock implements Clock {
  readonly #epochMs = systemClock.now() - systemClock.monotonic()
  /** Starts each timer that is waiting for the clock to run again. */
  readonly #parked = new Set<() => void>()
  #pausedMs = 0
  #limitMs = Infinity

  // These are own properties, because a node copies its clock with a spread.
  readonly now = (): number => Math.floor(this.#epochMs + this.monotonic())

  readonly monotonic = (): number => Math.min(systemClock.monotonic() - this.#pausedMs, this.#limitMs)

  readonly after = (delayMs: number, callback: () => void): (() => void) => {
    if (delayMs <= BATCHING_MS_MAX) return systemClock.after(delayMs, callback)
    const dueMs = this.monotonic() + delayMs
    let cancel = () => {}
    const start = () => {
      if (dueMs > this.#limitMs) return void this.#parked.add(start)
      cancel = systemClock.after(dueMs - this.monotonic(), () => (this.monotonic() < dueMs ? start() : callback()))
    }
    start()
    return () => {
      this.#parked.delete(start)
      cancel()
    }
  }

  /** Pauses the clock during `work`, which calls `elapse` to let time pass. See also {@link SLACK_MS}. */
  async paused(work: (elapse: (ms: number) => Promise<void>) => Promise<void>): Promise<void> {
    this.#runFor(0)
    const stuck = setTimeout(() => this.#runFor(this.#limitMs - this.monotonic() + SLACK_MS), STUCK_AFTER_MS)
    try {
      await work(async (ms) => {
        this.#runFor(ms)
        await until(`${ms} ms have passed`, () => this.monotonic() === this.#limitMs)
      })
    } finally {
      clearTimeout(stuck)
      this.#runFor(Infinity)
    }
  }

  #runFor(ms: number): void {
    const nowMs = this.monotonic()
    this.#pausedMs = systemClock.monotonic() - nowMs
    this.#limitMs = nowMs + ms
    const parked = [...this.#parked]
    this.#parked.clear()
    for (const start of parked) start()
  }
}
