/**
 * Fills each cache and queue in this process, with the bounds of a heap of 128 MiB, and compares what it has counted with
 * the growth of the heap and the buffers. `caches.test.ts` does that through clients.
 */
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { FlapGuard } from '../../../src/auth/flapping.ts'
import { splitLogin } from '../../../src/auth/identity.ts'
import { SizedMap } from '../../../src/base/collections/bounded-map.ts'
import { setCapacityShares } from '../../../src/base/collections/capacity.ts'
import { sleep } from '../../../src/base/time/clock.ts'
import { AMPLE_PLAN, planMemory } from '../../../src/config/memory-plan.ts'
import { MatchCache } from '../../../src/dist/match/cache.ts'
import { CachedTopic } from '../../../src/dist/match/entry.ts'
import { Interner, LevelBuffer } from '../../../src/dist/match/interner.ts'
import { RouteWatches, WATCH_BYTES_MAX } from '../../../src/dist/route-watch.ts'
import type { InboxId, TenantId } from '../../../src/domain/ids.ts'
import { type Message, NO_BYTES } from '../../../src/domain/message.ts'
import { ClientDrops } from '../../../src/events/client-drops.ts'
import { QueueDrops } from '../../../src/events/queue-drops.ts'
import { decodeRecords, encodeRecords } from '../../../src/features/backup/format/index.ts'
import { SessionSearch } from '../../../src/features/clients/search.ts'
import type { Insert, InsertTarget } from '../../../src/inbox/contract.ts'
import { ReadAhead } from '../../../src/inbox/feed/core/read-ahead.ts'
import { insertAll, toCommand } from '../../../src/inbox/queue/insert.ts'
import { Qos0Router, type Qos0RouterOptions } from '../../../src/inbox/queue/qos0-router.ts'
import { decodeEntry, encodeEntry } from '../../../src/inbox/queue/store/queue-entry-codec.ts'
import { CLEAN_SESSIONS, RepeatFilter } from '../../../src/inbox/repeat-filter.ts'
import { FamilyCache } from '../../../src/kv/engine/rocksdb/read-cache.ts'
import { ReadBudget } from '../../../src/kv/flow/read-budget.ts'
import { TopicCache } from '../../../src/mqtt/routing/lookup/topic-cache.ts'
import { TenantBackpressure } from '../../../src/mqtt/routing/waiting/tenant-backpressure.ts'
import { FORMAT, MESSAGE, QUEUED, STREAM_SUBSCRIPTION } from '../../modules/features/backup/sample.ts'
import { World } from '../../simulation/simulator/world.ts'
import { fewerInCi } from '../../suite/long.ts'

setFlagsFromString('--expose-gc')
const collectGarbage = runInNewContext('gc') as () => void

const KIB = 1024
const MIB = 1024 * KIB
const PLAN = planMemory({ memoryBytes: 4096 * MIB, cores: 2, heapBytes: 128 * MIB })
const TENANT = 'acme' as TenantId

beforeAll(() => setCapacityShares(PLAN.shares))
afterAll(() => setCapacityShares(AMPLE_PLAN.shares))

/** Keeps all holders alive. V8's compiler can delay freeing one, which would then count against the next. */
const measured = new Set<unknown>()
afterAll(() => measured.clear())

function liveBytes(): number {
  collectGarbage()
  collectGarbage()
  const { heapUsed, external } = process.memoryUsage()
  return heapUsed + external
}

function grownBytes(fill: () => unknown): number {
  const before = liveBytes()
  measured.add(fill())
  return liveBytes() - before
}

function repeat<Holder>(holder: Holder, count: number, add: (holder: Holder, index: number) => unknown): Holder {
  for (let index = 0; index < count; index++) add(holder, index)
  return holder
}

/** Returns a flat string, as the codec does. */
function decoded(text: string): string {
  return Buffer.from(text).toString()
}

/** One character outside Latin-1 makes V8 store the whole string with two bytes for each. */
function wide(index: number, length: number): string {
  return decoded(`${index}€`.padEnd(length - 2, 'x'))
}

