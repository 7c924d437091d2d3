import { expect, test } from 'vitest'
import type { Second } from '../../../bench/harness/clients/probe.ts'
import { compare } from '../../../bench/isolation/noisy-tenant.ts'

/** Returns `count` seconds of 1,000 messages each. They take 200 µs, except for `slow` per second. */
function seconds(count: number, { slow = 0, stolen = false } = {}): Second[] {
  const micros = Array.from({ length: 1_000 }, (_, i) => (i < slow ? 2_000 : 200))
  return Array.from({ length: count }, () => ({ micros, stolen }))
}

test('one slow second in ten determines the p99', () => {
  const beside = [...seconds(9), ...seconds(1, { slow: 150 })]
  expect(compare({ alone: seconds(10), beside })).toMatchObject({ ratio: 10, verdict: 'missed' })
})

test('seconds with CPU steal time are excluded and reported', () => {
  const beside = [...seconds(9), ...seconds(1, { slow: 150, stolen: true })]
  expect(compare({ alone: seconds(10), beside })).toMatchObject({
    ratio: 1,
    ratioOfAll: 10,
    counted: 19,
    verdict: 'met',
  })
})

test('steal time in the baseline does not hide a regression', () => {
  const alone = [...seconds(9), ...seconds(1, { slow: 150, stolen: true })]
  expect(compare({ alone, beside: seconds(10, { slow: 15 }) })).toMatchObject({ ratioOfAll: 1, verdict: 'missed' })
})

test.each([3, 0])('there is no verdict with only %i undisturbed seconds out of ten', (whole) => {
  const few = [...seconds(whole), ...seconds(10 - whole, { stolen: true })]
  expect(compare({ alone: few, beside: seconds(10) }).verdict).toBe('host too noisy')
  expect(compare({ alone: seconds(10), beside: few }).verdict).toBe('host too noisy')
})
