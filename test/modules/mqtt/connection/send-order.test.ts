/** The place of a SUBSCRIBE in its connection's output, and the bounds on the wait behind it. */
import { expect, test, vi } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { DEFAULT_TENANT } from '../../../../src/domain/ids.ts'
import { thresholds } from '../../../../src/domain/thresholds.ts'
import type { Unsubscribe } from '../../../../src/mqtt/codec/index.ts'
import { type Live, UNQUEUED } from '../../../../src/mqtt/outbound/place.ts'
import {
  HOLD_MS_MAX,
  HOLD_TOTAL_MS_MAX,
  OTHERS_HOLD_MS_MAX,
  SendOrder,
} from '../../../../src/mqtt/outbound/send-order.ts'
import { unlimitedAccount } from '../memory/accounts.ts'
import { messageOf } from '../session/values.ts'
import { Harness, type HarnessOptions } from './harness.ts'
import { holdRoutes, subscribeOf } from './held-routes.ts'

const UNSUBSCRIBE: Unsubscribe = { type: 'unsubscribe', packetId: 9, filters: ['a'], properties: {} }

function liveOf(topic: string, sequence: number): Live {
  return { topic, timestamp: 2, publisher: 'p', subscriptionIds: [], sequence }
}

async function start(options: HarnessOptions = {}) {
  const harness = await new Harness(options).start()
  const client = await harness.connect()
  const publisher = await harness.connect()
  const publish = async (...args: Parameters<typeof publisher.publish>) => {
    publisher.publish(...args)
    await harness.settle()
  }
  const seen = () => client.arrived().map((packet) => (packet.type === 'publish' ? `${packet.payload}` : packet.type))
  return { harness, client, routes: holdRoutes(harness), publish, seen }
}

test.each([0, 1, 2] as const)('messages of QoS %i follow the SUBACK, in order', async (qos) => {
  const { client, routes, publish, seen } = await start()
  await publish('a/x', 'before', { qos })
  client.send(subscribeOf(1, 'a/+', 'b'))
  for (const topic of ['a/x', 'b', 'c', 'a/y']) await publish(topic, topic, { qos })
  await routes.commit('a/+')
  await publish('a/x', 'routed', { qos })
  expect(seen()).toEqual([])
  await routes.commit('b')
  await publish('b', 'after', { qos })
  expect(seen()).toEqual(['suback', 'a/x', 'b', 'a/y', 'routed', 'after'])
})

test('no older retained message follows a collected one, and none is sent twice', async () => {
  const { client, routes, publish, seen } = await start()
  for (const topic of ['a/x', 'a/y']) await publish(topic, `old ${topic}`, { retain: true })
  client.send(subscribeOf(1, 'a/#'))
  for (const payload of ['1', '2']) await publish('a/x', payload, { retain: true })
  await routes.commitAll()
  expect(seen()).toEqual(['suback', 'old a/y', '1', '2'])
})

test('an overlapping subscription gets one copy, and the messages keep their order across SUBSCRIBEs', async () => {
  const { client, routes, publish, seen } = await start()
  client.send(subscribeOf(1, '#'))
  for (const topic of ['a', 'b']) await publish(topic, `${topic}1`)
  client.send(subscribeOf(2, 'a'))
  await publish('a', 'a2')
  await routes.commit('a')
  await publish('a', 'a3')
  await routes.commit('#')
  expect(seen()).toEqual(['suback', 'suback', 'a1', 'b1', 'a2', 'a3'])
})

test('a subscription that is refused or removed delivers nothing, and delays no other client', async () => {
  const { harness, client, routes, publish, seen } = await start()
  const other = await harness.connect()
  other.send(subscribeOf(1, 'c'))
  await routes.commitAll()
  client.send(subscribeOf(1, 'a', 'b', 'c'))
  for (const topic of ['a', 'b', 'c']) await publish(topic, topic)
  expect(other.payloads()).toEqual(['c'])
  client.send(UNSUBSCRIBE)
  await routes.commit('b', new BrokerError('QUOTA_EXCEEDED', 'refused by the test'))
  await routes.commitAll()
  expect(seen()).toEqual(['suback', 'c', 'unsuback'])
})