function matchCache(count: number, topicOf: (index: number) => string, bytesMax = PLAN.matchCacheBytes): MatchCache {
  const [levels, buffer] = [new Interner(1), new LevelBuffer()]
  const ended: (() => void)[] = []
  return repeat(new MatchCache(levels, bytesMax, (work) => ended.push(work)), count, (cache, index) => {
    const topic = decoded(topicOf(index))
    levels.levelsOf(topic, buffer)
    cache.add(new CachedTopic(TENANT, topic), buffer)
    ended.pop()?.()
  })
}

function readCache(valueBytes: number): FamilyCache {
  return repeat(new FamilyCache(PLAN.readCacheBytes), 30_000, (cache, index) =>
    cache.keep(Buffer.from(`key-${index}`), Buffer.alloc(valueBytes)),
  )
}

function insertOf(inbox: string, topic = 'topic', propertiesBytes = 0): Insert {
  const properties = propertiesBytes === 0 ? NO_BYTES : Buffer.alloc(propertiesBytes)
  const message = { topic, publisher: 'device', payload: Buffer.from('21.5'), properties, qos: 0 } as unknown as Message
  const target: InsertTarget = { inbox: inbox as InboxId, incarnation: 1, qos: 0, retain: false, subscriptionIds: [] }
  return { message, targets: [target], dedup: null }
}

/** Offers QoS 0 messages to a router whose lookups never begin. */
function waitingQos0(count: number, offer: (index: number) => [tenant: string, insert: Insert]): Qos0Router {
  const options = { defer: () => {}, observer: { isOnlyReplica: false } } as unknown as Qos0RouterOptions
  return repeat(new Qos0Router(options), count, (router, index) => {
    const [tenant, insert] = offer(index) as [TenantId, Insert]
    const deliver: Parameters<typeof insertAll>[3] = (target, done, tag) =>
      router.deliverQos0(tenant, insert, target, done, tag)
    insertAll(router, tenant, insert, deliver, () => {})
  })
}

