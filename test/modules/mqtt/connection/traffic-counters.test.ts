import { expect, test } from 'vitest'
import type { TenantId } from '../../../../src/domain/ids.ts'
import { TenantTraffic } from '../../../../src/mqtt/index.ts'
import { identityOf, messageOf } from '../session/values.ts'
import { Harness } from './harness.ts'

/** Each user is its own tenant. */
const byUser = {
  authenticate: ({ username }: { username: string | null }) =>
    ({ result: 'accepted', identity: identityOf({ tenant: username as TenantId }) }) as const,
}

test('messages are counted by tenant, QoS and direction, as they are on the wire', async () => {
  const harness = await new Harness({ auth: byUser }).start()
  const figure = (name: string, labels = {}) => harness.metric(`flockmq_tenant_${name}`, labels)
  const [ann, bob] = [{ username: 'ann' }, { username: 'bob' }]
  const near = await harness.subscriber('t', 1, ann)
  const old = await harness.subscriber('t', 0, { ...ann, version: 4 })
  await harness.subscriber('t', 0, bob)
  const publisher = await harness.connect({ ...ann, version: 4 })
  // 2 of header, 3 of topic, 5 of payload; in one read, so that they travel as one run.
  publisher.send(...[1, 2, 3].map(() => publisher.publishOf('t', 'hello')))
  await harness.settle()
  publisher.publish('t', 'hello', { qos: 1 })
  await publisher.expect('puback')
  near.ack('puback', 1)
  await harness.settle()
  expect([near.payloads().length, old.payloads().length]).toEqual([4, 4])

  expect(figure('received_messages_total', { tenant: 'ann', qos: '0' })).toBe(3)
  expect(figure('received_message_bytes_total', { tenant: 'ann', qos: '0' })).toBe(30)
  expect(figure('received_messages_total', { tenant: 'ann', qos: '1' })).toBe(1)
  expect(figure('received_message_bytes_total', { tenant: 'ann', qos: '1' })).toBe(12)
  expect(figure('sent_messages_total', { tenant: 'ann', qos: '0' })).toBe(7)
  // Version 5 has one more byte, for properties.
  expect(figure('sent_message_bytes_total', { tenant: 'ann', qos: '0' })).toBe(3 * 11 + 4 * 10)
  expect(figure('sent_message_bytes_total', { tenant: 'ann', qos: '1' })).toBe(13)
  expect(figure('fanout_messages_total', { tenant: 'ann', to: 'subscribers' })).toBe(8)
  expect(figure('answers_total', { tenant: 'ann' })).toBe(1)
  expect(figure('acknowledgements_timed_total', { tenant: 'ann' })).toBe(1)
  expect(figure('transient_subscriptions', { tenant: 'ann' })).toBe(2)
  expect(figure('subscribes_total', { tenant: 'bob', session: 'transient' })).toBe(1)
  expect(figure('received_messages_total', { tenant: 'bob' })).toBeNaN()
  expect(figure('sent_messages_total', { tenant: 'bob' })).toBeNaN()
  // The node's metrics are the sums over all tenants.
  expect(harness.metric('flockmq_mqtt_publish_received_total', { qos: '0' })).toBe(3)
  expect(harness.metric('flockmq_mqtt_publish_sent_total', { qos: '0' })).toBe(7)
})

test('the totals follow a tenant that was idle, and a PINGREQ wakes neither its quotas nor its usage', async () => {
  const harness = await new Harness({ auth: byUser }).start()
  const { traffic, quotas } = harness
  quotas.start()
  const ann = 'ann' as TenantId
  const expectTotals = async (expected: object) => {
    await harness.pass(3_000)
    const sums = {
      bytesRead: traffic.sum((each) => each.bytesRead),
      bytesWritten: traffic.sum((each) => each.bytesWritten),
    }
    expect(traffic.totals()).toMatchObject({ ...sums, ...expected })
  }
  const client = await harness.subscriber('t', 1, { username: ann })
  await expectTotals({ connections: 1, subscriptions: 1 })
  traffic.meter.take()
  client.send({ type: 'pingreq' })
  await client.expect('pingresp')
  expect([quotas.of(ann).isActive, traffic.meter.take().tallies.size]).toEqual([false, 0])
  await expectTotals({ inFlight: 0 })
  client.publish('t', 'hello', { qos: 1 })
  await expectTotals({ inFlight: 1, received: [0, 1, 0], sent: [0, 1, 0] })
  client.send({ type: 'disconnect', reasonCode: 0, properties: {} })
  await expectTotals({ connections: 0, subscriptions: 0, inFlight: 0 })
})

