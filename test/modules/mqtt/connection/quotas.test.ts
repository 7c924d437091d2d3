import { expect, test } from 'vitest'
import type { TenantId } from '../../../../src/domain/ids.ts'
import type { TenantSettings } from '../../../../src/plugin/index.ts'
import { type Client, Harness } from './harness.ts'

async function start(settings: Partial<TenantSettings>): Promise<Harness> {
  const broker = await new Harness({ settings }).start()
  broker.quotas.start()
  return broker
}

/** The resources named in `tenant.quota` events so far. */
const exceeded = (broker: Harness) => broker.eventsOf('tenant.quota').map(({ detail }) => detail.resource)

/** Returns each client's CONNACK reason code, or null if it has none yet. */
async function connacks(broker: Harness, clients: readonly Client[], afterMs: number) {
  await broker.run(afterMs)
  await broker.settle()
  return clients.map((client) => client.arrived().find((packet) => packet.type === 'connack')?.reasonCode ?? null)
}

test('CONNECTs over the rate wait, and get 0x9F (3.x: a close) if the wait is too long', async () => {
  const broker = await start({ connectsPerSecondMax: 4 })
  const clients = Array.from({ length: 36 }, (_, i) => broker.begin({ version: i === 7 ? 4 : 5 }))
  expect(await connacks(broker, clients, 900)).toEqual([...Array(5).fill(0), ...Array(31).fill(null)])
  expect(await connacks(broker, clients, 7_000)).not.toContain(0x9f)
  expect(await connacks(broker, clients, 400)).toEqual([0, 0, 0, 0, 0, 0x9f, 0x9f, null, ...Array(28).fill(0)])
  expect(clients.flatMap(({ closed }, i) => (closed ? [i] : []))).toEqual([5, 6, 7])
  expect(exceeded(broker)).toEqual(['connectsPerSecond'])
})

test('a new CONNECT is served before those that have waited so long that they may have given up', async () => {
  const broker = await start({ connectsPerSecondMax: 4 })
  for (let i = 0; i < 30; i++) broker.begin()
  await broker.run(2_100)
  expect(await connacks(broker, [broker.begin()], 300)).toEqual([0])
})

test('waiting CONNECTs are accepted when the limit is removed', async () => {
  const broker = await start({ connectsPerSecondMax: 1 })
  const clients = Array.from({ length: 20 }, () => broker.begin())
  await broker.run(100)
  broker.settings.set(null, { connectsPerSecondMax: 0 })
  expect(await connacks(broker, clients, 1_500)).toEqual(Array(20).fill(0))
})

test('waiting CONNECTs resume one at a time, not all in one tick', async () => {
  const broker = await start({ connectsPerSecondMax: 100 })
  const clients = Array.from({ length: 100 }, () => broker.begin())
  const accepted = async (afterMs: number) =>
    (await connacks(broker, clients, afterMs)).filter((code) => code === 0).length
  const before = await accepted(260)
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

test('subscriptions over the quota get 0x97, but repeating a filter does not count again', async () => {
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

test('a rate-limited client does not time out, and its other packets are handled', async () => {
  const broker = await start({ inboundMessagesPerSecondMax: 1 })
  const publisher = await broker.connect({ keepAliveSeconds: 1 })
  await publishFor(broker, publisher, 20)
  await broker.run(5_000)
  expect(publisher.closed).toBe(false)
  const other = await broker.connect()
  other.send({ type: 'pingreq' })
  await other.expect('pingresp')
})

test('messages over the fan-out rate are dropped and counted', async () => {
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

test('setting retained messages is rate limited', async () => {
  const broker = await start({ retainSetsPerSecondMax: 10 })
  const publisher = await broker.connect()
  publisher.send(...Array.from({ length: 30 }, (_, i) => publisher.publishOf(`r/${i}`, 'x', { retain: true })))
  await broker.settle()
  expect(broker.retain.topics.size).toBeLessThan(8)
  await broker.run(4_000)
  await broker.settle()
  expect(broker.retain.topics.size).toBe(30)
})

test('a publish that would exceed the session storage quota is refused', async () => {
  const broker = await start({ persistentSessionBytesMax: 10 })
  await broker.subscriber('a', 1, { clientId: 'stored', properties: { sessionExpiryInterval: 60 } })
  const publisher = await broker.connect()
  for (const payload of ['short', 'longer than ten bytes']) publisher.publish('a', payload, { qos: 1 })
  expect([(await publisher.expect('puback')).reasonCode, (await publisher.expect('puback')).reasonCode]).toEqual([
    0, 0x97,
  ])
  expect(broker.inbox.inserted).toHaveLength(1)
})

test('the persistent fan-out rate slows publishers down', async () => {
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

test('a refusal by the throttle plugin acts like an exceeded quota', async () => {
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

test('filters of persistent sessions are limited in number and rate', async () => {
  const few = await start({ persistentSubscriptionsMax: 1 })
  const client = await few.connect(STORED)
  expect([await client.subscribe('a'), await client.subscribe('b'), await client.subscribe('a')]).toEqual([0, 0x97, 0])
  const slow = await start({ persistentSubscribesPerSecondMax: 1 })
  const clients = await Promise.all(Array.from({ length: 4 }, () => slow.connect(STORED)))
  const codes = clients.map((each) => each.subscribe('a'))
  await slow.run(1_200)
  expect((await Promise.all(codes)).filter((code) => code === 0x97).length).toBeGreaterThan(0)
})

test('UNSUBSCRIBE of a persistent session has its own rate limit', async () => {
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

test('a tenant at its session memory quota gets no new connections', async () => {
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