test('a filter that is removed and added again waits for its second SUBACK', async () => {
  const { client, routes, publish, seen } = await start()
  client.send(subscribeOf(1, 'a'), UNSUBSCRIBE, subscribeOf(2, 'a'))
  await routes.commit('a')
  await publish('a', '1')
  await routes.commit('a')
  expect(seen()).toEqual(['unsuback', 'suback', 'suback', '1'])
})

async function routedFilters(harness: Harness): Promise<string[]> {
  const listed = harness.dist.routes(DEFAULT_TENANT, { limit: 10 })
  await harness.settle(50)
  return (await listed).routes.map(({ filter }) => filter)
}

test("a persistent session's old route stays until its earlier SUBSCRIBE has a route", async () => {
  const { harness, routes } = await start()
  const client = await harness.connect({ cleanStart: false, properties: { sessionExpiryInterval: 600 } })
  client.send(subscribeOf(1, 'a'))
  await harness.settle(50)
  await routes.commitAll()
  client.send(subscribeOf(2, '+'), UNSUBSCRIBE)
  await harness.settle(50)
  expect(await routedFilters(harness)).toEqual(['a'])
  await routes.commitAll()
  expect(await routedFilters(harness)).toEqual(['+'])
})

test('a removal that waits for an earlier route does not undo a later SUBSCRIBE', async () => {
  const { harness, routes } = await start()
  const client = await harness.connect({ cleanStart: false, properties: { sessionExpiryInterval: 600 } })
  client.send(subscribeOf(1, 'a'), UNSUBSCRIBE, subscribeOf(2, 'a'))
  await harness.settle(50)
  await routes.commitAll()
  expect(await routedFilters(harness)).toEqual(['a'])
})

test('a slow route delays no other subscription, until a message matches the new one', async () => {
  const { client, routes, publish, seen } = await start()
  client.send(subscribeOf(1, 'old'))
  await routes.commitAll()
  client.send(subscribeOf(2, 'new'))
  for (const topic of ['old', 'new', 'old']) await publish(topic, topic)
  expect(seen()).toEqual(['suback', 'old'])
  await routes.commitAll()
  expect(seen()).toEqual(['suback', 'old', 'suback', 'new', 'old'])
})

test('beyond the time limit, messages do not wait for a slow route', async () => {
  const { harness, client, routes, publish, seen } = await start()
  client.send(subscribeOf(1, 'a'))
  await publish('a', '1')
  await harness.run(HOLD_MS_MAX - 1)
  expect(seen()).toEqual([])
  await harness.run(1)
  await publish('a', '2')
  await routes.commitAll()
  expect(seen()).toEqual(['1', '2', 'suback'])
})

test('a pending subscription adds its QoS and its identifier to an overlapping one', async () => {
  const { client, routes, publish } = await start()
  const first = subscribeOf(1, '#')
  first.subscriptions[0]!.qos = 0
  client.send({ ...first, properties: { subscriptionIdentifier: 1 } })
  await routes.commitAll()
  client.send({ ...subscribeOf(2, 'a'), properties: { subscriptionIdentifier: 2 } })
  await publish('a', 'a', { qos: 1 })
  await routes.commitAll()
  const { qos, properties } = await client.expect('publish')
  expect([qos, properties.subscriptionIdentifiers!.toSorted()]).toEqual([1, [1, 2]])
})

test('the retained messages of each SUBSCRIBE come at its place', async () => {
  const { client, routes, publish } = await start()
  for (const topic of ['a', 'b']) await publish(topic, `stored ${topic}`, { retain: true })
  client.send(subscribeOf(1, 'a'))
  await publish('a', 'between')
  client.send(subscribeOf(2, 'b'))
  await publish('b', 'after')
  await routes.commit('b')
  await routes.commit('a')
  expect(client.payloads()).toEqual(['stored a', 'between', 'stored b', 'after'])
})

