import { expect, test } from 'vitest'
import { merge } from '../../../src/console/merge.ts'
import { withLabel } from '../../../src/console/wording.ts'

test('a merge keeps the changes of both sides, and marks where the own value wins', () => {
  type Draft = { disabled: boolean; roles: string[]; id: string; limits: Record<string, number> }
  const base: Draft = { disabled: false, roles: ['a'], id: '', limits: { x: 1, y: 1, gone: 1 } }
  const mine: Draft = { ...base, roles: ['b'], id: 'same', limits: { gone: 1, x: 2 } }
  const theirs: Draft = { disabled: true, roles: ['c'], id: 'same', limits: { x: 1, y: 1, z: 3 } }
  const { merged, changes } = merge(base, mine, theirs)
  expect(merged).toStrictEqual({ disabled: true, roles: ['b'], id: 'same', limits: { x: 2, z: 3 } })
  expect(changes.map(({ path, isDisputed }) => `${path}${isDisputed ? '!' : ''}`)).toEqual([
    'disabled',
    'roles!',
    'id',
    'limits.gone',
    'limits.z',
  ])
})

test.each([
  ['"perSecond" must be an integer', 'Rate must be an integer'],
  ['"name" in the body must be text', 'Rate must be text'],
  ['Invalid stream definition: retentionMs: must be at least 1000', 'Rate must be at least 1000'],
  ['out.0.filter: is not a valid topic filter', 'Rate is not a valid topic filter'],
  ['"a/#/b" is not a valid topic filter', '"a/#/b" is not a valid topic filter'],
  ['"dev1" is listed twice', '"dev1" is listed twice'],
])('an error has the label of its field: %s', (line, shown) => {
  expect(withLabel(line, 'Rate')).toBe(shown)
})
