import { expect, test } from 'vitest'
import { SlotList } from '../../../../src/base/collections/slot-list.ts'

test('a slot list can be modified during iteration', () => {
  const roster = new SlotList<{ name: string }>()
  const [, removeB] = ['a', 'b', 'c'].map((name) => roster.add({ name }))
  const seen: string[] = []
  for (const { name } of roster) {
    seen.push(name)
    removeB!()
    if (name === 'a') roster.add({ name: 'd' })
  }
  expect([seen, roster.size]).toEqual([['a', 'c', 'd'], 3])
})
