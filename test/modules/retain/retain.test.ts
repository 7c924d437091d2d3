import * as fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { systemClock } from '../../../src/base/time/clock.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { type Message, NO_EXPIRY } from '../../../src/domain/message.ts'
import { topicMatches } from '../../../src/domain/topic.ts'
import { compareBytes } from '../../../src/kv/engine/bytes.ts'
import { RetainObserver } from '../../../src/retain/observer.ts'
import {
  afterUsageIndex,
  alignSplitKey,
  headKey,
  slotBytes,
  TOMBSTONE_MS,
  tenantOf,
  tenantStart,
  timeKey,
  topicKey,
  usageIndexStart,
} from '../../../src/retain/store/schema.ts'
import { readUsage } from '../../../src/retain/store/usage-index.ts'
import { RetainStoreClient } from '../../../src/retain/store-client.ts'
import { ClusterOfOne } from '../../support/cluster-of-one.ts'
import { filterArbitrary, topicArbitrary } from './arbitraries.ts'
import { LocalRanges, matchAll, message, NO_LIMITS, nodesOn, START_MS, TENANT } from './harness.ts'

const key = (topic: string) => topicKey(TENANT, topic)
/** A timestamp earlier than the ranges' current time. */
const stamp = (ms: number) => (START_MS - 60_000 + ms) * 1024

/**
 * Checks the usage counters against the stored messages. Returns the number of topics in ranges too narrow for a usage
 * index.
 */
function expectExactUsage(ranges: LocalRanges): number {
  let uncounted = 0
  const counted = { topics: 0, bytes: 0 }
  const actual = { topics: 0, bytes: 0 }
  for (const { reader, descriptor } of ranges.ranges) {
    const usage = readUsage(reader, descriptor, tenantStart(TENANT))
    counted.topics += usage.topics
    counted.bytes += usage.bytes
  }
  const byTenant = new Map<TenantId, { topics: number; bytes: number }>()
  for (const each of ranges.keys()) {
    if (afterUsageIndex(each) !== null) continue
    const value = ranges.engine.get('retain', each)!
    if (value[0] !== 1) continue
    if (usageIndexStart(ranges.locate(each)) === null) {
      uncounted++
      continue
    }
    actual.topics++
    actual.bytes += slotBytes(each, value)
    const tenant = tenantOf(each)
    const { topics, bytes } = byTenant.get(tenant) ?? { topics: 0, bytes: 0 }
    byTenant.set(tenant, { topics: topics + 1, bytes: bytes + slotBytes(each, value) })
  }
  expect(counted).toEqual(actual)
  expect(ranges.observer.stats()).toEqual(actual)
  const started = new RetainObserver()
  for (const { descriptor, reader } of ranges.ranges) started.opened(descriptor, reader)
  for (const observer of [ranges.observer, started]) expect(observer.tenants()).toEqual(byTenant)
  return uncounted
}

