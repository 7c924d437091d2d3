import { expect, onTestFinished, test, vi } from 'vitest'
import { systemClock } from '../../src/base/time/clock.ts'
import { PausableClock } from './pausable-clock.ts'

test('a stuck pause lets a short timer fire, but no deadline that is 100 ms away', async () => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] })
  vi.spyOn(systemClock, 'monotonic').mockImplementation(() => performance.now())
  onTestFinished(() => void vi.useRealTimers().restoreAllMocks())
  const clock = new PausableClock()
  const fired: number[] = []
  await clock.paused(async () => {
    for (const ms of [50, 100]) clock.after(ms, () => fired.push(ms))
    vi.advanceTimersByTime(1_000)
    expect(fired).toEqual([])
    vi.advanceTimersByTime(600_000)
    expect(fired).toEqual([50])
  })
})