test('a retained message at QoS 0 passes those that wait for acknowledgements', async () => {
  const { harness, routes, publish } = await start()
  for (const topic of ['a/1', 'a/2', 'a/3']) await publish(topic, topic, { retain: true, qos: 1 })
  await publish('b', 'b', { retain: true })
  const client = await harness.connect({ properties: { receiveMaximum: 1 } })
  client.send(subscribeOf(1, 'a/+', 'b'))
  await routes.commitAll()
  expect(client.payloads()).toEqual(['a/1', 'b'])
})

test.each([
  [thresholds.filtersPerTurn, thresholds.filtersPerTurn],
  [thresholds.filtersPerTurn + 1, thresholds.filtersPerTurn],
])('of %i filters, %i are added in one turn, and no later packet passes the others', async (count, together) => {
  const { harness, client, routes } = await start()
  const filters = Array.from({ length: count }, (_, i) => `f/${i}`)
  client.send(subscribeOf(1, ...filters), { ...UNSUBSCRIBE, filters })
  await harness.settle()
  expect(routes.filters()).toEqual(filters.slice(0, together))
  await routes.commitAll()
  expect((await client.expect('suback')).reasonCodes).toEqual(filters.map(() => 1))
  expect((await client.expect('unsuback')).reasonCodes).toEqual(filters.map(() => 0))
  expect(harness.table.subscriptions).toBe(0)
})

/** Subscribes to a topic that has a retained message and a collected one. The retained store responds after `read()`. */
async function startWithSlowRead(options: HarnessOptions = {}) {
  const started = await start(options)
  const { harness, client, routes, publish } = started
  await publish('a', 'stored', { retain: true })
  const { retain } = harness
  const match = retain.match.bind(retain)
  let resume = (): void => {}
  const resumed = new Promise<void>((resolve) => {
    resume = resolve
  })
  retain.match = (...args) => resumed.then(() => match(...args))
  client.send(subscribeOf(1, 'a'))
  await publish('a', 'early')
  await routes.commitAll()
  await publish('a', 'late')
  const read = async () => {
    resume()
    await harness.settle()
  }
  return { ...started, read }
}

test('the retained message precedes the collected ones, and those behind them', async () => {
  const { publish, seen, read } = await startWithSlowRead()
  await read()
  await publish('a', 'after')
  expect(seen()).toEqual(['suback', 'stored', 'early', 'late', 'after'])
})

test('a retained message that is stored after the SUBACK does not overtake the held ones', async () => {
  const { publish, seen, read } = await startWithSlowRead()
  await publish('a', 'newer', { retain: true })
  await read()
  expect(seen()).toEqual(['suback', 'early', 'late', 'newer'])
})

test.each([
  [HOLD_MS_MAX - 1, ['stored', 'early', 'late']],
  [HOLD_MS_MAX, ['early', 'late']],
])('after a read of %i ms, the client has %j', async (ms, expected) => {
  const { harness, client, read } = await startWithSlowRead()
  await harness.run(ms)
  // This runs the other timers of the same instant.
  await harness.run(0)
  await read()
  expect(client.payloads()).toEqual(expected)
})

test.each([
  ['another subscription', 'b', 'b'],
  ['an overlapping subscription', '+', 'a'],
])('a message of %s ends the wait within 250 ms', async (_, filter, topic) => {
  const { harness, client, routes, publish } = await start()
  client.send(subscribeOf(1, filter))
  await routes.commitAll()
  harness.retain.pages.shut()
  client.send(subscribeOf(2, 'a'))
  await routes.commitAll()
  await publish('a', 'first')
  await publish(topic, 'second')
  await harness.run(OTHERS_HOLD_MS_MAX - 1)
  expect(client.payloads()).toEqual([])
  await harness.run(1)
  expect(client.payloads()).toEqual(['first', 'second'])
})

