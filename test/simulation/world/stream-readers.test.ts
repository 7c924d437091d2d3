import { expect, test } from 'vitest'
import { partitionOf } from '../../../src/domain/connector-inbox.ts'
import type { TenantId } from '../../../src/domain/ids.ts'
import { NO_BYTES, NO_EXPIRY } from '../../../src/domain/message.ts'
import { topicMatches } from '../../../src/domain/topic.ts'
import type { Stream, StreamRecord } from '../../../src/stream/contract.ts'
import { queryStream } from '../../../src/stream/query.ts'
import { partitionName } from '../../../src/stream/store/schema.ts'
import { Consumer, offsetsOf } from '../../modules/stream/read/consumer.ts'
import { seeds } from '../simulator/seeds.ts'
import type { Machine } from './node.ts'
import { oneOf } from './plan.ts'
import { TENANT } from './scripted-client.ts'
import { settledCluster } from './settled-cluster.ts'
import { until, votersOf } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

const tenant = TENANT as TenantId

const streamsOf = (machine: Machine) => machine.node!.dataPlane.parts.streams
const leaderOf = (it: BrokerWorld) => it.up.find(({ node }) => node!.ranges.led('stream').length > 0)

function create(it: BrokerWorld, partitions: number, retentionBytes = 2 ** 30): Promise<Stream> {
  const definition = { tenant, name: 's', filters: ['d/#'], retentionMs: 3_600_000, retentionBytes, partitions }
  return it.world.resolve(streamsOf(it.up[0]!).catalog.create(definition))
}

function append(machine: Machine, stream: Stream, topic: string, payload: Uint8Array): Promise<unknown> {
  const fields = { qos: 1, retain: false, properties: NO_BYTES, expirySeconds: NO_EXPIRY, timestamp: 1 } as const
  const entry = { message: { ...fields, topic, payload, publisher: 'p' }, dedup: null }
  return new Promise((resolve, reject) =>
    streamsOf(machine).store.append(stream, partitionOf(topic, stream.partitions), entry, (error, outcome) =>
      error === null ? resolve(outcome) : reject(error),
    ),
  )
}

/** Moves the leadership of a random stream range to another node. Returns the number of transfers that it began. */
function transferLeadership({ world, up }: BrokerWorld): number {
  const led = up.flatMap((machine) => machine.node!.ranges.led('stream').map(({ id }) => ({ machine, id })))
  if (led.length === 0) return 0
  const { machine, id } = oneOf(world.random, led)
  const target = oneOf(
    world.random,
    up.filter((each) => each !== machine),
  )
  machine.node!.ranges.store.transfer(id, target.hostId).catch(() => {})
  return 1
}

async function queryAll(it: BrokerWorld, machine: Machine, stream: Stream, filter: string | null, reverse: boolean) {
  const records: StreamRecord[] = []
  let cursor: string | null = null
  do {
    const query = { filter, fromMs: 0, toMs: null, reverse, limit: 300, cursor }
    const page = await it.world.resolve(queryStream(streamsOf(machine).store, stream, query))
    records.push(...page.records)
    cursor = page.next as string | null
  } while (cursor !== null)
  return records
}

test.each(seeds(2))('seed %i: readers without a replica get each record once through leader changes', async (seed) => {
  const it = await settledCluster(seed, 4)
  const { world } = it
  const { random } = world
  const stream = await create(it, 1 + (seed % 2) * 3)
  const voters = () => (leaderOf(it) === undefined ? [] : votersOf(leaderOf(it)!.node!.ranges.led('stream')[0]!))
  await until(it, () => voters().length === 3)
  const outside = it.up.find(({ hostId }) => !voters().includes(hostId))!
  const open = (filter: string | null, credit?: number) => ({
    filter,
    consumer: new Consumer(streamsOf(outside).readers, stream, credit === undefined ? { filter } : { filter, credit }),
  })
  const clients = [open(null, 0), open('d/+/1'), open('d/2/0'), open('#')]
  const [slow, live] = [clients[0]!.consumer, clients[3]!.consumer]
  const appends: Promise<unknown>[] = []
  const expectPromptDelivery = async () => {
    await world.run(3_000)
    const count = live.got.length
    appends.push(append(outside, stream, 'd/0/0', NO_BYTES))
    await world.resolve(appends.at(-1)!)
    await world.runUntil(() => live.got.length > count, 20)
  }
  await expectPromptDelivery()

  for (let step = 0; step < 60; step++) {
    for (let count = random.below(40); count > 0; count--)
      appends.push(append(outside, stream, `d/${random.below(6)}/${random.below(2)}`, new Uint8Array(4_000)))
    if (step === 15) {
      const leader = leaderOf(it)!
      const { ranges } = leader.node!
      const target = it.up.find((each) => each !== leader && voters().includes(each.hostId))!
      await world.resolve(ranges.store.transfer(ranges.led('stream')[0]!.id, target.hostId))
    }
    if (step === 30) clients.push(open('d/3/#'))
    if (step === 40) it.kill(it.up.find((each) => each === leaderOf(it) && each !== outside) ?? it.up[0]!)
    slow.grant(random.below(6))
    await world.run(random.below(50))
  }
  await world.resolve(Promise.all(appends))
  await expectPromptDelivery()
  slow.grant(Number.POSITIVE_INFINITY)
  await world.runUntil(() => slow.got.length >= appends.length)

  const stored = await queryAll(it, outside, stream, null, false)
  expect(stored).toHaveLength(appends.length)
  for (const { filter, consumer } of clients) {
    const expected = offsetsOf(stored.filter(({ message }) => topicMatches(filter ?? '#', message.topic)))
    expect(offsetsOf(consumer.got)).toEqual(expected)
    expect(offsetsOf((await queryAll(it, outside, stream, filter, true)).reverse())).toEqual(expected)
  }
})

