import { expect, test } from 'vitest'
import { SortedMap } from '../../../../src/base/collections/sorted-map.ts'
import { compareUtf8 } from '../../../../src/base/collections/top-k.ts'

const keyOf = (i: number) => `${['a', 'ｚ', '𝒜'][i % 3]}${(i * 7_919) % 5_000}`

test('pages follow the UTF-8 order while keys come and go', () => {
  const map = new SortedMap<string, number>()
  const check = () => {
    const paged: string[] = []
    for (let page = map.keysAfter('', 97); page.length > 0; page = map.keysAfter(page.at(-1)!, 97)) paged.push(...page)
    expect(paged).toEqual([...map.keys()].sort(compareUtf8))
  }
  for (let i = 0; i < 6_000; i++) map.set(keyOf(i % 5_000), i)
  check()
  for (let i = 0; i < 6_000; i++) if (i % 3 === 0 || i % 5 === 0) map.delete(keyOf(i))
  check()
  for (const key of map.keys()) map.delete(key)
  check()
  map.set('b', 1).clear()
  expect(map.set('c', 1).keysAfter('a', 5)).toEqual(['c'])
})

test('a page and a change each take a binary search', () => {
  let comparisons = 0
  const map = new SortedMap<string, number>((a, b) => {
    comparisons++
    return compareUtf8(a, b)
  })
  for (let i = 0; i < 5_000; i++) map.set(keyOf(i), i)
  comparisons = 0
  expect(map.set('a3x', 0).keysAfter('a3', 50)).toHaveLength(50)
  expect(comparisons).toBeLessThan(30)
})