describe('one topic', () => {
  test('a message is returned unchanged, with all its properties', async () => {
    const { client } = new LocalRanges()
    const full = message('a/ü/\x01', Buffer.from([0, 1, 255]), {
      qos: 2,
      properties: Buffer.from('0801', 'hex'),
      expirySeconds: 60,
      publisher: 'me',
    })
    expect(await client.set(TENANT, full, NO_LIMITS)).toBe('stored')
    expect(await client.get(TENANT, 'a/ü/\x01')).toEqual(full)
    expect(await client.get(TENANT, 'a/ü')).toBe(null)
    expect(await client.get('other' as TenantId, 'a/ü/\x01')).toBe(null)
    expect((await matchAll(client, 'a/+/#')).messages).toEqual([full])
  })

  test('the caller may reuse the payload buffer after the call', async () => {
    const { client } = new LocalRanges()
    const payload = Buffer.from('hello')
    const done = client.set(TENANT, message('a', payload), NO_LIMITS)
    payload.fill(0)
    await done
    expect((await client.get(TENANT, 'a'))?.payload).toEqual(Buffer.from('hello'))
  })

  test('an older message changes nothing, and on a tie the later call wins', async () => {
    const { client } = new LocalRanges()
    const set = (payload: string, ms: number) =>
      client.set(TENANT, message('a', payload, { timestamp: stamp(ms) }), NO_LIMITS)
    expect(await set('new', 5)).toBe('stored')
    expect(await set('old', 4)).toBe('unchanged')
    expect(await set('', 4)).toBe('unchanged')
    expect((await client.get(TENANT, 'a'))?.payload.toString()).toBe('new')
    expect(await set('tie', 5)).toBe('stored')
    expect((await client.get(TENANT, 'a'))?.payload.toString()).toBe('tie')
  })

  test('a message from a fast clock does not block later ones, and keeps its expiry', async () => {
    const ranges = new LocalRanges()
    const { client } = ranges
    const set = async (payload: string, aheadMs: number, expirySeconds = -1) => {
      const timestamp = (ranges.nowMs + aheadMs) * 1024
      return client.set(TENANT, message('a', payload, { timestamp, expirySeconds }), NO_LIMITS)
    }
    const days = 3 * 86_400_000
    expect(await set('first', days)).toBe('stored')
    expect(await set('second', days - 1)).toBe('stored')
    ranges.nowMs++
    expect(await set('third', 0, 5)).toBe('stored')
    expect(await set('', days)).toBe('cleared')
    ranges.nowMs++
    expect(await set('last', 0)).toBe('stored')
    expect((await client.get(TENANT, 'a'))?.payload.toString()).toBe('last')
    expect(await set('ahead', 1_000, 5)).toBe('stored')
    ranges.nowMs += 5_500
    expect((await client.get(TENANT, 'a'))?.payload.toString()).toBe('ahead')
    expectExactUsage(ranges)
  })

  test('a tombstone rejects older messages still in flight, and is deleted later', async () => {
    const ranges = new LocalRanges()
    const { client } = ranges
    const set = (payload: string, ms: number) =>
      client.set(TENANT, message('a', payload, { timestamp: stamp(ms) }), NO_LIMITS)
    expect(await set('', 1)).toBe('unchanged')
    await set('x', 2)
    expect(await set('', 5)).toBe('cleared')
    expect(await client.get(TENANT, 'a')).toBe(null)
    expect(await set('late', 4)).toBe('unchanged')
    expect(await set('', 7)).toBe('unchanged')
    expect(await set('late', 6)).toBe('unchanged')
    expectExactUsage(ranges)
    ranges.nowMs += TOMBSTONE_MS
    ranges.settle()
    expect(ranges.keys().filter((each) => afterUsageIndex(each) === null)).toEqual([])
    expect(ranges.keys().length).toBe(1)
    expect(await set('again', 6)).toBe('stored')
  })

  test('a match waits for a write in flight', async () => {
    const ranges = new LocalRanges()
    const { client } = ranges
    const mutate = ranges.mutate.bind(ranges)
    const store: (() => void)[] = []
    ranges.mutate = async (...command) => {
      await new Promise<void>((resolve) => store.push(resolve))
      return mutate(...command)
    }
    const sets = ['a', 'b'].map((topic) => client.set(TENANT, message(topic, 'm'), NO_LIMITS))
    const found = ['a', '#'].map((filter) => matchAll(client, filter))
    const late = client.set(TENANT, message('c', 'm'), NO_LIMITS)
    store[1]!()
    await sets[1]
    expect(ranges.queries).toBe(0)
    store[0]!()
    expect((await Promise.all(found)).map(({ messages }) => messages.map(({ topic }) => topic))).toEqual([
      ['a'],
      ['a', 'b'],
    ])
    store[2]!()
    await late
    expect((await matchAll(client, 'c')).messages).toHaveLength(1)
  })

  test('a match waits for a write in flight on another node', async () => {
    const ranges = new LocalRanges()
    const [publishers, subscribers] = nodesOn(ranges, ['a', 'b'])
    const mutate = ranges.mutate.bind(ranges)
    let store = () => {}
    ranges.mutate = async (...command) => {
      await new Promise<void>((resolve) => (store = resolve))
      return mutate(...command)
    }
    const set = publishers!.set(TENANT, message('a', 'm'), NO_LIMITS)
    const found = Promise.all(['a', '#'].map((filter) => matchAll(subscribers!, filter)))
    const others = matchAll(subscribers!, '#', { tenant: 'other' as TenantId })
    expect((await others).messages).toEqual([])
    expect(ranges.queries).toBe(1)
    store()
    await set
    expect((await found).map(({ messages }) => messages.length)).toEqual([1, 1])
  })

  test('a stuck write delays matches only briefly', async () => {
    const ranges = new LocalRanges()
    const { client } = ranges
    await client.set(TENANT, message('a', 'old'), NO_LIMITS)
    const mutate = ranges.mutate.bind(ranges)
    let store = () => {}
    ranges.mutate = async (...command) => {
      await new Promise<void>((resolve) => (store = resolve))
      return mutate(...command)
    }
    const set = client.set(TENANT, message('a', 'new'), NO_LIMITS)
    const found = matchAll(client, 'a')
    expect(ranges.timers.size).toBe(1)
    for (const due of ranges.timers) due()
    expect((await found).messages.map(({ payload }) => payload.toString())).toEqual(['old'])
    store()
    await set
  })

  test('invalid arguments are rejected', async () => {
    const { client } = new LocalRanges()
    const page = { after: null, messagesMax: 10, bytesMax: 10 }
    const invalid = { code: 'INVALID_ARGUMENT' }
    await expect(client.set(TENANT, message('a\0b', 'x'), NO_LIMITS)).rejects.toMatchObject(invalid)
    await expect(client.set('' as TenantId, message('a', 'x'), NO_LIMITS)).rejects.toMatchObject(invalid)
    await expect(client.set(TENANT, message('a', 'x'), { topicsMax: -1, bytesMax: 1 })).rejects.toMatchObject(invalid)
    await expect(client.get(TENANT, '')).rejects.toMatchObject(invalid)
    await expect(client.match(TENANT, 'a/#/b', page)).rejects.toMatchObject(invalid)
    await expect(client.match(TENANT, '$share/g/a', page)).rejects.toMatchObject(invalid)
    const after = topicKey('other' as TenantId, 'a')
    await expect(client.match(TENANT, '#', { ...page, after })).rejects.toMatchObject(invalid)
    await expect(client.expire(TENANT, -1)).rejects.toMatchObject(invalid)
  })
})