/** Holders that count their bytes. Each is offered more than its bound, so that it has counted about that much. */
const COUNTED: [holder: string, boundBytes: number, fill: () => unknown][] = [
  ['the match cache, with deep topics', 4 * MIB, () => matchCache(2_000, (index) => `${index}${'/a'.repeat(120)}`)],
  [
    "all tenants' QoS 0 messages that wait for a lookup",
    8 * MIB,
    () => waitingQos0(50_000, (index) => [`tenant-${index % 100}`, insertOf('a')]),
  ],
  [
    'the repeat filter, with long client ids',
    2 * MIB,
    () =>
      repeat(new RepeatFilter(), 3_000, (filter, index) =>
        filter.admit(TENANT, { publisher: wide(index, KIB), number: 1, floor: 0 }, CLEAN_SESSIONS),
      ),
  ],
  [
    'a map with long keys and values',
    MIB,
    () => repeat(new SizedMap<string>(MIB), 200, (map, index) => map.set(wide(index, KIB), wide(index, 10 * KIB))),
  ],
  ['the match cache, with short topics', 4 * MIB, () => matchCache(20_000, (index) => `fleet/${index}/state`)],
  [
    'the match cache, with deep topics that share no level',
    4 * MIB,
    () => matchCache(600, (index) => Array.from({ length: 121 }, (_, depth) => index * 121 + depth).join('/')),
  ],
  // A larger bound, because the buffers for splitting such topics and the first chunks of records take 3 MiB.
  [
    'the match cache, with long topics',
    16 * MIB,
    () => matchCache(200, (index) => `${index}/`.padEnd(60 * KIB, 'x'), 16 * MIB),
  ],
  [
    'the match cache, with long two-byte topics',
    16 * MIB,
    () => matchCache(200, (index) => `a/${wide(index, 60 * KIB)}`, 16 * MIB),
  ],
  [
    'the repeat filter, with one publisher',
    2 * MIB,
    () =>
      repeat(new RepeatFilter(), 40_000, (filter, number) =>
        filter.admit(TENANT, { publisher: 'device', number, floor: 0 }, CLEAN_SESSIONS),
      ),
  ],
  [
    'the repeat filter, with many publishers and persistent receivers',
    2 * MIB,
    () =>
      repeat(new RepeatFilter(), 40_000, (filter, index) => {
        const identity = { publisher: `device-${Math.floor(index / 40)}`, number: 1 + (index % 10), floor: 1 }
        filter.admit(TENANT, identity, decoded(`session-${Math.floor(index / 10) % 4}`))
      }),
  ],
  // The young generation is between empty and full, so the cache has three quarters of its bound on average.
  ["the engine's read cache, with small values", 1.5 * MIB, () => readCache(16)],
  ["the engine's read cache, with large values", 1.5 * MIB, () => readCache(2 * KIB)],
  [
    "a tenant's QoS 0 messages that wait for a lookup",
    4 * MIB,
    () => waitingQos0(20_000, () => [TENANT, insertOf('a')]),
  ],
  [
    'QoS 0 messages with long topics that wait for a lookup',
    4 * MIB,
    () => waitingQos0(500, (index) => [TENANT, insertOf('a', decoded(`${index}`.padEnd(60 * KIB, 'x')))]),
  ],
  [
    'QoS 0 messages with large properties that wait for a lookup',
    64 * MIB,
    () => waitingQos0(300, () => [TENANT, insertOf('a', 'topic', MIB)]),
  ],
  [
    'QoS 0 messages for 100 sessions each that wait for a lookup',
    4 * MIB,
    () => {
      const targets = Array.from({ length: 100 }, (_, index) => insertOf(`session-${index}`).targets[0]!)
      return waitingQos0(600, () => [TENANT, { ...insertOf('a'), targets }])
    },
  ],
  [
    'the entries that feeds have read ahead',
    8 * MIB,
    () => {
      const budget = new ReadBudget()
      const ahead = new ReadAhead(budget)
      for (let sequence = 1; budget.queueBytes < 8 * MIB; sequence++) {
        const message = { ...MESSAGE, topic: `meters/${sequence}` }
        const value = encodeEntry(message, { qos: 1, retain: false, subscriptionIds: [] })
        ahead.push({ entry: decodeEntry(sequence, 1, false, value), bytes: value.length })
      }
      return ahead
    },
  ],
  [
    'the unread changes of four streams of subscription changes',
    8 * MIB,
    () =>
      repeat(new RouteWatches(), 4, (watches, tenant) => {
        let charged = 0
        watches.open(`t${tenant}`, undefined, { tryAdd: (bytes) => (charged += bytes) > 0 })
        for (let index = 0; charged < WATCH_BYTES_MAX - KIB; index++) {
          const receiver = { kind: 'inbox', inbox: decoded(`device-${index}`), incarnation: 1 }
          const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 }
          watches.applied([
            { op: 'add', tenant: `t${tenant}`, filter: decoded(`commands/${index}`), receiver, options },
          ])
        }
      }),
  ],
  [
    'a map with short keys',
    MIB,
    () => repeat(new SizedMap<object>(MIB), 20_000, (map, index) => map.set(`acme\0${index}`, { number: index })),
  ],
]

test.each(fewerInCi(COUNTED, 4))(
  '%s: the counted bytes are within a factor of two of the real ones',
  (_holder, boundBytes, fill) => {
    const ratio = grownBytes(fill) / boundBytes
    expect(ratio).toBeGreaterThan(0.5)
    expect(ratio).toBeLessThan(2)
  },
)

test.each([
  ['subscriptions', STREAM_SUBSCRIPTION],
  ['queued messages', QUEUED],
])('a restored block of %s: the charged bytes are within a factor of two of the real ones', (_kind, record) => {
  const block = encodeRecords(FORMAT, Array(10_000).fill(record))
  let charged = 0
  const ratio = grownBytes(() => decodeRecords(FORMAT, block, (bytes) => (charged += bytes))) / charged
  expect(ratio).toBeGreaterThan(0.5)
  expect(ratio).toBeLessThan(2)
})

