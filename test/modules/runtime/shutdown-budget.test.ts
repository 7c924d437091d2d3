import { expect, test } from 'vitest'
import { shutdownBudget } from '../../../src/runtime/shutdown-budget.ts'

const WAITS = ['leaders', 'clients', 'records', 'dataPlane', 'links', 'plugins'] as const

test.each([
  { seconds: 10, isWorker: false, inVain: true, waits: [3_000, 3_000, 500, 1_000, 250, 1_750] },
  { seconds: 10, isWorker: false, inVain: false, waits: [3_000, 6_000, 2_000, 3_000, 1_000, 5_000] },
  { seconds: 30, isWorker: false, inVain: true, waits: [3_000, 23_000, 500, 1_000, 250, 1_750] },
  { seconds: 1, isWorker: false, inVain: true, waits: [300, 300, 50, 100, 25, 175] },
  { seconds: 10, isWorker: true, inVain: true, waits: [1_800, 1_800, 300, 600, 150, 1_050] },
])('the waits within $seconds s (worker: $isWorker, each in vain: $inVain)', ({ seconds, isWorker, inVain, waits }) => {
  let nowMs = 0
  const budget = shutdownBudget({ monotonic: () => nowMs }, seconds, isWorker)
  // The time before the shutdown does not count.
  nowMs = 60_000
  const given = WAITS.map((wait) => {
    const ms = budget.msFor(wait)
    if (inVain) nowMs += ms
    return Math.round(ms)
  })
  expect(given).toEqual(waits)
})