describe('expiry', () => {
  test('an expired message is invisible, is deleted when due, and frees its quota', async () => {
    const ranges = new LocalRanges([key('b')])
    const { client } = ranges
    await client.set(TENANT, message('a', 'x', { expirySeconds: 10 }), NO_LIMITS)
    await client.set(TENANT, message('c', 'x', { expirySeconds: 20 }), NO_LIMITS)
    await client.set(TENANT, message('d', 'x'), NO_LIMITS)
    expect(ranges.ranges.map((range) => range.nextDueMs())).toEqual([START_MS + 10_000, START_MS + 20_000])
    ranges.nowMs += 9_999
    expect((await matchAll(client, '#')).messages.map(({ topic }) => topic)).toEqual(['a', 'c', 'd'])
    ranges.nowMs += 1
    expect(await client.get(TENANT, 'a')).toBe(null)
    expect((await matchAll(client, '#')).messages.map(({ topic }) => topic)).toEqual(['c', 'd'])
    ranges.settle()
    expect(client.stats().topics).toBe(2)
    ranges.nowMs += 10_000
    ranges.settle()
    expect(client.stats().topics).toBe(1)
    expect(ranges.ranges.map((range) => range.nextDueMs())).toEqual([null, null])
    expectExactUsage(ranges)
  })

  test('a replacement does not expire with the message that it replaced', async () => {
    const ranges = new LocalRanges()
    const { client } = ranges
    await client.set(TENANT, message('a', 'x', { expirySeconds: 10 }), NO_LIMITS)
    await client.set(TENANT, message('a', 'y', { expirySeconds: 100 }), NO_LIMITS)
    await client.set(TENANT, message('b', 'x', { expirySeconds: 10 }), NO_LIMITS)
    await client.set(TENANT, message('b', 'y'), NO_LIMITS)
    ranges.nowMs += 10_000
    ranges.settle()
    expect((await matchAll(client, '#')).messages.map(({ payload }) => payload.toString())).toEqual(['y', 'y'])
    expect(ranges.ranges[0]!.nextDueMs()).toBe(START_MS + 100_000)
  })

  test('a message that expired in flight still clears the one that it replaces', async () => {
    const ranges = new LocalRanges()
    await ranges.client.set(TENANT, message('a', 'x'), NO_LIMITS)
    ranges.nowMs += 5_000
    expect(await ranges.client.set(TENANT, message('a', 'y', { expirySeconds: 5 }), NO_LIMITS)).toBe('cleared')
    expect(await ranges.client.get(TENANT, 'a')).toBe(null)
    expectExactUsage(ranges)
  })

  test('expire clears the messages that are old enough, in every range, in slices', async () => {
    const ranges = new LocalRanges([key('b'), key('c')])
    const { client } = ranges
    for (let i = 0; i < 2_500; i++) {
      const topic = `${'abc'[i % 3]}/${i}`
      await client.set(TENANT, message(topic, 'x', { timestamp: stamp(i < 2_400 ? 0 : 60_000) }), NO_LIMITS)
    }
    await client.set('other' as TenantId, message('a', 'x'), NO_LIMITS)
    expect(await client.expire(TENANT, 61)).toBe(0)
    expect(await client.expire(TENANT, 60)).toBe(2_400)
    expect(client.stats().topics).toBe(101)
    expect(await client.expire(TENANT, 0)).toBe(100)
    expect((await matchAll(client, '#')).messages).toEqual([])
    expect(await client.get('other' as TenantId, 'a')).not.toBe(null)
  })

  test('expire sees messages that were set in the same log entry', () => {
    const ranges = new LocalRanges()
    const [range] = ranges.ranges
    const slot = (payload: string) => {
      const other = new LocalRanges()
      void other.client.set(TENANT, message('a', payload), NO_LIMITS)
      return other.engine.get('retain', key('a'))!
    }
    const set = { type: 'set' as const, key: key('a'), slot: slot('x'), ...NO_LIMITS }
    const purge = { type: 'purge' as const, from: tenantStart(TENANT), olderThanSeconds: 0 }
    const responses = ranges.run(range!, [set, purge, set, purge, purge])
    expect(responses.map((each) => (each.type === 'purge' ? each.cleared : each.type))).toEqual(['set', 1, 'set', 1, 0])
    expectExactUsage(ranges)
    expect(ranges.observer.stats()).toEqual({ topics: 0, bytes: 0 })
  })
})

