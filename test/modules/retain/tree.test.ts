import * as fc from 'fast-check'
import { expect, test, vi } from 'vitest'
import { compareUtf8 } from '../../../src/base/collections/top-k.ts'
import { LevelMatcher } from '../../../src/retain/store/levels.ts'
import { topicKey } from '../../../src/retain/store/schema.ts'
import { RetainedTree } from '../../../src/retain/tree.ts'
import { LocalRanges, message, NO_LIMITS, TENANT } from './harness.ts'

const name = fc.constantFrom('', 'a', 'ab', 'a\x01', 'a b', 'b', '$x', '\uffff', '😀')
const topic = fc
  .array(name, { minLength: 1, maxLength: 4 })
  .map((names) => names.join('/'))
  .filter((text) => text !== '')

async function rangesWith(topics: readonly string[], cleared: readonly string[] = []): Promise<LocalRanges> {
  const ranges = new LocalRanges()
  for (const each of [...topics, ...cleared]) await ranges.client.set(TENANT, message(each, 'x'), NO_LIMITS)
  for (const each of cleared) await ranges.client.set(TENANT, message(each, ''), NO_LIMITS)
  return ranges
}

async function listAll(tree: RetainedTree, parents: string[], stem: string, limit: number) {
  const all = []
  for (let from: string | null = ''; from !== null;) {
    const page = await tree.list(TENANT, parents, stem, from, limit)
    expect(page.levels.length).toBeLessThanOrEqual(limit)
    all.push(...page.levels.map((level) => [level.name, level.message !== null, level.hasChildren]))
    from = page.next
  }
  return all
}

function expected(topics: readonly string[], parents: string[], stem: string) {
  const prefix = [...parents, ''].join('/')
  const rests = topics.filter((each) => each.startsWith(prefix + stem)).map((each) => each.slice(prefix.length))
  const names = [...new Set(rests.map((rest) => rest.split('/')[0]!))].sort(compareUtf8)
  return names.map((each) => [each, rests.includes(each), rests.some((rest) => rest.startsWith(`${each}/`))])
}

test('pages of a level agree with the stored topics, across splits and tombstones', async () => {
  const topics = fc.array(topic, { maxLength: 30, size: 'max' })
  const few = fc.array(topic, { maxLength: 3 })
  const query = fc.tuple(fc.array(name, { maxLength: 2 }), fc.constantFrom('', '', 'a'), fc.integer({ min: 1, max: 4 }))
  await fc.assert(
    fc.property(topics, few, few, query, async (stored, cleared, splits, [parents, stem, limit]) => {
      const ranges = await rangesWith(stored, cleared)
      for (const near of splits) ranges.split(topicKey(TENANT, near))
      const live = stored.filter((each) => !cleared.includes(each))
      expect(await listAll(new RetainedTree(ranges), parents, stem, limit)).toEqual(expected(live, parents, stem))
    }),
    { numRuns: 150 },
  )
})

test('a level visits one key of each subtree, whatever its size', async () => {
  const ranges = await rangesWith(Array.from({ length: 1_500 }, (_, i) => `site/${i % 5}/${i}`))
  const visit = vi.spyOn(LevelMatcher.prototype, 'visit')
  const levels = await listAll(new RetainedTree(ranges), ['site'], '', 100)
  const visits = visit.mock.calls.length
  visit.mockRestore()
  expect([levels.length, visits]).toEqual([5, 5])
})

test('paging advances through a level whose scan never finds a message', async () => {
  const query = async () => ({ type: 'page' as const, messages: [], next: topicKey(TENANT, 'b/cleared') })
  const tree = new RetainedTree({ query })
  expect(await tree.list(TENANT, [], '', '', 10)).toEqual({ levels: [], next: 'b' })
  expect(await tree.list(TENANT, [], '', 'b', 10)).toMatchObject({ levels: [{ name: 'b' }], next: 'b\x01' })
})

test('searches and counts over several queries', async () => {
  const topics = [
    'site',
    'site2/Door',
    '$x/door',
    ...Array.from({ length: 1_200 }, (_, i) => `site/${i}/heat`),
    'z/doors',
  ]
  const ranges = await rangesWith(topics, ['site/cleared/door'])
  const tree = new RetainedTree(ranges)
  const search = async (text: string, limit: number) => {
    const { messages, complete } = await tree.search(TENANT, text, limit, async () => {})
    return [complete, ...messages.map((each) => each.topic)]
  }
  expect(await search('dOOr', 100)).toEqual([true, '$x/door', 'site2/Door', 'z/doors'])
  expect(await search('heat', 2)).toEqual([false, 'site/0/heat', 'site/1/heat'])
  expect(await tree.count(TENANT, ['site', '$x', 'none'], async () => {})).toEqual(
    [1_201, 1, 0].map((count) => ({ topics: count, complete: true })),
  )
})

test('a search or count that reaches its limit of queries is incomplete', async () => {
  const query = async (next: Uint8Array) => ({ type: 'page' as const, messages: [], next, counted: 1 })
  const tree = new RetainedTree({ query })
  expect(await tree.search(TENANT, 'a', 10, async () => {})).toEqual({ messages: [], complete: false })
  expect(await tree.count(TENANT, ['a', 'b'], async () => {})).toEqual(Array(2).fill({ topics: 51, complete: false }))
})
