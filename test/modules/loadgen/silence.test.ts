import { expect, onTestFinished, test, vi } from 'vitest'
import { untilDone } from '../../../src/loadgen/context.ts'

test.each([
  [9_000, true],
  [11_000, false],
])('after a silence of %i ms, a run still waits for the remaining messages: %s', async (silenceMs, waits) => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'performance'] })
  onTestFinished(() => void vi.useRealTimers())
  let received = 0
  setTimeout(() => received++, silenceMs)
  const isComplete = untilDone(
    () => received === 1,
    () => received,
  )
  await vi.advanceTimersByTimeAsync(12_000)
  expect(await isComplete).toBe(waits)
})