test('a reader that the retention overtakes reports exactly what it missed', async () => {
  const it = new BrokerWorld({ seed: 1, nodes: 1 })
  const { world } = it
  const machine = it.machines[0]!
  it.start(machine)
  await it.untilReady()
  let reported = 0
  it.onEvent = (_, { type, detail }) => {
    if (type === 'stream.missed') reported += detail.count as number
  }
  const stream = await create(it, 1, 2 ** 20)
  const { readers } = streamsOf(machine)
  const slow = new Consumer(readers, stream, { credit: 5 })
  for (let at = 0; at < 300; at++) await world.resolve(append(machine, stream, 'd/1', new Uint8Array(30_000)))
  await world.run(10_000)
  slow.grant(Number.POSITIVE_INFINITY)
  await world.runUntil(() => slow.got.at(-1)!.offset === 299)
  const offsets = slow.got.map(({ offset }) => offset)
  expect(offsets).toEqual([...new Set(offsets)].sort((a, b) => a - b))
  expect(reported).toBeGreaterThan(100)
  expect(reported).toBe(300 - offsets.length)
  expect(readers.list(tenant, 's')).toMatchObject([{ missed: reported }])
})

test.each(seeds(2))('seed %i: a reader that resumes after its last stamp misses and repeats nothing', async (seed) => {
  const it = await settledCluster(seed, 3)
  const { world } = it
  const { random } = world
  const stream = await create(it, 4)
  const ranges = () => it.up.flatMap(({ node }) => node!.ranges.led('stream'))
  await until(it, () => ranges().length === 1 && votersOf(ranges()[0]!).length === 3)
  await world.resolve(leaderOf(it)!.node!.ranges.store.split('stream', Buffer.from(partitionName(stream, 2))))
  const got: StreamRecord[] = []
  const resume = async () => {
    const { readers } = streamsOf(it.up[random.below(3)]!)
    const stamp = (got.at(-1)?.stamp ?? 0) + 1
    const start = { timeMs: Math.floor(stamp / 1_000), micros: stamp % 1_000 }
    const position = await world.resolve(readers.locate(stream, start))
    return new Consumer(readers, stream, { position, credit: 0, isOrdered: true })
  }
  let recorded = 0
  let moves = 0
  for (let round = 0; round < 30; round++) {
    const consumer = await resume()
    consumer.grant(1 + random.below(250))
    for (let step = 0; step < 10; step++) {
      for (let count = random.below(10); count > 0; count--) {
        void append(it.up[random.below(3)]!, stream, `d/${random.below(20)}`, NO_BYTES).then(() => recorded++)
      }
      await world.run(random.below(5))
    }
    if (round % 3 === 0) moves += transferLeadership(it)
    if (round % 2 === 1) await world.run(100)
    got.push(...consumer.got)
    consumer.reader.close()
  }
  await world.run(3_000)
  const last = await resume()
  last.grant(Number.POSITIVE_INFINITY)
  await world.run(1_000)
  const all = await queryAll(it, it.up[0]!, stream, null, false)
  expect(all).toHaveLength(recorded)
  expect(offsetsOf([...got, ...last.got])).toEqual(offsetsOf(all))
  expect(new Set(all.map(({ timeMs }) => timeMs)).size).toBeLessThan(all.length / 2)
  expect(got.length).toBeGreaterThan(all.length / 2)
  expect(moves).toBeGreaterThan(5)

  // The idle partitions are asked at once, so the order costs a live record little simulated time.
  const count = last.got.length
  await world.resolve(append(it.up[0]!, stream, 'd/0', NO_BYTES))
  await world.runUntil(() => last.got.length > count, 20)
})