test('connections, retained messages and queues', async () => {
  const harness = await new Harness().start()
  const figure = (name: string, labels = {}) => harness.metric(`flockmq_tenant_${name}`, labels)
  const publisher = await harness.connect()
  publisher.publish('kept', 'four', { retain: true })
  const sleeper = await harness.connect({ clientId: 'sleeper', properties: { sessionExpiryInterval: 60 } })
  await sleeper.subscribe('#', 1)
  await harness.until(() => sleeper.payloads().length === 1)
  publisher.publish('t', 'sixsix', { qos: 1 })
  await publisher.expect('puback')
  const entry = {
    sequence: 1,
    packetId: 2,
    dup: true,
    released: false,
    retain: false,
    standing: false,
    subscriptionIds: [],
  }
  harness.inbox.sinks.get('sleeper')!.entries([{ ...entry, qos: 1, message: messageOf() }])
  expect(figure('retain_sets_total')).toBe(1)
  expect(figure('retain_set_bytes_total')).toBe(4)
  expect(figure('retain_reads_total')).toBe(1)
  expect(figure('retain_matched_messages_total')).toBe(1)
  expect(figure('fanout_messages_total', { to: 'queues' })).toBe(1)
  expect(figure('fanout_bytes_total', { to: 'queues' })).toBe(6)
  expect(figure('fanout_messages_total', { to: 'subscribers' })).toBeNaN()
  expect(figure('resent_messages_total')).toBe(1)
  expect(figure('subscribes_total', { session: 'persistent' })).toBe(1)
  expect(figure('connections')).toBe(2)
  await harness.run(300)
  expect(figure('in_flight_messages')).toBe(1)
  sleeper.transport.close()
  await harness.settle()
  expect([figure('connections'), figure('connects_total'), figure('disconnects_total')]).toEqual([1, 2, 1])
  expect(harness.metric('flockmq_mqtt_disconnects_total', { reason: 'connection-lost' })).toBe(1)
  expect(figure('read_bytes_total')).toBeGreaterThan(20)
  expect(figure('written_bytes_total')).toBeGreaterThan(20)
})

test('tenants beyond the bound are counted together', () => {
  const traffic = new TenantTraffic(2)
  const names = ['a', 'b', 'c', 'd', 'a', 'c']
  for (const name of names) traffic.of(name as TenantId).receive(name as TenantId, 0, 1, 10)
  const seen: Record<string, number> = {}
  const counter = (name: string, _help: string, value: number, { tenant = '' } = {}) => {
    if (name === 'flockmq_tenant_received_messages_total') seen[tenant] = value
  }
  traffic.collect({ counter, gauge() {}, histogram() {} })
  expect(seen).toEqual({ a: 2, b: 1, '(other)': 3 })
  expect(traffic.sum(({ receivedBytes }) => receivedBytes[0]!)).toBe(60)
})

test('idle tenants are evicted to make room, and stay in the node totals', () => {
  const traffic = new TenantTraffic(3)
  const of = (name: string) => traffic.of(name as TenantId)
  const ticks = (count: number) => {
    for (let i = 0; i < count; i++) traffic.endTick()
  }
  const figures = () => [
    traffic.sum(({ connects }) => connects),
    traffic.sum(({ received }) => received[1]!),
    traffic.merged(({ publishLatency }) => publishLatency).count,
  ]
  for (const name of ['stays', 'publishes', 'goes', 'late']) {
    of(name).connections++
    of(name).connects++
    of(name).receive(name as TenantId, 1, 2, 10)
    of(name).publishLatency.observe(0.1)
  }
  expect(figures()).toEqual([4, 8, 4])
  for (const name of ['publishes', 'goes', 'late']) of(name).connections--
  ticks(2_000)
  of('publishes').receive('publishes' as TenantId, 1, 1, 10) // without a client: as the API does
  ticks(500)
  expect([...traffic.tenants()].map(([name]) => name)).toEqual(['stays', 'publishes'])
  expect(figures()).toEqual([4, 9, 4])
  of('new').receive('new' as TenantId, 1, 1, 10)
  expect([...traffic.tenants()].map(([name]) => name)).toEqual(['stays', 'publishes', 'new'])
  expect(figures()).toEqual([4, 10, 4])
})
