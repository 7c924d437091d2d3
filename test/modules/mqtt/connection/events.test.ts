import { expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { identityOf } from '../session/values.ts'
import { Harness } from './harness.ts'

/** Returns the events since the last call, in order, as one line each. */
function eventLines(harness: Harness): string[] {
  return harness.events.splice(0).map(({ type, clientId, detail }) => {
    const { topic, filter, qos, receivers, reason, packetId } = detail
    const words = [topic ?? filter, qos === undefined ? undefined : `q${qos}`, reason]
    if (receivers !== undefined) words.push(`to=${receivers}`)
    if (packetId !== undefined && packetId !== 0) words.push('id')
    return [clientId, type, ...words.filter((word) => word !== undefined)].join(' ')
  })
}

test('each step of a message emits an event if per-message events are enabled', async () => {
  const harness = await new Harness({ eachMessage: true }).start()
  const subscriber = await harness.subscriber('a', 2, { clientId: 's' })
  const publisher = await harness.connect({ clientId: 'p' })
  eventLines(harness)
  publisher.publish('a', 'x')
  await subscriber.expect('publish')
  expect(eventLines(harness)).toEqual(['s deliver.sent a q0', 'p publish.routed a q0 to=1'])
  publisher.publish('a', 'x', { qos: 1 })
  await publisher.expect('puback')
  subscriber.ack('puback', (await subscriber.expect('publish')).packetId)
  await harness.settle()
  expect(eventLines(harness)).toEqual([
    's deliver.sent a q1 id',
    'p publish.routed a q1 to=1',
    'p publish.acknowledged a q1 to=1',
    's deliver.acknowledged id',
  ])
  const id = publisher.publish('a', 'x', { qos: 2 })
  await publisher.expect('pubrec')
  publisher.ack('pubrel', id)
  const { packetId } = await subscriber.expect('publish')
  subscriber.ack('pubrec', packetId)
  await subscriber.expect('pubrel')
  subscriber.ack('pubcomp', packetId)
  await harness.settle()
  expect(eventLines(harness).filter((line) => line.startsWith('s '))).toEqual([
    ...['s deliver.sent a q2 id', 's deliver.received id', 's deliver.acknowledged id'],
  ])
})

test('connecting, subscribing and disconnecting emit events', async () => {
  const harness = await new Harness({ auth: { authenticate: onlyNews } }).start()
  const client = await harness.connect({ clientId: 'c' })
  const subscriptions = ['news', 'secret'].map((filter) => ({ ...subscription, filter }))
  client.send({ type: 'subscribe', packetId: 1, subscriptions, properties: {} })
  await client.expect('suback')
  client.send({ type: 'unsubscribe', packetId: 2, filters: ['news', 'other'], properties: {} })
  await client.expect('unsuback')
  client.send({ type: 'disconnect', reasonCode: 0, properties: {} })
  await client.expectClose()
  expect(eventLines(harness).filter((line) => !line.includes('retain'))).toEqual([
    ...['c session.started', 'c client.connected'],
    ...['c subscribe.acknowledged news q1', 'c subscribe.denied secret q1', 'c unsubscribe.acknowledged news'],
    ...['c client.disconnected by-client', 'c session.stopped disconnected'],
  ])
})

const STORED = { clientId: 's', cleanStart: false, properties: { sessionExpiryInterval: 60 } }

test('resuming a session and re-authenticating emit events', async () => {
  const authenticateExtended = async () => ({ result: 'accepted', identity: identityOf(), data: null }) as const
  const harness = await new Harness({ auth: { authenticateExtended } }).start()
  await harness.connect(STORED)
  const properties = { authenticationMethod: 'token' }
  const client = await harness.connect({ ...STORED, properties: { ...STORED.properties, ...properties } })
  expect(harness.eventsOf('session.resumed')).toMatchObject([{ clientId: 's', detail: { expirySeconds: 60 } }])
  eventLines(harness)
  client.send({ type: 'auth', reasonCode: 0x19, properties })
  await client.expect('auth')
  expect(eventLines(harness)).toEqual(['s client.authenticated-again'])
})

test('a failed subscription and a message refused by its subscriber emit events', async () => {
  const harness = await new Harness({ settings: { wildcardSubscriptionEnabled: false } }).start()
  const client = await harness.subscriber('a', 1, { clientId: 'c', version: 5 })
  const old = await harness.connect({ clientId: 'o', version: 4 })
  eventLines(harness)
  await old.subscribe('a/#', 1)
  old.publish('a', 'x', { qos: 1 })
  client.ack('puback', (await client.expect('publish')).packetId, 0x80)
  await harness.settle()
  expect(eventLines(harness)).toEqual(['o subscribe.failed a/# q1 unsupported', 'c deliver.refused id'])
})

test('a publisher that disconnects before its acknowledgement emits an event', async () => {
  const harness = await new Harness({ eachMessage: true }).start()
  await harness.subscriber('a', 1, STORED)
  const publisher = await harness.connect({ clientId: 'p' })
  harness.inbox.inserts.shut()
  publisher.publish('a', 'x', { qos: 1 })
  await harness.until(() => harness.inbox.inserts.waiting === 1)
  publisher.transport.close(new Error('reset'))
  harness.inbox.inserts.open()
  await harness.settle()
  expect(eventLines(harness).filter((line) => line.startsWith('p publish.'))).toEqual([
    ...['p publish.routed a q1 to=1', 'p publish.acknowledgement-lost a q1 to=1'],
  ])
})

test('a message that cannot be queued emits an event, even without per-message events', async () => {
  const harness = await new Harness().start()
  await harness.subscriber('a', 1, STORED)
  const publisher = await harness.connect({ clientId: 'p' })
  eventLines(harness)
  harness.inbox.insertError = new BrokerError('NO_QUORUM', 'No majority')
  publisher.publish('a', 'x')
  await harness.settle()
  expect(eventLines(harness)).toEqual(['p deliver.failed a q0 unavailable', 'p message.dropped a q0 unavailable'])
  publisher.publish('a', 'x', { qos: 1 })
  await harness.settle()
  expect(eventLines(harness)).toEqual(['p publish.failed a q1 unavailable', 'p deliver.failed a q1 unavailable'])
})

test('setting and clearing a retained message emit events', async () => {
  const harness = await new Harness().start()
  const publisher = await harness.connect({ clientId: 'p' })
  eventLines(harness)
  for (const payload of ['x', '']) publisher.publish('a', payload, { retain: true })
  await harness.settle()
  expect(eventLines(harness)).toEqual(['p retain.stored a', 'p retain.cleared a'])
})

const subscription = { qos: 1, noLocal: false, retainAsPublished: false, retainHandling: 0 } as const

function onlyNews() {
  const permissions = {
    all: false,
    publish: () => true,
    subscribe: (filter: string) => filter === 'news',
    receive: () => true,
  }
  return { result: 'accepted' as const, identity: { ...identityOf(), permissions } }
}
