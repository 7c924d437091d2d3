import { expect, test } from 'vitest'
import { AWAITED, extendRest, restMs } from '../../../../src/base/scheduling/rest.ts'
import { ScrubBudget } from '../../../../src/kv/store/scrub/budget.ts'

const HOUR_MS = 3_600_000

test.each([
  [0, 5],
  [2, 18],
  [10, 90],
  [HOUR_MS, 100],
])('at a share of a tenth, a step of %d ms is followed by a rest of %d ms', (stepMs, expected) => {
  expect(restMs({ share: 0.1, msMin: 5, msMax: 100 }, stepMs)).toBe(expected)
})

test.each([
  [10, 310],
  [HOUR_MS, 775],
])('16 simultaneous steps of %d ms share a rest of %d ms', (stepMs, expected) => {
  let untilMs = 0
  for (let job = 0; job < 16; job++) untilMs = extendRest(untilMs, stepMs, AWAITED, stepMs)
  expect(untilMs - stepMs).toBe(expected)
})

test.each([
  ['takes 3.5 % of the time', 35, 0, 965],
  ['reads 1.5 MiB per second', 10, 1.5 * 2 ** 20, 990],
  ['continues 5 s after a stall', HOUR_MS, 0, 5_000],
])('the scrub %s', (_name, stepMs, bytes, expected) => {
  const budget = new ScrubBudget({ monotonic: () => stepMs })
  budget.spend(0, bytes)
  budget.rest()
  expect([budget.allowsWithin(expected), budget.allowsWithin(expected + 1)]).toEqual([false, true])
})
