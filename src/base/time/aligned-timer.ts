/**
 * Timers for periodic work. They fire at multiples of their period on the monotonic clock, so that work with related
 * periods runs in one event loop turn and its messages share network frames. On an idle node, waking the process costs
 * more than the work that it wakes for.
 *
 * The timers of different nodes coincide too, as far as their wall clocks agree (see `systemClock`). Nothing depends on it.
 */
import type { Clock } from './clock.ts'

type TimerClock = Pick<Clock, 'after' | 'monotonic'>

interface SharedTimer {
  readonly waiters: Set<{ callback: () => void }>
  cancel: () => void
}

/** The pending timers of each clock, by their monotonic deadline. */
const timersByClock = new WeakMap<TimerClock, Map<number, SharedTimer>>()

/**
 * Calls `callback` once, when the monotonic clock has reached `atMs`. Calls for the same time share one timer, and run
 * in the order in which they were requested. Returns a function that cancels the call.
 */
export function atMonotonic(clock: TimerClock, atMs: number, callback: () => void): () => void {
  const timers = timersByClock.get(clock) ?? new Map<number, SharedTimer>()
  timersByClock.set(clock, timers)
  const timer = timers.get(atMs) ?? startTimer(clock, timers, atMs)
  const waiter = { callback }
  timer.waiters.add(waiter)
  return () => {
    if (!timer.waiters.delete(waiter) || timer.waiters.size > 0 || timers.get(atMs) !== timer) return
    timers.delete(atMs)
    timer.cancel()
  }
}

function startTimer(clock: TimerClock, timers: Map<number, SharedTimer>, atMs: number): SharedTimer {
  const wait = () => clock.after(Math.max(0, Math.ceil(atMs - clock.monotonic())), fire)
  const fire = (): void => {
    // Node.js rounds its own clock down to whole milliseconds, so a timer can fire slightly early.
    if (clock.monotonic() < atMs) timer.cancel = wait()
    else {
      timers.delete(atMs)
      for (const { callback } of timer.waiters) callback()
    }
  }
  const timer: SharedTimer = { waiters: new Set(), cancel: wait() }
  timers.set(atMs, timer)
  return timer
}
