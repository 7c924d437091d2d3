import { expect, test } from 'vitest'
import { RetainExporter } from '../../../src/retain/export.ts'
import { LastValues } from '../../../src/retain/last-values.ts'
import { CLAIM_MS, LAST_VALUE_MS, type LastValueStep, stepLastValue } from '../../../src/retain/store/last-value.ts'
import { lastValueTenant, topicKey } from '../../../src/retain/store/schema.ts'
import { LocalRanges, TENANT } from './harness.ts'

const claim = (id: string, value: string): LastValueStep => ({ op: 'claim', id, value, traits: 0, everyMs: Infinity })
const settle = (id: string, value: string, rest = {}): LastValueStep => {
  return { op: 'settle', id, value, last: value, traits: 0, isPending: false, ...rest }
}
const [a, aDone, b, bDone] = [claim('a', 'ON'), settle('a', 'ON'), claim('b', 'OFF'), settle('b', 'OFF')]

test.each<[string, (LastValueStep | number)[], string]>([
  ['a settled claim', [a, aDone], 'ON'],
  ['a claim that is not settled', [a, aDone, b], ''],
  ['nested claims', [a, b, bDone, aDone], ''],
  ['overlapping claims', [a, b, aDone, bDone], ''],
  ['overlapping claims of one value', [a, claim('c', 'ON'), aDone], 'ON'],
  ['an output without a claim', [a, aDone, bDone], ''],
  ['an output without a claim, during a claim', [a, bDone, aDone], ''],
  ['a write that may still be applied', [a, settle('a', 'ON', { isPending: true }), b, bDone], ''],
  ['an abandoned claim', [a, CLAIM_MS, b, bDone], 'OFF'],
  ['a claim that is settled too late', [a, CLAIM_MS, b, bDone, aDone], ''],
])('the value after %s', (_, steps, value) => {
  let slot: Uint8Array | undefined
  let nowMs = 0
  for (const step of steps) {
    if (typeof step === 'number') nowMs += step
    else slot = stepLastValue(slot, step, nowMs, false).slot
  }
  expect(stepLastValue(slot, claim('z', 'other'), nowMs, false).result.value).toBe(value)
})

test('records have a quota across a split, are no retained messages, and expire', async () => {
  const ranges = new LocalRanges()
  const values = new LastValues(ranges, ranges.observer)
  const outcomeOf = async (name: string) => (await values.step(TENANT, name, a, 2)).outcome
  const count = () => values.count(new Set(['r1', 'r2']))
  expect([await outcomeOf('a'), await outcomeOf('y'), await outcomeOf('z')]).toEqual(['claimed', 'claimed', 'full'])
  expect((await new RetainExporter(ranges).page(null, null)).messages).toEqual([])
  ranges.split(topicKey(lastValueTenant(TENANT), 'm'))
  ranges.settle()
  expect([await outcomeOf('z'), count()]).toEqual(['full', 2])
  expect([ranges.client.stats(), ranges.client.tenants().size]).toEqual([{ topics: 0, bytes: 0 }, 0])
  ranges.nowMs += LAST_VALUE_MS + 3_600_000
  ranges.settle()
  expect(count()).toBe(0)
})
