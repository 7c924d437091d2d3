import { expect, test } from 'vitest'
import type { TenantId } from '../../../src/base/ids.ts'
import type { TenantSettings } from '../../../src/plugin/index.ts'
import { type Client, Harness } from './harness.ts'

async function start(settings: Partial<TenantSettings>): Promise<Harness> {
  const broker = await new Harness({ settings }).start()
  broker.quotas.start()
  return broker
}

/** What the tenant was told it used up. */
const exceeded = (broker: Harness) => broker.eventsOf('tenant.quota').map(({ detail }) => detail.resource)

/** Reason codes of CONNACKs so far; null: none came. */
async function connacks(broker: Harness, clients: readonly Client[], afterMs: number) {
  await broker.run(afterMs)
  await broker.settle()
  return clients.map((client) => client.arrived().find((packet) => packet.type === 'connack')?.reasonCode ?? null)
}

test('CONNECTs over the rate wait for their turn; who would wait too long gets 0x9F, with 3.x a close', async () => {
  const broker = await start({ connectsPerSecondMax: 4 })
  const clients = Array.from({ length: 36 }, (_, i) => broker.begin({ version: i === 7 ? 4 : 5 }))
  expect(await connacks(broker, clients, 900)).toEqual([...Array(5).fill(0), ...Array(31).fill(null)])
  expect(await connacks(broker, clients, 7_000)).not.toContain(0x9f)
  expect(await connacks(broker, clients, 400)).toEqual([0, 0, 0, 0, 0, 0x9f, 0x9f, null, ...Array(28).fill(0)])
  expect(clients.flatMap(({ closed }, i) => (closed ? [i] : []))).toEqual([5, 6, 7])
  expect(exceeded(broker)).toEqual(['connectsPerSecond'])
})

test('a new CONNECT goes before those that have waited so long that they may have left', async () => {
  const broker = await start({ connectsPerSecondMax: 4 })
  for (let i = 0; i < 30; i++) broker.begin()
  await broker.run(2_100)
  expect(await connacks(broker, [broker.begin()], 300)).toEqual([0])
})

test('those that wait are let in when the limit is taken away', async () => {
  const broker = await start({ connectsPerSecondMax: 1 })
  const clients = Array.from({ length: 20 }, () => broker.begin())
  await broker.run(100)
  broker.settings.set(null, { connectsPerSecondMax: 0 })
  expect(await connacks(broker, clients, 1_500)).toEqual(Array(20).fill(0))
})

test('those that wait go on one by one, not all of a tick at once', async () => {
  const broker = await start({ connectsPerSecondMax: 100 })
  const clients = Array.from({ length: 100 }, () => broker.begin())
  const accepted = async (afterMs: number) =>
    (await connacks(broker, clients, afterMs)).filter((code) => code === 0).length
  const before = await accepted(200)
  for (let step = 1; step <= 10; step++) expect(await accepted(10)).toBe(before + step)
})

test('one connection too many gets 0x97, until another one leaves', async () => {
  const broker = await start({ connectionsMax: 2 })
  const first = await broker.connect()
  await broker.connect()
  expect((await broker.begin().expect('connack')).reasonCode).toBe(0x97)
  const old = broker.begin({ version: 4 })
  await old.expectClose()
  expect(old.lines()).toEqual([])
  first.send({ type: 'disconnect', reasonCode: 0, properties: {} })
  await first.expectClose()
  await broker.settle()
  expect((await broker.connect()).closed).toBe(false)
})

test('subscriptions over their number get 0x97; the same filter again is none more', async () => {
  const broker = await start({ transientSubscriptionsMax: 2, sharedSubscriptionsMax: 1 })
  const client = await broker.connect()
  const codes = []
  for (const filter of ['$share/g/a', '$share/g/b', 'a', 'a', 'b']) codes.push(await client.subscribe(filter))
  expect(codes).toEqual([0, 0x97, 0, 0, 0x97])
})