test('the reused results of searches are within their bound', async () => {
  const world = new World({ seed: 1 })
  const head = (index: number) => ({ inbox: wide(index, 64), user: wide(index, 32), address: '192.0.2.1', protocol: 5 })
  const list = async () => {
    await sleep(world.clock, 1_000)
    return {
      heads: Array.from({ length: 1_000 }, (_, index) => ({
        ...head(index),
        queuedMessages: 1,
        node: null,
        detachedAtMs: null,
      })),
      next: null,
    }
  }
  const nodes = { all: async () => ({ answers: [], silent: [] }) }
  const search = new SessionSearch({ clock: world.clock, nodes, inbox: { list } })
  const filter = { text: '', user: null, protocol: null, persistent: null }
  const query = { filter, client: null, state: null, node: null, sort: 'backlog', after: '', limit: 1_000 }
  const before = liveBytes()
  for (let round = 0; round < 4; round++) {
    const sizes = [0, 1, 2, 3].map(async (index) => (await search.search(`t${round}-${index}`, query)).sessions.length)
    await world.run(1_001)
    expect(await Promise.all(sizes)).toEqual(Array(4).fill(1_000))
  }
  measured.add(search)
  expect(liveBytes() - before).toBeLessThan(3 * MIB)
})

const FLAPPING = { enabled: true, disconnectsMax: 15, windowSeconds: 60, banSeconds: 300, clientsMax: 5_000 }

/** Holders with a small bound, filled with the largest items that they take. */
const BOUNDED: [holder: string, bytesMax: number, fill: () => unknown][] = [
  [
    'the topic cache',
    3 * MIB,
    () =>
      repeat(new TopicCache(), 10_000, (cache, index) => {
        const topic = wide(index, 256)
        cache.keep(TENANT, Buffer.from(topic), 0, 256, new CachedTopic(TENANT, topic))
      }),
  ],
  [
    'the flap guard, for 5,000 clients',
    2 * MIB,
    () => repeat(new FlapGuard(FLAPPING), 6_000, (guard, index) => guard.disconnected(TENANT, wide(index, KIB), 0)),
  ],
  [
    'the keys of session queues, with long client ids',
    3 * MIB,
    () =>
      repeat(null, 5_000, (_, index) => {
        const insert = insertOf(wide(index, KIB))
        toCommand(TENANT, insert, insert.targets[0]!)
      }),
  ],
  [
    'the drops by client',
    MIB,
    () => repeat(new ClientDrops(), 9_900, (drops, index) => drops.add(TENANT, wide(index, 256), 'quota', 1, 0)),
  ],
  [
    'the drops by queue',
    MIB,
    () => repeat(new QueueDrops(), 9_900, (drops, index) => drops.add(TENANT, wide(index, 256), 1)),
  ],
  [
    'the names of 200 tenants, from long user names',
    MIB,
    () =>
      Array.from({ length: 200 }, (_, index) => splitLogin(decoded(`tenant-number-${index}/`.padEnd(60 * KIB))).tenant),
  ],
]

test.each(fewerInCi(BOUNDED))('%s: the real bytes are within the bound', (_holder, bytesMax, fill) => {
  expect(grownBytes(fill)).toBeLessThan(bytesMax)
})

test('the pending writes of all tenants have a bound, above which a light tenant still writes', () => {
  const backlog = new TenantBackpressure({ add: () => {}, remove: () => {} }, PLAN.pendingBytesMax)
  const tenants = Array.from({ length: 6 }, (_, index) => `tenant-${index}` as TenantId)
  expect(tenants.map((tenant) => backlog.add(tenant, 1_000))).toEqual([false, false, false, false, true, true])
  expect(backlog.add(TENANT, 1)).toBe(false)
  for (const tenant of tenants) backlog.remove(tenant, 1_000)
  expect(backlog.add(TENANT, 1_000)).toBe(false)
})