describe('quotas', () => {
  const refused = { code: 'QUOTA_EXCEEDED' }

  test('topics: a new one over the limit is rejected, a replacement is not, and clearing frees quota', async () => {
    const ranges = new LocalRanges()
    const { client } = ranges
    const limits = { topicsMax: 2, bytesMax: Infinity }
    const set = (topic: string, payload = 'x', changes: Partial<Message> = {}) =>
      client.set(TENANT, message(topic, payload, changes), limits)
    await set('a')
    await set('b', 'x', { expirySeconds: 1 })
    await expect(set('c')).rejects.toMatchObject(refused)
    await expect(set('c')).rejects.toThrow('tenant "acme" may retain 2 topics')
    expect(await set('a', 'other')).toBe('stored')
    expect(await client.set('other' as TenantId, message('c', 'x'), limits)).toBe('stored')
    expect(await set('a', '')).toBe('cleared')
    expect(await set('c')).toBe('stored')
    await expect(set('a')).rejects.toMatchObject(refused)
    ranges.nowMs += 1_000
    ranges.settle()
    expect(await set('a')).toBe('stored')
    await expect(set('b')).rejects.toMatchObject(refused)
    expect(await client.expire(TENANT, 0)).toBe(2)
    expect(await set('b')).toBe('stored')
  })

  test('a clear does not overtake a set that waits for the usage of other ranges', async () => {
    const { client } = new LocalRanges([key('m')])
    const limits = { topicsMax: 10, bytesMax: Infinity }
    const set = client.set(TENANT, message('a', 'm'), limits)
    const clear = client.set(TENANT, message('a', ''), limits)
    expect([await set, await clear]).toEqual(['stored', 'cleared'])
    expect(await client.get(TENANT, 'a')).toBe(null)
  })

  test('bytes: count the stored size, and stay exact across replacements', async () => {
    const ranges = new LocalRanges()
    const { client } = ranges
    await client.set(TENANT, message('a', 'x'.repeat(100)), NO_LIMITS)
    const { bytes } = client.stats()
    const limits = { topicsMax: Infinity, bytesMax: bytes }
    await expect(client.set(TENANT, message('a', 'x'.repeat(101)), limits)).rejects.toMatchObject(refused)
    await expect(client.set(TENANT, message('b', 'x'), limits)).rejects.toThrow(`may retain ${bytes} bytes`)
    expect(await client.set(TENANT, message('a', 'y'.repeat(100)), limits)).toBe('stored')
    expect(client.stats()).toEqual({ topics: 1, bytes })
    // After the limit was lowered, a message that is no larger is still accepted.
    expect(await client.set(TENANT, message('a', 'y'), { topicsMax: 0, bytesMax: 0 })).toBe('stored')
    expect(client.stats().bytes).toBe(bytes - 99)
    expectExactUsage(ranges)
  })

  test('apply to a tenant that spans several ranges', async () => {
    const ranges = new LocalRanges([key('b'), key('c'), topicKey('other' as TenantId, 'x')])
    const { client } = ranges
    const limits = { topicsMax: 3, bytesMax: Infinity }
    for (const topic of ['a', 'b', 'c']) await client.set(TENANT, message(topic, 'x'), limits)
    for (const topic of ['a/2', 'b/2', 'c/2']) {
      await expect(client.set(TENANT, message(topic, 'x'), limits)).rejects.toMatchObject(refused)
    }
    await client.set(TENANT, message('b', ''), limits)
    expect(await client.set(TENANT, message('a/2', 'x'), limits)).toBe('stored')
    await expect(client.set(TENANT, message('b/2', 'x'), limits)).rejects.toMatchObject(refused)
    // Another node's client has its own cache, and queries the usage itself.
    const other = new RetainStoreClient(ranges, ranges.observer, systemClock, new ClusterOfOne('n2', systemClock))
    await expect(other.set(TENANT, message('c/2', 'x'), limits)).rejects.toMatchObject(refused)
    expect(client.stats().topics).toBe(3)
  })

  test("remain fully available after a split of the tenant's range", async () => {
    const ranges = new LocalRanges([key('m')])
    const set = (topic: string) => ranges.client.set(TENANT, message(topic, 'x'), { topicsMax: 10, bytesMax: Infinity })
    for (const topic of ['a', 'b', 'c', 'd', 'x']) await set(topic)
    ranges.split(key('c'))
    ranges.settle()
    for (const topic of ['c/1', 'c/2', 'c/3', 'c/4', 'c/5']) expect(await set(topic), topic).toBe('stored')
    for (const topic of ['a/1', 'c/6', 'x/1']) await expect(set(topic), topic).rejects.toMatchObject(refused)
  })
})

