import { expect, test } from 'vitest'
import { atMonotonic } from '../../../../src/base/time/aligned-timer.ts'
import type { Clock } from '../../../../src/base/time/clock.ts'

/** Creates a clock whose timers the test fires by hand, at any time. */
function manualClock(startMs: number) {
  let nowMs = startMs
  const timers = new Set<{ delayMs: number; callback: () => void }>()
  const clock: Clock = {
    now: () => nowMs,
    monotonic: () => nowMs,
    after: (delayMs, callback) => {
      const timer = { delayMs, callback }
      timers.add(timer)
      return () => void timers.delete(timer)
    },
  }
  const fireAt = (atMs: number) => {
    nowMs = atMs
    const due = [...timers]
    timers.clear()
    for (const { callback } of due) callback()
  }
  return { clock, fireAt, delays: () => [...timers].map(({ delayMs }) => delayMs) }
}

test('calls for the same time share one timer, which waits again if it fires early', () => {
  const { clock, fireAt, delays } = manualClock(430.5)
  const calls: string[] = []
  atMonotonic(clock, 500, () => calls.push('first'))
  atMonotonic(clock, 500, () => calls.push('second'))
  expect(delays()).toEqual([70])
  fireAt(499.7)
  expect([calls, delays()]).toEqual([[], [1]])
  fireAt(500)
  expect([calls, delays()]).toEqual([['first', 'second'], []])
  atMonotonic(clock, 600, () => {})
  expect(delays()).toEqual([100])
})

test('a cancelled callback is not called, and the timer ends with the last one', () => {
  const { clock, fireAt, delays } = manualClock(0)
  const calls: string[] = []
  atMonotonic(clock, 10, () => cancelSecond())
  const cancelSecond = atMonotonic(clock, 10, () => calls.push('second'))
  atMonotonic(clock, 10, () => calls.push('third'))
  fireAt(10)
  expect(calls).toEqual(['third'])
  const cancels = [atMonotonic(clock, 20, () => {}), atMonotonic(clock, 20, () => {})]
  cancels[0]!()
  expect(delays()).toEqual([10])
  cancels[1]!()
  expect(delays()).toEqual([])
})
