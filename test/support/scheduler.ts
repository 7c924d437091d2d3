import { Scheduler } from '../../src/base/scheduling/scheduler.ts'
import { type Clock, systemClock } from '../../src/base/time/clock.ts'
import { ReadBudget } from '../../src/kv/flow/read-budget.ts'
import { ReadScheduler } from '../../src/kv/flow/read-scheduler.ts'

/** Returns a scheduler that runs on the real event loop. */
export function realScheduler(clock: Pick<Clock, 'monotonic'> = systemClock): Scheduler {
  return new Scheduler({
    clock: { monotonic: () => clock.monotonic(), after: systemClock.after },
    defer: (callback) => void setImmediate(callback),
  })
}

/** An event loop whose turns the test runs manually. */
export class Loop {
  #next: (() => void)[] = []
  readonly defer = (callback: () => void): void => void this.#next.push(callback)

  turn(): void {
    for (const callback of this.#next.splice(0)) callback()
  }

  get planned(): number {
    return this.#next.length
  }
}

/** Returns what the queue feeds and stream readers of a process share. By default, reads start on the real event loop. */
export function readParts(
  clock: Pick<Clock, 'monotonic' | 'after'> = systemClock,
  defer: (callback: () => void) => void = setImmediate,
  delay = { longestMs: () => 0 },
): { readScheduler: ReadScheduler; readBudget: ReadBudget } {
  return { readScheduler: new ReadScheduler({ clock, defer, delay }), readBudget: new ReadBudget() }
}
