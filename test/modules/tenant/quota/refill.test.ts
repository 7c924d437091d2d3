import { expect, test } from 'vitest'
import { atMonotonic } from '../../../../src/base/time/aligned-timer.ts'
import { nextMultiple } from '../../../../src/base/time/next-multiple.ts'
import type { EventBus } from '../../../../src/events/event-bus.ts'
import { TICK_MS } from '../../../../src/tenant/quota/allocator.ts'
import { Quotas } from '../../../../src/tenant/quota/quotas.ts'
import { defaultSettings } from '../../../../src/tenant/settings.ts'
import type { SettingsSource } from '../../../../src/tenant/settings-source.ts'
import { ManualClock, tenant } from '../../plugin/helpers.ts'

/** Counts the timers that have fired, so that a test can tell which callbacks shared one. */
class CountingClock extends ManualClock {
  fired = 0

  override after(delayMs: number, callback: () => void) {
    return super.after(delayMs, () => {
      this.fired++
      callback()
    })
  }
}

test("waiting clients resume one at a time, and not on the timer of the node's periodic work", () => {
  const clock = new CountingClock()
  const limits = { ...defaultSettings(), connectsPerSecondMax: 100 }
  const settings = { of: () => limits, onChange() {} } as unknown as SettingsSource
  const quotas = new Quotas({ clock, settings, events: { report() {} } as unknown as EventBus })
  const periodic = new Set<number>()
  const work = () => {
    periodic.add(clock.fired)
    atMonotonic(clock, nextMultiple(clock.monotonic(), TICK_MS), work)
  }
  work()
  quotas.start()
  let resumed: number[] = []
  const connects = quotas.of(tenant('noisy')).rates.connectsPerSecond
  for (let i = 0; i < 500; i++) connects.acquire(1, clock.nowMs + 8_000, () => resumed.push(clock.fired))
  clock.advance(1_000)
  resumed = []
  clock.advance(1_000)
  quotas.stop()
  expect(resumed).toHaveLength(100)
  expect(new Set(resumed).size).toBe(100)
  expect(resumed.filter((timer) => periodic.has(timer))).toEqual([])
})