test('SUBSCRIBEs over the rate wait, then get 0x97; an UNSUBSCRIBE waits as long as it takes', async () => {
  const broker = await start({ transientSubscribesPerSecondMax: 2, transientUnsubscribesPerSecondMax: 1 })
  const clients = await Promise.all(Array.from({ length: 5 }, () => broker.connect()))
  const codes = clients.map((each) => each.subscribe('f0'))
  await broker.run(1_200)
  expect(await Promise.all(codes)).toEqual([0, 0, 0, 0x97, 0x97])
  const client = clients[0]!
  const unsubscribe = (packetId: number) =>
    client.send({ type: 'unsubscribe', packetId, filters: ['f0'], properties: {} })
  for (let i = 100; i < 104; i++) unsubscribe(i)
  await broker.run(900)
  await broker.settle()
  expect(client.lines().filter((line) => line.startsWith('unsuback')).length).toBeLessThan(3)
  await broker.run(4_000)
  await broker.settle()
  expect(client.lines().filter((line) => line.startsWith('unsuback'))).toHaveLength(4)
})

async function publishFor(broker: Harness, publisher: Client, messages: number): Promise<void> {
  publisher.send(...Array.from({ length: messages }, (_, i) => publisher.publishOf('a', `${i}`)))
  await broker.settle()
}

test('publishers over the rate are read more slowly: nothing is lost, all comes in order', async () => {
  const broker = await start({ inboundMessagesPerSecondMax: 100 })
  const subscriber = await broker.subscriber('a')
  const publisher = await broker.connect()
  await publishFor(broker, publisher, 300)
  const got = subscriber.payloads()
  expect(got.length).toBeLessThan(40)
  for (let second = 1; second <= 3; second++) {
    await broker.run(1_000)
    await broker.settle()
    got.push(...subscriber.payloads())
    if (second < 3) expect(Math.abs(got.length - 100 * second)).toBeLessThan(35)
  }
  expect(got).toEqual(Array.from({ length: 300 }, (_, i) => `${i}`))
  expect(exceeded(broker)).toEqual(['inboundMessagesPerSecond'])
})

test('a client that is held up is not taken for silent, and its other packets are answered', async () => {
  const broker = await start({ inboundMessagesPerSecondMax: 1 })
  const publisher = await broker.connect({ keepAliveSeconds: 1 })
  await publishFor(broker, publisher, 20)
  await broker.run(5_000)
  expect(publisher.closed).toBe(false)
  const other = await broker.connect()
  other.send({ type: 'pingreq' })
  await other.expect('pingresp')
})

test('what is sent on over the rate is dropped for its subscribers, and counted', async () => {
  const broker = await start({ transientFanoutBytesPerSecondMax: 10_000 })
  const subscriber = await broker.subscriber('a')
  const publisher = await broker.connect()
  for (let i = 0; i < 20; i++) publisher.publish('a', Buffer.alloc(1_000), i % 2 ? { qos: 1 } : {})
  await broker.settle()
  const got = subscriber.payloads().length
  expect(got).toBeGreaterThan(1)
  expect(got).toBeLessThan(5)
  expect(broker.metric('flockmq_mqtt_dropped_total', { reason: 'quota' })).toBe(20 - got)
  const dropped = broker.eventsOf('message.dropped')
  expect(dropped.reduce((sum, { detail }) => sum + Number(detail.count ?? 1), 0)).toBe(20 - got)
})

test('retained messages are set no faster than they may be', async () => {
  const broker = await start({ retainSetsPerSecondMax: 10 })
  const publisher = await broker.connect()
  publisher.send(...Array.from({ length: 30 }, (_, i) => publisher.publishOf(`r/${i}`, 'x', { retain: true })))
  await broker.settle()
  expect(broker.retain.topics.size).toBeLessThan(8)
  await broker.run(4_000)
  await broker.settle()
  expect(broker.retain.topics.size).toBe(30)
})

test('a publisher whose messages would overfill the stored sessions of its tenant is told', async () => {
  const broker = await start({ persistentSessionBytesMax: 10 })
  await broker.subscriber('a', 1, { clientId: 'stored', properties: { sessionExpiryInterval: 60 } })
  const publisher = await broker.connect()
  for (const payload of ['short', 'longer than ten bytes']) publisher.publish('a', payload, { qos: 1 })
  expect([(await publisher.expect('puback')).reasonCode, (await publisher.expect('puback')).reasonCode]).toEqual([
    0, 0x97,
  ])
  expect(broker.inbox.inserted).toHaveLength(1)
})

test('copies for queues and their bytes slow publishers down', async () => {
  const broker = await start({ persistentFanoutBytesPerSecondMax: 1_000 })
  await broker.subscriber('a', 1, { clientId: 'stored', properties: { sessionExpiryInterval: 60 } })
  const publisher = await broker.connect()
  for (let i = 0; i < 30; i++) publisher.publish('a', Buffer.alloc(100), { qos: 1 })
  await broker.settle()
  expect(broker.inbox.inserted.length).toBeLessThan(8)
  await broker.run(4_000)
  await broker.settle()
  expect(broker.inbox.inserted).toHaveLength(30)
})

