import { expect, test } from 'vitest'
import { compare } from '../../bench/isolation.ts'
import type { Second } from '../../bench/probe.ts'

/** `count` seconds of 1,000 messages that take 200 µs, but for `slow` of each. */
function seconds(count: number, { slow = 0, stolen = false } = {}): Second[] {
  const micros = Array.from({ length: 1_000 }, (_, i) => (i < slow ? 2_000 : 200))
  return Array.from({ length: count }, () => ({ micros, stolen }))
}

test('one bad second in ten decides the p99, although most are as good as alone', () => {
  const beside = [...seconds(9), ...seconds(1, { slow: 150 })]
  expect(compare({ alone: seconds(10), beside })).toMatchObject({ ratio: 10, verdict: 'missed' })
})

test('seconds of which the host took something do not count, and are told', () => {
  const beside = [...seconds(9), ...seconds(1, { slow: 150, stolen: true })]
  expect(compare({ alone: seconds(10), beside })).toMatchObject({
    ratio: 1,
    ratioOfAll: 10,
    counted: 19,
    verdict: 'met',
  })
})

test('a host that was bad while the tenant was alone hides nothing', () => {
  const alone = [...seconds(9), ...seconds(1, { slow: 150, stolen: true })]
  expect(compare({ alone, beside: seconds(10, { slow: 15 }) })).toMatchObject({ ratioOfAll: 1, verdict: 'missed' })
})

test.each([3, 0])('with %i whole seconds of ten there is no verdict', (whole) => {
  const few = [...seconds(whole), ...seconds(10 - whole, { stolen: true })]
  expect(compare({ alone: few, beside: seconds(10) }).verdict).toBe('host too noisy')
  expect(compare({ alone: seconds(10), beside: few }).verdict).toBe('host too noisy')
})
