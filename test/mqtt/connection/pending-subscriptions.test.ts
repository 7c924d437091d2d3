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
  expect(seen()).toEqual(['suback', '1', '2', 'old a/y'])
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
