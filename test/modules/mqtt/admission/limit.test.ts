import { expect, test } from 'vitest'
import {
  AdaptiveLimit,
  LIMIT_INITIAL,
  LIMIT_MAX,
  type Observation,
  targetMsOf,
} from '../../../../src/mqtt/admission/limit.ts'

/** Steps a limit every 50 ms. */
function stepper() {
  const limit = new AdaptiveLimit()
  let nowMs = 0
  return (ms: number, observe: (limit: number) => Partial<Observation>) => {
    for (const untilMs = nowMs + ms; nowMs < untilMs; nowMs += 50) {
      limit.step({ delayMs: 0, isSaturated: true, finished: 0, stalled: 0, ...observe(limit.value) }, nowMs)
    }
    return limit.value
  }
}

test('without delay, a limit that is reached grows to its maximum within a second', () => {
  expect(stepper()(1_000, (limit) => ({ finished: limit }))).toBe(LIMIT_MAX)
})

test('it does not grow while nothing finishes, and falls when arrivals stall', () => {
  const run = stepper()
  expect(run(3_000, () => ({}))).toBe(LIMIT_INITIAL)
  expect(run(100, () => ({ finished: 10 }))).toBeGreaterThan(2 * LIMIT_INITIAL)
  expect(run(3_000, () => ({ stalled: 1 }))).toBe(LIMIT_INITIAL)
})

test('arrivals that stall do not lower it while others finish', () => {
  expect(stepper()(3_000, () => ({ stalled: 1, finished: 1 }))).toBeGreaterThan(LIMIT_INITIAL)
})

test('an unused limit returns to its initial value, and no delay lowers it further', () => {
  const run = stepper()
  run(1_000, (limit) => ({ finished: limit }))
  expect(run(3_000, () => ({ isSaturated: false, finished: 1 }))).toBe(LIMIT_INITIAL)
  expect(run(5_000, () => ({ delayMs: 5_000 }))).toBe(LIMIT_INITIAL)
})

test('a single pause changes nothing', () => {
  const run = stepper()
  const grown = run(50, () => ({ finished: 10 }))
  expect(run(50, () => ({ delayMs: 1_000 }))).toBe(grown)
})

test.each([50, 500, 5_000])(
  'at a server that finishes %i arrivals a second, the delay settles at the target',
  (rate) => {
    const run = stepper()
    const queue = (limit: number) => ({ delayMs: (limit / rate) * 1_000, finished: Math.min(limit, rate / 20) })
    run(10_000, queue)
    for (let i = 0; i < 100; i++) {
      const limit = run(50, queue)
      expect(queue(limit).delayMs / targetMsOf(limit)).toBeGreaterThan(0.5)
      expect(queue(limit).delayMs / targetMsOf(limit)).toBeLessThan(1.5)
    }
  },
)

test('it grows faster until its first reduction', () => {
  const run = stepper()
  const growth = () => -run(0, () => ({})) + run(50, () => ({ finished: 10 }))
  expect(growth()).toBe(20)
  run(50, () => ({ stalled: 1 }))
  expect(growth()).toBe(5)
})

test('it grows fast again once the queues have drained, and not before', () => {
  const run = stepper()
  const growth = (delayMs: number) => -run(0, () => ({})) + run(50, () => ({ finished: 10, delayMs }))
  run(1_000, () => ({ delayMs: 800 }))
  run(2_000, () => ({ delayMs: 200 }))
  expect(growth(200)).toBeLessThanOrEqual(3)
  run(2_000, () => ({}))
  expect(growth(0)).toBeGreaterThanOrEqual(19)
})

test('it grows faster in a larger cluster, whose round trips take longer', () => {
  expect(stepper()(50, () => ({ finished: 10, stretch: 1.5 }))).toBe(LIMIT_INITIAL + 30)
})
