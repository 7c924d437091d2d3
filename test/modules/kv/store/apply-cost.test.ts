import { expect, test } from 'vitest'
import { ApplyCost } from '../../../../src/kv/store/replica/apply-cost.ts'

/** Returns the batch size for 50 ms after entries with the given numbers of commands and durations. */
function countAfter(...entries: [commands: number, ms: number][]) {
  let nowMs = 0
  const cost = new ApplyCost({ monotonic: () => nowMs })
  for (const [commands, ms] of entries) {
    cost.begin()
    nowMs += ms
    cost.end({ runs: [{ responses: Array(commands).fill('done') }] } as never)
  }
  return cost.countWithin(50, 256)
}

test('a batch of timed commands is as large as can be applied within the budget', () => {
  expect(countAfter()).toBe(256)
  expect(countAfter([100, 4])).toBe(256)
  expect(countAfter([100, 100])).toBe(50)
  expect(countAfter([1, 1_000])).toBe(16)
})

test('an entry without commands does not count, and a single pause is forgotten', () => {
  expect(countAfter([0, 1_000])).toBe(256)
  expect(countAfter([1, 200], ...Array(20).fill([16, 1]))).toBe(256)
})
