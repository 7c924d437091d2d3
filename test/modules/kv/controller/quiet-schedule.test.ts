import { expect, test } from 'vitest'
import { QuietSchedule } from '../../../../src/kv/controller/quiet-schedule.ts'

/** Returns the seconds at which the work runs, if the schedule is polled once per second. */
function runsOf(seconds: number, inputAt: (second: number) => unknown): number[] {
  const schedule = new QuietSchedule(30_000)
  return Array.from({ length: seconds }, (_, second) => second).filter((second) =>
    schedule.isDue([inputAt(second)], second * 1_000),
  )
}

test('the work runs at every poll while its inputs change', () => {
  expect(runsOf(100, (second) => second)).toHaveLength(100)
})

test('without a change, the intervals grow to the maximum, and no deadline is more than a tenth late', () => {
  const runs = runsOf(3_600, () => 'same')
  expect(runs.at(-1)! - runs.at(-2)!).toBe(30)
  for (const deadline of [5, 30, 600, 900]) {
    expect(runs.find((second) => second >= deadline)).toBeLessThanOrEqual(deadline * 1.1 + 1)
  }
})

test('a change ends the quiet period immediately', () => {
  expect(runsOf(1_003, (second) => second >= 1_000).slice(-3)).toEqual([1_000, 1_001, 1_002])
})
