import { expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import type { MessageTap } from '../../../../src/mqtt/routing/dispatcher.ts'
import { Publication } from '../../../../src/mqtt/routing/publication.ts'
import { LEVELS_MAX } from '../../../../src/mqtt/sampling/live-tree.ts'
import { MessageSampler } from '../../../../src/mqtt/sampling/sampler.ts'
import { ManualClock } from '../../plugin/helpers.ts'
import { message, TENANT } from '../../retain/harness.ts'

const OTHER = 'other' as TenantId

function setup() {
  const clock = new ManualClock()
  const router = { tap: null as MessageTap | null }
  const loaded = { count: 0 }
  const publish = (topic: string, payload = 'x', tenant = TENANT) =>
    router.tap?.observe(tenant, topic, {
      loadPublication: () => {
        loaded.count++
        const publication = new Publication()
        publication.fromMessage(message(topic, payload))
        return publication
      },
    })
  return { clock, router, loaded, publish, sampler: new MessageSampler(router, clock, seededRandom(1)) }
}

const textOf = (payload: Uint8Array) => Buffer.from(payload).toString()

test('the router has a tap only while a reader polls', () => {
  const { clock, router, sampler } = setup()
  expect(router.tap).toBeNull()
  sampler.sample(TENANT, 'id', '#')
  clock.advance(4_000)
  sampler.sample(TENANT, 'id', '#')
  clock.advance(4_000)
  expect(router.tap).toBe(sampler)
  clock.advance(1_000)
  expect([router.tap, clock.pending]).toEqual([null, 0])
})

test('a sample counts every matching message of its tenant, and copies few of them', () => {
  const { sampler, publish, loaded } = setup()
  const sample = sampler.sample(TENANT, 'id', 'a/+')
  publish('a/1', 'foreign', OTHER)
  publish('b')
  for (let i = 0; i < 25_000; i++) publish('a/1', String(i))
  const { excerpts, matched } = sample.take()
  const numbers = excerpts.map(({ message }) => Number(textOf(message.payload)))
  expect([matched, numbers.length]).toEqual([25_000, 50])
  expect(numbers).toEqual(numbers.toSorted((a, b) => a - b))
  expect(numbers[25]).toBeGreaterThan(5_000)
  expect(loaded.count).toBeLessThan(500)
  expect(sample.take()).toEqual({ excerpts: [], matched: 0 })
})

test('a tenant at the limit of samples is refused, and another tenant is not', () => {
  const { sampler } = setup()
  for (let i = 0; i < 32; i++) sampler.sample(TENANT, String(i), '#')
  expect(() => sampler.sample(TENANT, 'more', '#')).toThrow('limit of 32 concurrent sampling streams')
  expect(sampler.sample(OTHER, 'first', '#').take().matched).toBe(0)
})

test("tenants' tokens leave eight samples for operators, and an expired sample frees its place", () => {
  const { clock, sampler } = setup()
  for (let i = 0; i < 24; i++) sampler.sample(TENANT, String(i), '#', true)
  expect(() => sampler.sample(TENANT, 'more', '#', true)).toThrow('reserved')
  expect(sampler.sample(TENANT, 'operator', '#').take().matched).toBe(0)
  for (let second = 0; second < 6; second++) clock.advance(1_000)
  expect(sampler.sample(TENANT, 'more', '#', true).take().matched).toBe(0)
})

test('the tree sums subtrees, truncates payloads between characters, and forgets idle topics', () => {
  const { clock, sampler, publish } = setup()
  const tree = sampler.tree(TENANT)
  for (const topic of ['a/1', 'a/1', 'a/2']) publish(topic)
  publish('b', '€'.repeat(100))
  publish('c', 'foreign', OTHER)
  clock.advance(1_000)
  const [a, b, ...rest] = tree.list([], '', '', 10).levels
  expect(a).toMatchObject({ name: 'a', hasChildren: true, topics: 2, messages: 3, latest: null })
  expect(a!.messagesPerSecond).toBeCloseTo(3)
  expect([textOf(b!.latest!.message.payload), b!.latest!.payloadBytes, rest]).toEqual(['€'.repeat(85), 300, []])
  expect(tree.list(['a'], '', '', 1)).toMatchObject({ levels: [{ name: '1' }], next: '2' })
  tree.tick(clock.nowMs + 601_000)
  expect(tree.list([], '', '', 10).levels).toEqual([])
})

test('a full tree leaves topics out, and still estimates the traffic above them', () => {
  const { clock, sampler, publish } = setup()
  const tree = sampler.tree(TENANT)
  for (let i = 0; i < 2 * LEVELS_MAX; i++) publish(`a/${i}`)
  clock.advance(1_000)
  const [a] = tree.list([], '', '', 1).levels
  expect([tree.complete, a!.topics]).toEqual([false, LEVELS_MAX - 1])
  expect(a!.messages / (2 * LEVELS_MAX)).toBeCloseTo(1, 1)
})

test('with more busy topics than copies, every payload is refreshed in turn', () => {
  const { clock, sampler, publish } = setup()
  const tree = sampler.tree(TENANT)
  for (let second = 0; second < 12; second++) {
    for (let i = 0; i < 1_200; i++) publish(String(i), String(second))
    clock.advance(1_000)
  }
  const seconds = tree.list([], '', '', 1_200).levels.map(({ latest }) => Number(textOf(latest!.message.payload)))
  expect(Math.min(...seconds)).toBeGreaterThanOrEqual(8)
})
