import { describe, expect, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import type { MetricLabels } from '../../../../src/base/metrics.ts'
import { partitionOf } from '../../../../src/domain/connector-inbox.ts'
import { FilterIndex } from '../../../../src/domain/filter-index.ts'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { topicMatches } from '../../../../src/domain/topic.ts'
import type { Stream, StreamRecord } from '../../../../src/stream/contract.ts'
import { StreamReaders } from '../../../../src/stream/read/readers.ts'
import { seeds } from '../../../simulation/simulator/seeds.ts'
import { World } from '../../../simulation/simulator/world.ts'
import { ClusterOfOne } from '../../../support/cluster-of-one.ts'
import { readParts } from '../../../support/scheduler.ts'
import { Consumer, offsetsOf } from './consumer.ts'
import { ModelStore } from './model-store.ts'

const MIB = 1024 * 1024
const KILOBYTE = new Uint8Array(1024)

function setUp(seed = 1) {
  const world = new World({ seed })
  const store = new ModelStore(world)
  const { clock, random } = world
  const seen = { events: [] as unknown[], warnings: 0, delayMs: 0 }
  const readers = new StreamReaders({
    peers: new ClusterOfOne('n1', clock, world.defer).peers,
    store,
    catalog: store.catalog,
    clock,
    random,
    defer: (callback) => void clock.after(0, callback),
    ...readParts(clock, (callback) => void clock.after(0, callback), { longestMs: () => seen.delayMs }),
    events: { report: (type, _tenant, client, _code, detail) => void seen.events.push({ type, client, ...detail }) },
    log: { ...silentLogger, warn: () => void seen.warnings++ },
  })
  const metric = (suffix: string) => {
    const values: number[] = []
    const add = (name: string, _help: string, value: number, _labels?: MetricLabels) => {
      if (name === `flockmq_stream_${suffix}`) values.push(value)
    }
    readers.collect({ counter: add, gauge: add, histogram() {} })
    return values
  }
  const fill = (stream: Stream, count: number, payload?: Uint8Array, topics = 500) =>
    Array.from({ length: count }, (_, at) => store.append(stream, `d/${at % topics}`, payload))
  return { world, random, store, readers, seen, metric, fill }
}

test('the filter index agrees with the reference matcher', () => {
  const topics = ['a', 'a/b', 'a/b/c', 'a/', '/', '$e/b', 'x/b']
  const filters = ['#', '+', '+/+', 'a/#', 'a/+', 'a/b/#', '+/b', '$e/#', '/#', 'a/+/c', ...topics]
  const index = new FilterIndex<string>()
  for (const filter of filters) index.add(filter, filter)
  while (filters.length > 0) {
    for (const topic of topics) {
      const found = index.match(topic).flatMap((items) => [...items])
      expect(found.sort()).toEqual(filters.filter((filter) => topicMatches(filter, topic)).sort())
    }
    const filter = filters.shift()!
    index.delete(filter, filter)
  }
})

test.each(seeds(6, 1))('seed %i: readers that stall, reopen and fail over get each record once', async (seed) => {
  const { world, random, store, readers, metric } = setUp(seed)
  const stream = store.create('s', [1, 4, 16][seed % 3]!)
  const payloads = [KILOBYTE, KILOBYTE, new Uint8Array(40_000)]
  const all: StreamRecord[] = []
  const filters = [null, '#', 'd/1/#', 'd/+/0', 'd/2/1', '$e/#'].filter(() => random.below(4) > 0)
  const clients = filters.map((filter) => ({
    filter,
    earlier: [] as StreamRecord[],
    consumer: new Consumer(readers, stream, { filter, credit: 0 }),
  }))
  for (let step = 0; step < 200; step++) {
    for (let count = random.below(random.below(10) === 0 ? 400 : 10); count > 0; count--) {
      const topic = `${random.below(9) ? 'd' : '$e'}/${random.below(4)}/${random.below(3)}`
      all.push(store.append(stream, topic, payloads[random.below(3)]))
    }
    if (step % 20 === 0) store.partition(stream, 0).fault = random.below(4) === 0 ? 'failing' : null
    for (const client of clients) {
      const { consumer, filter } = client
      if (random.below(5) === 0) consumer.grant(random.below(400))
      if (random.below(40) > 0) continue
      client.earlier.push(...consumer.got)
      const position = consumer.reader.position()
      consumer.reader.close()
      client.consumer = new Consumer(readers, stream, { filter, position, credit: 0 })
    }
    await world.run(random.below(12))
  }
  store.partition(stream, 0).fault = null
  for (const { consumer } of clients) consumer.grant(Number.POSITIVE_INFINITY)
  await world.run(10_000)
  const ends = (await world.resolve(readers.locate(stream, 'latest'))).offsets
  for (const { filter, earlier, consumer } of clients) {
    const expected = all.filter(({ message }) => filter === null || topicMatches(filter, message.topic))
    expect(offsetsOf([...earlier, ...consumer.got])).toEqual(offsetsOf(expected))
    if (filter !== 'd/2/1') expect(consumer.reader.position().offsets).toEqual(ends)
  }
  expect(metric('reader_buffered_bytes')).toEqual([0])
})

test('stored records of all partitions come in time order, before live ones', async () => {
  const { world, store, readers } = setUp()
  const stream = store.create('s', 8)
  for (let at = 0; at < 3_000; at++) store.append(stream, `d/${at % 50}`, KILOBYTE, at)
  const position = await world.resolve(readers.locate(stream, { timeMs: 1_000 }))
  const consumer = new Consumer(readers, stream, { position, credit: 1 })
  await world.run(50)
  store.append(stream, 'live', KILOBYTE, 3_000)
  await world.run(50)
  consumer.grant(Number.POSITIVE_INFINITY)
  await world.runUntil(() => consumer.got.length === 2_001)
  expect(consumer.got.map(({ timeMs }) => timeMs)).toEqual(Array.from({ length: 2_001 }, (_, at) => 1_000 + at))
})

describe('an ordered reader', () => {
  test.each(seeds(4, 1))(
    'seed %i: gets records by time, although partitions commit at different speeds',
    async (seed) => {
      const { world, random, store, readers, metric } = setUp(seed)
      const stream = store.create('s', 4)
      store.commitMsOf = (partition) => 1 + partition * 15
      const open = (filter: string | null, credit: number) => ({
        filter,
        consumer: new Consumer(readers, stream, { filter, credit, isOrdered: true }),
      })
      const clients = [open(null, 1e9), open('d/+/0', 1e9), open(null, 0)]
      const all: StreamRecord[] = []
      const payload = new Uint8Array(30_000)
      for (let step = 0; step < 1_000; step++) {
        const [topic, timeMs] = [`d/${random.below(9)}/${random.below(2)}`, world.clock.now()]
        const delayMs = partitionOf(topic, 4) * 15
        world.clock.after(delayMs, () => void all.push(store.append(stream, topic, payload, timeMs)))
        if (step % 200 === 150) clients.push(open(null, 1e9))
        if (random.below(100) === 0) clients[2]!.consumer.grant(random.below(300))
        await world.run(1 + random.below(2))
      }
      clients[2]!.consumer.grant(1e9)
      await world.run(500)
      for (const { filter, consumer } of clients) {
        const expected = all.filter(({ message }) => filter === null || topicMatches(filter, message.topic))
        expect(consumer.got.map(({ timeMs }) => timeMs)).toEqual(expected.map(({ timeMs }) => timeMs).sort())
      }
      expect(metric('reader_buffered_bytes')).toEqual([0])
      const { reads } = store
      await world.run(1_000)
      expect(store.reads - reads).toBeLessThanOrEqual(4)
    },
  )

  test.each(['failing', 'hanging'] as const)(
    'waits once for a %s partition, and again after it is back',
    async (fault) => {
      const { world, store, readers } = setUp()
      const stream = store.create('s', 2)
      const consumer = new Consumer(readers, stream, { isOrdered: true })
      await world.run(100)
      const other = store.partition(stream, 1 - partitionOf('a', 2))
      const countAfter = async (ms: number) => {
        store.append(stream, 'a')
        await world.run(ms)
        return consumer.got.length
      }
      other.fault = fault
      expect([await countAfter(4_000), await countAfter(1_100), await countAfter(50)]).toEqual([0, 2, 3])
      other.fault = null
      await world.run(35_000)
      expect(await countAfter(50)).toBe(4)
      other.fault = fault
      expect(await countAfter(1_000)).toBe(4)
    },
  )

  test("keeps the last record of a failed partition, although the others' records fill its buffer", async () => {
    const { world, store, readers } = setUp()
    const stream = store.create('s', 2)
    const consumer = new Consumer(readers, stream, { isOrdered: true })
    await world.run(100)
    const failing = 1 - partitionOf('a', 2)
    store.commitMsOf = (partition) => (partition === failing ? 50 : 0)
    store.append(stream, ['b', 'c', 'd', 'e'].find((topic) => partitionOf(topic, 2) === failing)!)
    await world.run(20)
    store.partition(stream, failing).fault = 'failing'
    for (let count = 0; count < 40; count++) {
      store.append(stream, 'a', new Uint8Array(MIB / 8))
      await world.run(100)
    }
    expect(consumer.got).toHaveLength(0)
    await world.run(2_000)
    expect(consumer.got.map(({ partition }) => partition)).toEqual([failing, ...Array(40).fill(1 - failing)])
  })
})

test('the position waits for the oldest unsettled record, while the reader continues and keeps no payload', async () => {
  const { world, store, readers, fill } = setUp()
  const stream = store.create('s', 1)
  fill(stream, 10_000, KILOBYTE)
  const consumer = new Consumer(readers, stream)
  consumer.settles = false
  await world.run(1_000)
  const { unsettled, reader } = consumer
  expect(unsettled).toHaveLength(10_000)
  expect(unsettled[7]).toEqual({ partition: 0, offset: 7, timeMs: expect.any(Number) })
  for (const record of unsettled) if (record.offset !== 7) reader.settle(record)
  expect(reader.position().offsets).toEqual([7])
  reader.settle(unsettled[7]!)
  expect(reader.position().offsets).toEqual([10_000])
})

describe('memory', () => {
  test('stalled readers are evicted, and lose nothing', async () => {
    const { world, store, readers, metric, fill } = setUp()
    const stream = store.create('s', 64)
    const all = fill(stream, 200, new Uint8Array(MIB))
    const stalled = Array.from({ length: 60 }, () => new Consumer(readers, stream, { credit: 0 }))
    const fast = new Consumer(readers, stream)
    await world.runUntil(() => fast.got.length === 200)
    await world.run(1_000)
    expect(metric('reader_buffered_bytes')[0]).toBeLessThanOrEqual(64 * MIB)
    stalled[0]!.grant(Number.POSITIVE_INFINITY)
    await world.runUntil(() => stalled[0]!.got.length === 200)
    expect(offsetsOf(stalled[0]!.got)).toEqual(offsetsOf(all))
  })

  test('a small record does not keep its block alive', async () => {
    const { world, store, readers } = setUp()
    const stream = store.create('s', 1)
    const inBlock = new Uint8Array(32 * 1024).subarray(0, 100)
    store.append(stream, 't', inBlock)
    const { got } = new Consumer(readers, stream)
    await world.run(50)
    store.append(stream, 't', inBlock)
    await world.run(50)
    expect(got.map(({ message }) => message.payload.buffer.byteLength)).toEqual([100, 100])
  })
})

describe('load', () => {
  test('10,000 devices resume under overload with few reads at a time, and then share one read', async () => {
    const { world, store, readers, seen, fill } = setUp()
    const stream = store.create('s', 1)
    fill(stream, 100, undefined, 100)
    seen.delayMs = 500
    const open = (_: unknown, at: number) => new Consumer(readers, stream, { filter: `d/${at}` })
    const devices = Array.from({ length: 10_000 }, open)
    await world.run(3_000)
    expect(store.inFlightMax).toBeLessThanOrEqual(17)
    store.reads = 0
    fill(stream, 1_000, undefined, 1_000)
    await world.run(10)
    expect(store.reads).toBe(1)
    expect(devices.map(({ got }) => got.length)).toEqual(devices.map((_, at) => +(at < 100) + +(at < 1_000)))
    await Promise.all([world.run(20), ...devices.map(() => readers.locate(stream, 'latest'))])
    expect(store.reads).toBe(3)
    for (const { reader } of devices) reader.close()
    await world.run(1_000)
    expect(world.step()).toBe(false)
  })

  test("long replays hold up neither another tenant's replay, nor a later one of their own, nor live records", async () => {
    const { world, store, readers, fill } = setUp()
    const [busy, quiet] = [store.create('busy', 16), store.create('quiet', 1, { tenant: 'other' as TenantId })]
    fill(busy, 50_000, KILOBYTE)
    fill(quiet, 100)
    const live = new Consumer(readers, busy, { position: await world.resolve(readers.locate(busy, 'latest')) })
    const replays = Array.from({ length: 100 }, () => new Consumer(readers, busy))
    await world.run(20)
    const other = new Consumer(readers, quiet)
    store.append(busy, 'live')
    await world.runUntil(() => live.got.length === 1, 10)
    await world.runUntil(() => other.got.length === 100, 50)
    await world.runUntil(() => replays.every(({ got }) => got.length > 0))
    expect(replays[0]!.got.length).toBeLessThan(5_000)
  })

  test.each(['failing', 'hanging'] as const)('a %s partition is probed once for all readers', async (fault) => {
    const { world, store, readers, seen, fill } = setUp()
    const [broken, healthy] = [store.create('broken', 1), store.create('healthy', 1)]
    for (const stream of [broken, healthy]) fill(stream, 10)
    const first = new Consumer(readers, broken)
    await world.runUntil(() => first.got.length === 10)
    store.partition(broken, 0).fault = fault
    const waiting = Array.from({ length: 1_000 }, () => new Consumer(readers, broken))
    const other = new Consumer(readers, healthy)
    await world.runUntil(() => other.got.length === 10, 600)
    await world.run(35_000)
    expect(store.reads).toBeLessThan(80)
    expect(seen.warnings).toBeGreaterThan(0)
    expect(seen.warnings).toBeLessThanOrEqual(4)
    store.partition(broken, 0).fault = null
    await world.runUntil(() => waiting.every(({ got }) => got.length === 10))
  })
})

test('records that expire before they are read are counted and reported, also when the tail loses them', async () => {
  const { world, store, readers, seen, metric, fill } = setUp()
  const stream = store.create('s', 1)
  fill(stream, 100)
  store.partition(stream, 0).firstOffset = 40
  const { got } = new Consumer(readers, stream)
  await world.run(100)
  fill(stream, 10)
  store.partition(stream, 0).firstOffset = 105
  await world.run(100)
  expect(got).toHaveLength(65)
  const event = { type: 'stream.missed', client: 'c', stream: 's', filter: '$stream/s' }
  expect(seen.events).toEqual([40, 5].map((count) => ({ ...event, count })))
  expect(readers.list(stream.tenant, 's')).toMatchObject([{ missed: 45, position: { offsets: [110] } }])
  expect([metric('reader_missed_total'), metric('reader_delivered_total')]).toEqual([[45], [65]])
})

test('only the most lagging readers have their own metrics', async () => {
  const { world, store, readers, metric, fill } = setUp()
  const stream = store.create('s', 2)
  fill(stream, 100)
  for (let at = 0; at <= 100; at++) new Consumer(readers, stream, { credit: at, clientId: `c${at}` }).grant(0)
  await world.run(5_000)
  expect(metric('readers')).toEqual([101])
  expect([metric('reader_lag_max_messages'), metric('reader_lag_max_seconds')]).toEqual([[100], [5]])
  expect(metric('reader_lag_seconds')).toEqual(new Array(20).fill(5))
})

test('a reader waits while its stream is deleted or restoring, and then reads the new one from its start', async () => {
  const { world, store, readers, seen, fill } = setUp()
  const old = store.create('s', 1)
  fill(old, 5)
  const consumer = new Consumer(readers, old)
  consumer.settles = false
  await world.run(100)
  store.publish('s', null)
  const restored = store.create('s', 2, { state: 'restoring' })
  fill(restored, 20)
  store.partition(restored, 0).firstOffset = 2
  await world.run(5_000)
  expect(consumer.got).toHaveLength(5)
  await expect(readers.locate(restored, 'latest')).rejects.toThrow('being restored')
  consumer.settles = true
  store.publish('s', { ...restored, state: 'recording' })
  await world.runUntil(() => consumer.got.length === 23)
  expect(consumer.reader.position()).toEqual(
    await world.resolve(readers.locate({ ...restored, state: 'recording' }, 'latest')),
  )
  expect(seen.events).toEqual([])
})

test('readers beyond the end of a recovered partition start again, and get its new records', async () => {
  const { world, store, readers, fill } = setUp()
  const stream = store.create('s', 1)
  fill(stream, 10)
  const live = new Consumer(readers, stream, {})
  await world.runUntil(() => live.got.length === 10)
  const position = live.reader.position()
  store.partition(stream, 0).records.length = 2
  store.append(stream, 'new')
  await world.run(5_000)
  const resumed = new Consumer(readers, stream, { position })
  await world.run(5_000)
  store.append(stream, 'newer')
  await world.run(100)
  for (const got of [live.got.slice(10), resumed.got])
    expect(got.map(({ message }) => message.topic)).toEqual(['d/0', 'd/1', 'new', 'newer'])
})
