import type { GroupPartitionsAssigner } from '@platformatic/kafka'
import * as fc from 'fast-check'
import { expect, test } from 'vitest'
import { assignRoundRobin } from '../../../../src/connectors/kafka/assigner.ts'

/** Returns the partitions of each member, as `topic:partition`. The first member leads the group. */
function assign(subscriptions: string[][], counts: Record<string, number>): string[][] {
  const members = new Map(
    subscriptions.map((topics, index) => [`m${index}`, { memberId: `m${index}`, version: 1, topics }]),
  )
  const topics = new Map(Object.entries(counts).map(([name, partitionsCount]) => [name, { partitionsCount }]))
  const metadata = { topics } as Parameters<GroupPartitionsAssigner>[3]
  return assignRoundRobin('m0', members, new Set(subscriptions[0]), metadata).map(({ assignments }) =>
    [...assignments.values()].flatMap(({ topic, partitions }) => partitions.map((index) => `${topic}:${index}`)),
  )
}

test('members with the same topics get equal shares', () => {
  const both = ['a', 'b']
  expect(assign([both, both], { a: 3, b: 1 })).toEqual([
    ['a:0', 'a:2'],
    ['a:1', 'b:0'],
  ])
})

test('each partition of a subscribed topic goes to exactly one member, which subscribes to it', async () => {
  const count = fc.integer({ min: 1, max: 5 })
  const groups = fc.array(fc.subarray(['a', 'b', 'c']), { minLength: 1, maxLength: 5 })
  await fc.assert(
    fc.property(groups, fc.record({ a: count, b: count, c: count }), (subscriptions, counts) => {
      const shares = assign(subscriptions, counts)
      const expected = Object.entries(counts)
        .filter(([topic]) => subscriptions.flat().includes(topic))
        .flatMap(([topic, length]) => Array.from({ length }, (_, index) => `${topic}:${index}`))
      expect(shares.flat().sort()).toEqual(expected)
      expect(
        shares.flatMap((share, index) => share.filter((each) => !subscriptions[index]!.includes(each[0]!))),
      ).toEqual([])
    }),
  )
})
