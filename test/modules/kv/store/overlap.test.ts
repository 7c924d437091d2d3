import { expect, test } from 'vitest'
import type { RangeDescriptor } from '../../../../src/kv/range/coprocessor.ts'
import { absorbedBy } from '../../../../src/kv/store/lifecycle/overlap.ts'

function range(id: string, start: string, end: string, version: number): RangeDescriptor {
  const bounds = { start: Buffer.from(start), end: Buffer.from(end) }
  return { id, service: 'inbox', ...bounds, epoch: { version, confVersion: 1 }, replicas: [] }
}

const replicaOf = (latest: RangeDescriptor, descriptor = latest) => ({ range: { latest, descriptor } })
const replicas = ['ab', 'bc', 'cd'].map((id) => replicaOf(range(id, id[0]!, id[1]!, 2)))
const deletedBy = (by: RangeDescriptor) => absorbedBy(replicas, by, []).map((each) => each.range.latest.id)

test('replicas that a later range covers are deleted together', () => {
  expect(deletedBy(range('later', 'a', 'd', 9))).toEqual(['ab', 'bc', 'cd'])
})

test('a replica that is kept for its left neighbour keeps its right neighbour too', () => {
  // `bc` may have a merge with `cd` in its log, and would halt without that replica.
  expect(deletedBy(range('later', 'b', 'd', 9))).toEqual([])
})

test('a replica is kept while the split that creates its left neighbour is being written', () => {
  const parent = replicaOf(range('parent', 'a', 'b', 3), range('parent', 'a', 'c', 2))
  expect(absorbedBy([parent, replicas[2]!], range('child', 'b', 'd', 4), [])).toEqual([])
})
