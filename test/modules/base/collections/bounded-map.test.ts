import { describe, expect, test } from 'vitest'
import { evictOldest, setBounded } from '../../../../src/base/collections/bounded-map.ts'

describe('setBounded', () => {
  test('evicts the key that was set least recently', () => {
    const map = new Map<string, number>()
    for (const [value, key] of ['a', 'b', 'a', 'c'].entries()) setBounded(map, key, value, 2)
    expect([...map]).toEqual([
      ['a', 2],
      ['c', 3],
    ])
  })

  test('evicts nothing when it replaces a value in a full map', () => {
    const map = new Map(Object.entries({ a: 1, b: 2 }))
    setBounded(map, 'b', 3, 2)
    expect(Object.fromEntries(map)).toEqual({ a: 1, b: 3 })
  })
})

describe('evictOldest', () => {
  test('deletes one key per call, in the order of insertion, until the bound holds', () => {
    const set = new Set(['a', 'b', 'c', 'a'])
    expect([1, 1, 1].map((sizeMax) => evictOldest(set, sizeMax))).toEqual(['a', 'b', undefined])
    expect([...set]).toEqual(['c'])
  })

  test('does not count a replaced value as new', () => {
    const map = new Map(Object.entries({ a: 1, b: 2 })).set('a', 3)
    expect(evictOldest(map, 1)).toBe('a')
    expect([...map.keys()]).toEqual(['b'])
  })

  test('accepts an empty collection', () => {
    expect(evictOldest(new Set(), 0)).toBeUndefined()
  })
})