describe('pages', () => {
  const TOPICS = Array.from({ length: 300 }, (_, i) => `${'abcdef'[i % 6]}/${i}`)

  async function filled(splits = ['b', 'c/150', 'e']): Promise<LocalRanges> {
    const ranges = new LocalRanges(splits.map(key))
    for (const topic of TOPICS) await ranges.client.set(TENANT, message(topic, topic.repeat(5)), NO_LIMITS)
    return ranges
  }
  const sorted = TOPICS.toSorted((a, b) => compareBytes(key(a), key(b)))

  test.each([1, 7, 100, 1_000])('of %i cover all ranges in order', async (messagesMax) => {
    const { client } = await filled()
    const { messages } = await matchAll(client, '#', { messagesMax })
    expect(messages.map(({ topic }) => topic)).toEqual(sorted)
  })

  test('are bounded in bytes, but contain at least one message', async () => {
    const { client } = await filled()
    const { messages, pages } = await matchAll(client, '+/+', { bytesMax: 1 })
    expect(messages.map(({ topic }) => topic)).toEqual(sorted)
    expect(pages).toBeGreaterThanOrEqual(300)
    const three = await client.match(TENANT, '#', { after: null, messagesMax: 100, bytesMax: 300 })
    expect(three.messages.length).toBeGreaterThan(1)
    expect(three.messages.length).toBeLessThan(10)
  })

  test('continue correctly after splits and concurrent changes', async () => {
    const ranges = await filled()
    const topics: string[] = []
    let after: Uint8Array | null = null
    for (let page = 0; ; page++) {
      const answer = await ranges.client.match(TENANT, '#', { after, messagesMax: 10, bytesMax: 1e6 })
      topics.push(...answer.messages.map(({ topic }) => topic))
      if (answer.next === null) break
      after = answer.next
      ranges.split(key(sorted[(page * 37) % 300]!))
      if (page % 3 === 0) ranges.settle()
      await ranges.client.set(TENANT, message('a', 'behind'), NO_LIMITS)
    }
    expect(topics).toEqual(sorted)
    expect(ranges.ranges.length).toBeGreaterThan(20)
  })

  test('only the ranges that can match are queried', async () => {
    const ranges = await filled()
    ranges.queries = 0
    expect((await matchAll(ranges.client, 'f/#')).messages.length).toBe(50)
    expect((await matchAll(ranges.client, 'a/6')).messages.length).toBe(1)
    expect(ranges.queries).toBe(2)
  })

  test('$ topics match only filters that name them', async () => {
    const { client } = new LocalRanges([key('$SYS/b'), key('a')])
    for (const topic of ['$SYS/a', '$SYS/b', '$', 'a', '/', '%']) {
      await client.set(TENANT, message(topic, 'x'), NO_LIMITS)
    }
    const topics = async (filter: string) => (await matchAll(client, filter)).messages.map(({ topic }) => topic)
    expect(await topics('#')).toEqual(['/', '%', 'a'])
    expect(await topics('+')).toEqual(['%', 'a'])
    expect(await topics('$SYS/#')).toEqual(['$SYS/a', '$SYS/b'])
    expect(await topics('+/a')).toEqual([])
    expect(await topics('$/#')).toEqual(['$'])
  })
})