test('a throttle plugin that says no has the effect of a limit that is reached', async () => {
  const denied = new Set<string>(['retainTopics', 'transientSubscriptions', 'persistentSessions'])
  const broker = await new Harness({ throttle: { hasResource: (_tenant, resource) => !denied.has(resource) } }).start()
  broker.quotas.start()
  const client = await broker.connect()
  expect(await client.subscribe('a')).toBe(0x97)
  client.publish('r', 'x', { qos: 1, retain: true })
  expect((await client.expect('puback')).reasonCode).toBe(0x97)
  const stored = broker.begin({ clientId: 'stored', properties: { sessionExpiryInterval: 60 } })
  expect((await stored.expect('connack')).reasonCode).toBe(0x97)
  denied.add('inboundMessagesPerSecond')
  client.publish('a', 'x', { qos: 1 })
  await client.expect('puback')
  await broker.run(200)
  client.publish('a', 'waits', { qos: 1 })
  await broker.settle()
  expect(client.arrived()).toEqual([])
  denied.clear()
  await broker.run(400)
  expect((await client.expect('puback')).reasonCode).toBe(0x10)
  expect(await client.subscribe('a')).toBe(0)
})

const STORED = { properties: { sessionExpiryInterval: 60 } }

test('filters of persistent sessions are limited by their number and by the second', async () => {
  const few = await start({ persistentSubscriptionsMax: 1 })
  const client = await few.connect(STORED)
  expect([await client.subscribe('a'), await client.subscribe('b'), await client.subscribe('a')]).toEqual([0, 0x97, 0])
  const slow = await start({ persistentSubscribesPerSecondMax: 1 })
  const clients = await Promise.all(Array.from({ length: 4 }, () => slow.connect(STORED)))
  const codes = clients.map((each) => each.subscribe('a'))
  await slow.run(1_200)
  expect((await Promise.all(codes)).filter((code) => code === 0x97).length).toBeGreaterThan(0)
})

test('what persistent sessions unsubscribe waits for its own rate', async () => {
  const broker = await start({ persistentUnsubscribesPerSecondMax: 1 })
  const client = await broker.connect(STORED)
  for (let packetId = 1; packetId <= 4; packetId++) {
    client.send({ type: 'unsubscribe', packetId, filters: ['a'], properties: {} })
  }
  await broker.run(900)
  await broker.settle()
  expect(client.lines().length).toBeLessThan(3)
  await broker.run(4_000)
  await broker.settle()
  expect(client.lines()).toHaveLength(4)
})

test.each([
  ['retainMatchesPerSecondMax', 1],
  ['retainMatchBytesPerSecondMax', 1_000],
] as const)('retained messages are read no faster than %s', async (name, limit) => {
  const broker = await start({ [name]: limit })
  const publisher = await broker.connect()
  publisher.publish('a', Buffer.alloc(1_000), { retain: true })
  await broker.settle()
  const subscribers = [await broker.subscriber('a'), await broker.subscriber('a')]
  await broker.settle()
  const got = () => subscribers.map((each) => each.arrived().length)
  expect(got()).toEqual([1, 0])
  await broker.run(1_500)
  await broker.settle()
  expect(got()).toEqual([1, 1])
})

test('a tenant whose clients hold all the memory it may have gets no more of them', async () => {
  const broker = await start({ sessionMemoryBytesMax: 1_000 })
  await broker.connect()
  broker.quotas.of('default' as TenantId).totals.sessionMemoryBytes.setOwn(1_000)
  expect((await broker.begin().expect('connack')).reasonCode).toBe(0x97)
})

test.each([
  ['inboundBytesPerSecondMax', {}],
  ['retainSetBytesPerSecondMax', { retain: true }],
] as const)('bytes count too: %s', async (name, fields) => {
  const broker = await start({ [name]: 1_000 })
  const publisher = await broker.connect()
  const subscriber = await broker.subscriber('a')
  for (let i = 0; i < 20; i++) publisher.publish('a', Buffer.alloc(100), { qos: 1, ...fields })
  await broker.settle()
  const early = subscriber.payloads().length
  expect(early).toBeLessThan(6)
  await broker.run(4_000)
  await broker.settle()
  expect(early + subscriber.payloads().length).toBe(20)
})
