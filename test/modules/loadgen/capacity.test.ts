/** Tests the search of `flockmq bench capacity` on models of a broker. */
import { expect, test } from 'vitest'
import { capacityHtml } from '../../../src/loadgen/capacity/html-report.ts'
import { stepCells } from '../../../src/loadgen/capacity/result.ts'
import {
  boundsOf,
  failedStep,
  limitOf,
  measuredStep,
  nextRate,
  type Step,
} from '../../../src/loadgen/capacity/search.ts'
import { noMessages } from '../../../src/loadgen/context.ts'
import { LatencyRecorder } from '../../../src/loadgen/latency.ts'
import type { Measured } from '../../../src/loadgen/spec.ts'
import { OrderedTracker, SharedTracker } from '../../../src/loadgen/tracker.ts'

const GOAL = { rate: 250, maxRate: 3000, targetMs: 100 }
const latencyOf = (p99: number) => ({ p50: 0, p99, p999: p99, max: p99 })
const SLOW = { latency: latencyOf(100_001) }

/** @param model returns how a step differs from one that just holds */
function search(model: (rate: number, step: number) => Partial<Measured>) {
  const steps: Step[] = []
  for (let rate = nextRate(steps, GOAL); rate !== null; rate = nextRate(steps, GOAL)) {
    expect(limitOf(steps, GOAL)).toBeNull()
    const cpu = { cpuMicrosPerMessage: null, brokerCpuPercent: null, generatorCpuPercent: 20 }
    const window = { seconds: 1, received: rate, receivedPerSecond: rate, latency: latencyOf(100_000) }
    steps.push(measuredStep(rate, { ...noMessages, ...cpu, ...window, extra: {}, ...model(rate, steps.length) }, GOAL))
  }
  return { steps, rates: steps.map(({ rate }) => rate), held: boundsOf(steps).held?.rate, limit: limitOf(steps, GOAL) }
}

test('the rate doubles and is then bisected, and only a slow step is repeated', () => {
  expect(search((rate) => (rate > 1300 ? SLOW : {})).rates).toEqual([
    250, 500, 1000, 2000, 2000, 1500, 1500, 1250, 1375, 1375,
  ])
  expect(search((rate) => (rate > 1300 ? { extra: { missing: 1 } } : {})).rates).toEqual([
    250, 500, 1000, 2000, 1500, 1250, 1375,
  ])
})

test.each<[Partial<Measured>, string]>([
  [SLOW, 'broker'],
  [{ received: 1300 }, 'broker'],
  [{ extra: { refused: 1 } }, 'broker'],
  [{ extra: { unacknowledged: 1 } }, 'broker'],
  [{ ...SLOW, extra: { sentLateP99Us: 50_000 } }, 'broker'],
  [{ ...SLOW, extra: { sentLateP99Us: 50_001 } }, 'generator'],
  [{ ...SLOW, generatorCpuPercent: 90 }, 'generator'],
])('with %j above some rate, the limit is the %s', (overload, limit) => {
  expect(search((rate) => (rate > 1300 ? overload : {}))).toMatchObject({ held: 1250, limit })
})

test('one slow step does not end the search', () => {
  expect(search((_, step) => (step === 0 ? SLOW : {}))).toMatchObject({ held: 3000, limit: 'max-rate' })
})

test('the upper bound is tested again, and the search goes on if it then holds', () => {
  const cold = search((_, step) => (step < 2 ? SLOW : {}))
  expect(cold.rates).toEqual([250, 250, 125, 188, 219, 235, 250, 500, 1000, 2000, 3000])
  expect(cold).toMatchObject({ held: 3000, limit: 'max-rate' })
  const warm = search((rate) => (rate >= 2000 ? SLOW : {}))
  expect(warm.rates.slice(3)).toEqual([2000, 2000, 1500, 1750, 1875, 2000])
  expect(warm).toMatchObject({ held: 1875, limit: 'broker' })
  // The second test of 125 holds, which leaves the first miss of 250 as the upper bound.
  expect(search((rate, step) => (step < 4 || rate > 1300 ? SLOW : {})).held).toBe(1250)
})

test('a missed step tells late messages from lost ones', () => {
  const resultOf = (measured: Partial<Measured>) => stepCells(search(() => measured).steps[0]!).at(-1)
  expect(resultOf({ ...SLOW, late: 7 })).toBe('missed: p99 was 100 ms (7 late, 0 lost)')
  expect(resultOf({ lost: 5, possiblyLate: 2, extra: { missing: 9 } })).toBe(
    'missed: 9 messages never arrived (3 lost, 2 lost or over 10 s late, 4 not accepted by the broker)',
  )
  const latency = new LatencyRecorder()
  for (const now of [1_000_000, 1_000_001, 1_000_001]) latency.record(0, now)
  expect(latency.countLate()).toBe(2)
  const [ordered, shared] = [new OrderedTracker(), new SharedTracker(2, 16)]
  for (const [member, sequence] of [1, 4].entries()) for (const each of [ordered, shared]) each.accept(sequence, member)
  expect([ordered.passed, shared.passed]).toEqual([5, 2])
})

test('a missed first rate is halved three times, unless nothing arrives', () => {
  expect(search((rate) => (rate > 90 ? SLOW : {})).held).toBe(87)
  expect(search(() => ({ extra: { missing: 1 } }))).toMatchObject({ rates: [250, 125, 63, 32], held: undefined })
  expect(search(() => ({ receivedPerSecond: 0, extra: { missing: 250 } })).rates).toEqual([250])
})

test('the report has a point for each measured percentile, and escapes errors', () => {
  const run = { scenario: 'capacity', startedAt: '', settings: {}, topicPrefix: '', clientIdPrefix: '' } as const
  const report = (steps: Step[], heldPerSecond: number | null) =>
    capacityHtml({
      ...run,
      urls: [],
      devices: 10,
      targetMs: 100,
      heldPerSecond,
      limit: 'broker',
      cleanedUp: true,
      steps,
    })
  const html = report(search((rate) => (rate > 1300 ? SLOW : {})).steps, 1250)
  expect([html.match(/s0 held/g)?.length, html.match(/s0 missed/g)?.length]).toEqual([4, 6])
  expect(html).toContain('1,250 messages/s, or 125 per device')
  expect(html + report([failedStep(1, '<script>')], null)).not.toMatch(/NaN|Infinity|undefined|<script/)
})
