import { expect, test } from 'vitest'
import { UnknownStores } from '../../../../src/kv/controller/unknown-stores.ts'

test('tracks how long a store has been unknown to gossip, until it is known again or no longer referenced', () => {
  const forgotten = new UnknownStores()
  const check = (nowMs: number, known: string[], named = ['a', 'b', 'lost', 'b', 'lost']) =>
    Object.fromEntries(forgotten.update(named, new Set(known), nowMs))
  expect(check(1_000, ['a'])).toEqual({ b: 0, lost: 0 })
  expect(check(61_000, ['a', 'b'])).toEqual({ lost: 60_000 })
  expect(check(62_000, ['a'])).toEqual({ b: 0, lost: 61_000 })
  expect(check(63_000, ['a', 'b'], ['a', 'b'])).toEqual({})
  expect(check(64_000, ['a', 'b'])).toEqual({ lost: 0 })
})
