import { expect, test } from 'vitest'
import { PAUSED_MS, pacedScans, SCAN_SLICE } from '../../src/inbox/scan-pacing.ts'

/** Schedules one step, on an event loop whose turn takes `turnMs`. Returns when the step ran, and its size in slices. */
function stepOf(turnMs: number, isLoadingRoutes: boolean) {
  let nowMs = 0
  let slices = 0
  const after = (ms: number, callback: () => void) => {
    nowMs += ms
    callback()
    return () => {}
  }
  const defer = (callback: () => void) => void after(turnMs, callback)
  const schedule = pacedScans({ after, monotonic: () => nowMs }, defer, () => isLoadingRoutes)
  schedule((sessions = SCAN_SLICE) => (slices = sessions / SCAN_SLICE))
  return { nowMs, slices }
}

test.each([
  [0, 1],
  [20, 5],
  [1_000, 10],
])('after a turn of %d ms, a scan reads %d slices', (turnMs, slices) => {
  expect(stepOf(turnMs, false)).toEqual({ nowMs: turnMs, slices })
})

test('while routes are loading, a scan reads one slice after a pause', () => {
  expect(stepOf(20, true)).toEqual({ nowMs: PAUSED_MS, slices: 1 })
})
