import { expect, test } from 'vitest'
import { BrokerError } from '../../src/base/errors.ts'
import { StoreOutcomes } from '../../src/base/store-outcomes.ts'

test('a refused definition is due again only when its record changes, or another is deleted', async () => {
  const records = new Map([['other', {}]])
  const [outcomes, definition] = [new StoreOutcomes(() => records), {}]
  const fail = (code: 'NO_QUORUM' | 'QUOTA_EXCEEDED') =>
    outcomes.attempt('key', definition, () => Promise.reject(new BrokerError(code, 'why')))
  const state = () => [outcomes.isDue('key', definition), outcomes.refusalOf(definition)]
  await expect(fail('NO_QUORUM')).rejects.toThrow('why')
  expect(state()).toEqual([true, undefined])
  for (const change of [() => records.delete('other'), () => records.set('key', {})]) {
    expect(await fail('QUOTA_EXCEEDED')).toBe('why')
    expect(state()).toEqual([false, 'why'])
    change()
    expect(state()).toEqual([true, 'why'])
  }
  expect(await outcomes.attempt('key', definition, async () => {})).toBeNull()
  expect(state()).toEqual([false, undefined])
})
