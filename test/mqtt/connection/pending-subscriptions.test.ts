/** What a clean session's subscription gets of the messages that its process accepts before the SUBACK. */
import { expect, test } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import type { Packet } from '../../../src/mqtt/codec/index.ts'
import { Harness, type HarnessOptions } from './harness.ts'
import { holdRoutes, subscribeOf } from './held-routes.ts'

const UNSUBSCRIBE: Packet = { type: 'unsubscribe', packetId: 9, filters: ['a'], properties: {} }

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

test('an overlapping subscription gets one copy without delay, and never before an earlier message', async () => {
  const { client, routes, publish, seen } = await start()
  client.send(subscribeOf(1, '#'))
  for (const topic of ['a', 'b']) await publish(topic, `${topic}1`)
  client.send(subscribeOf(2, 'a'))
  await publish('a', 'a2')
  await routes.commit('a')
  await publish('a', 'a3')
  await routes.commit('#')
  expect(seen()).toEqual(['suback', 'a1', 'a2', 'a3', 'suback', 'b1'])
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
  expect(seen()).toEqual(['unsuback', 'suback', 'c'])
})

test('a filter that is removed and added again waits for its second SUBACK', async () => {
  const { client, routes, publish, seen } = await start()
  client.send(subscribeOf(1, 'a'), UNSUBSCRIBE, subscribeOf(2, 'a'))
  await routes.commit('a')
  await publish('a', '1')
  await routes.commit('a')
  expect(seen()).toEqual(['unsuback', 'suback', 'suback', '1'])
})

test('above the limit, the newest messages are kept, and an expired one is not sent', async () => {
  const { harness, client, routes, publish } = await start({ options: { outputBytesPerConnectionMax: 100_000 } })
  client.send(subscribeOf(1, 'a'))
  for (let i = 0; i < 20; i++) await publish('a', `${i}`.padEnd(10_000))
  await publish('a', '20', { properties: { messageExpiryInterval: 1 } })
  await harness.run(2_000)
  await routes.commitAll()
  expect(client.payloads().map(Number)).toEqual([16, 17, 18, 19])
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

test('held messages are sent if the read is slow', async () => {
  const { harness, client, read } = await startWithSlowRead()
  await harness.run(300)
  await read()
  expect(client.payloads()).toEqual(['early', 'late'])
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
  const { client, routes, publish, seen } = await startWithSlowRead()
  const packet = subscribeOf(2, 'b')
  if (packet.type === 'subscribe') Object.assign(packet.subscriptions[0]!, { retainHandling: 2 })
  client.send(packet)
  await publish('b', 'b')
  await routes.commitAll()
  expect(seen()).toContain('b')
})