test('a split never falls inside a usage index', () => {
  const usageIndex = Buffer.concat([key('b'), Buffer.of(0)])
  expect(alignSplitKey(key('b/c'))).toEqual(key('b/c'))
  expect(alignSplitKey(key('b').subarray(0, 3))).toEqual(key('b').subarray(0, 3))
  expect(alignSplitKey(timeKey(usageIndex, 1_700_000_000_000, key('b/c')))).toEqual(key('b/c'))
  expect([
    alignSplitKey(headKey(usageIndex)),
    alignSplitKey(timeKey(usageIndex, 5)),
    alignSplitKey(usageIndex),
  ]).toEqual([null, null, null])
})

describe('against a model', () => {
  type Step =
    | { type: 'set'; topic: string; payload: string; expirySeconds: number; late: number }
    | { type: 'match'; filter: string; messagesMax: number }
    | { type: 'split'; topic: string; cut: number }
    | { type: 'time'; ms: number }
    | { type: 'expire'; seconds: number }
    | { type: 'settle' }

  const step: fc.Arbitrary<Step> = fc.oneof(
    {
      weight: 6,
      arbitrary: fc.record({
        type: fc.constant('set' as const),
        topic: topicArbitrary,
        payload: fc.constantFrom('', 'x', 'yy'),
        expirySeconds: fc.constantFrom(NO_EXPIRY, NO_EXPIRY, 1, 5),
        late: fc.constantFrom(0, 0, 0, 1_500),
      }),
    },
    {
      weight: 3,
      arbitrary: fc.record({
        type: fc.constant('match' as const),
        filter: filterArbitrary,
        messagesMax: fc.constantFrom(1, 3, 100),
      }),
    },
    {
      weight: 1,
      arbitrary: fc.record({ type: fc.constant('split' as const), topic: topicArbitrary, cut: fc.nat(8) }),
    },
    {
      weight: 1,
      arbitrary: fc.record({ type: fc.constant('time' as const), ms: fc.constantFrom(1, 999, 1_000, 6_000) }),
    },
    { weight: 1, arbitrary: fc.record({ type: fc.constant('expire' as const), seconds: fc.constantFrom(0, 2) }) },
    { weight: 1, arbitrary: fc.record({ type: fc.constant('settle' as const) }) },
  )

  test('random sets, clears, expiry, splits and pages agree with a plain map', async () => {
    await fc.assert(
      fc.property(fc.array(step, { minLength: 10, maxLength: 60 }), async (steps) => {
        const ranges = new LocalRanges([key('a'), key('b'), key('b/a')])
        const { client } = ranges
        const model = new Map<string, Message>()
        const cleared = new Map<string, number>()
        for (const each of steps) {
          if (each.type === 'set') {
            const { topic, payload, expirySeconds, late } = each
            const timestamp = (ranges.nowMs - late) * 1024
            const next = message(topic, payload, { expirySeconds, timestamp })
            await client.set(TENANT, next, NO_LIMITS)
            const known = model.get(topic)?.timestamp ?? cleared.get(topic) ?? 0
            if (known <= timestamp) {
              // A clear leaves a tombstone only if the topic had a slot: see TOMBSTONE_MS.
              const gone = payload === '' || deadline(next) <= ranges.nowMs
              if (!gone) {
                model.set(topic, next)
                cleared.delete(topic)
              } else if (model.delete(topic) || cleared.has(topic)) cleared.set(topic, timestamp)
            }
          } else if (each.type === 'match') {
            const { messages } = await matchAll(client, each.filter, { messagesMax: each.messagesMax })
            const expected = [...model.values()]
              .filter((known) => topicMatches(each.filter, known.topic) && deadline(known) > ranges.nowMs)
              .sort((a, b) => compareBytes(key(a.topic), key(b.topic)))
            expect(messages).toEqual(expected)
          } else if (each.type === 'split') {
            const whole = key(each.topic)
            ranges.split(
              each.cut > 5 ? Buffer.concat([whole, Buffer.of(0, 2)]) : whole.subarray(0, whole.length - (each.cut % 3)),
            )
          } else if (each.type === 'time') {
            // The model expires messages at the same time as the harness.
            ranges.nowMs += each.ms
            ranges.settle()
            for (const [topic, known] of model) if (deadline(known) <= ranges.nowMs) model.delete(topic)
          } else if (each.type === 'expire') {
            const old = [...model.values()].filter(
              ({ timestamp }) => each.seconds === 0 || timestamp / 1024 <= ranges.nowMs - each.seconds * 1000,
            )
            expect(await client.expire(TENANT, each.seconds)).toBe(old.length)
            for (const { topic } of old) model.delete(topic)
          } else {
            ranges.settle()
            expectExactUsage(ranges)
          }
        }
        ranges.settle()
        expect((await matchAll(client, '#')).messages.length).toBe(
          [...model.keys()].filter((topic) => !topic.startsWith('$')).length,
        )
        expectExactUsage(ranges)
        ranges.nowMs += 100_000
        ranges.settle()
        const lasting = [...model.values()].filter(({ expirySeconds }) => expirySeconds === NO_EXPIRY)
        const uncounted = expectExactUsage(ranges)
        expect(client.stats().topics).toBeLessThanOrEqual(lasting.length)
        expect(client.stats().topics).toBeGreaterThanOrEqual(lasting.length - uncounted)
      }),
      { numRuns: 300 },
    )
  })

  function deadline({ timestamp, expirySeconds }: Message): number {
    return expirySeconds === NO_EXPIRY ? Infinity : Math.floor(timestamp / 1024) + expirySeconds * 1000
  }
})