test.each([0, 1] as const)('a message at QoS %i expires while it is held', async (qos) => {
  const { harness, client, publish, read } = await startWithSlowRead()
  for (const messageExpiryInterval of [2, 60])
    await publish('a', `${messageExpiryInterval} s`, { qos, properties: { messageExpiryInterval } })
  const { now } = harness.clock
  vi.spyOn(harness.clock, 'now').mockImplementation(() => now.call(harness.clock) + 2_500)
  await read()
  const last = client.arrived().findLast((packet) => packet.type === 'publish')!
  expect(client.payloads()).toEqual(['stored', 'early', 'late', '60 s'])
  expect(last.properties.messageExpiryInterval).toBe(58)
})

test.each([
  [2_000, HOLD_MS_MAX + 2_000],
  [1_000_000, HOLD_TOTAL_MS_MAX],
])('%i retained messages that are sent meanwhile extend the wait to %i ms', async (count, ms) => {
  const { harness } = await start()
  const order = new SendOrder(harness.clock, 1_000, unlimitedAccount(), () => false)
  const place = order.begin(false)
  order.locate(place, 0)
  order.acknowledge(place)
  let isSent = false
  order.hold(liveOf('a', UNQUEUED), 0, () => (isSent = true))
  order.retainedSent += count
  await harness.run(ms - 1)
  expect(isSent).toBe(false)
  await harness.run(1)
  expect(isSent).toBe(true)
})

test('a SUBSCRIBE that finishes before its lookup still stands between the earlier and the later entries', async () => {
  const { harness } = await start()
  const order = new SendOrder(harness.clock, 1_000, unlimitedAccount(), () => false)
  const place = order.begin(false)
  order.addFilter(place, '+')
  order.acknowledge(place)
  order.finish(place)
  expect(order.passes(liveOf('earlier', 7))).toBe(true)
  order.locate(place, 7)
  expect(order.passes(liveOf('later', 8))).toBe(true)
  const isOvertaken = (topic: string) => order.sent.supersedes(messageOf({ topic, timestamp: 1 }), place, 0)
  expect([isOvertaken('earlier'), isOvertaken('later')]).toEqual([false, true])
})

test('below the limit in bytes, the retained message still comes first', async () => {
  const { client, publish, read } = await startWithSlowRead({ options: { outputBytesPerConnectionMax: 100_000 } })
  for (let i = 0; i < 4; i++) await publish('a', `${i}`.padEnd(10_000))
  await read()
  expect(client.payloads().map((payload) => payload.trim())).toEqual(['stored', 'early', 'late', '0', '1', '2', '3'])
})

test('held messages are sent before an UNSUBACK', async () => {
  const { harness, client, seen } = await startWithSlowRead()
  client.send(UNSUBSCRIBE)
  await harness.settle()
  expect(seen()).toEqual(['suback', 'early', 'late', 'unsuback'])
})

test('above the limit, held messages are sent and none is discarded', async () => {
  const { client, publish } = await startWithSlowRead({ options: { outputBytesPerConnectionMax: 100_000 } })
  const numbers = Array.from({ length: 20 }, (_, i) => `${i}`)
  for (const number of numbers) await publish('a', number.padEnd(10_000))
  expect(client.payloads().map((payload) => payload.trim())).toEqual(['early', 'late', ...numbers])
})

test('a subscription that asks for no retained messages does not wait for a read', async () => {
  const { harness, client, routes, publish, seen } = await start()
  harness.retain.pages.shut()
  const packet = subscribeOf(2, 'b')
  packet.subscriptions[0]!.retainHandling = 2
  client.send(packet)
  await publish('b', 'b')
  await routes.commitAll()
  expect(seen()).toEqual(['suback', 'b'])
})
