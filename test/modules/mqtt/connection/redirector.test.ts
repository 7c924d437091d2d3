import { expect, test } from 'vitest'
import { LIMIT_INITIAL } from '../../../../src/mqtt/admission/limit.ts'
import type { Packet } from '../../../../src/mqtt/codec/index.ts'
import { willOf } from '../session/values.ts'
import { type Client, Harness } from './harness.ts'

const order = { keep: 0, perSecond: 10, to: [] }
async function connected(harness: Harness, ...fields: Parameters<Harness['connect']>[0][]): Promise<Client[]> {
  const clients: Client[] = []
  for (const each of fields) {
    // Admission control admits only LIMIT_INITIAL clients until the clock advances.
    if (clients.push(await harness.connect(each)) % LIMIT_INITIAL === 0) await harness.run(100)
  }
  // The redirect request must be later than their CONNECTs.
  await harness.run(1)
  return clients
}

const closed = (clients: readonly Client[]) => clients.map((client) => client.closed)

test('respects the rate and the count, and redirects the first client immediately', async () => {
  const harness = await new Harness().start()
  const clients = await connected(harness, ...Array.from({ length: 20 }, () => ({})))
  const gone = () => closed(clients).filter(Boolean).length
  harness.server.redirector.begin({ ...order, count: 15 })
  await harness.run(0)
  expect(gone()).toBe(1)
  await harness.run(1_050)
  expect(gone()).toBe(11)
  expect(harness.server.redirector.progress).toEqual({ left: 4, moved: 11 })
  await harness.run(2_000)
  expect(gone()).toBe(15)
  expect(harness.server.redirector.progress).toEqual({ left: 0, moved: 15 })
  expect(harness.metric('flockmq_mqtt_moved_total')).toBe(15)
})

test('stops when only `keep` connections are left, whatever closed the others', async () => {
  const harness = await new Harness().start()
  const clients = await connected(harness, {}, {}, {}, {}, {}, {})
  harness.server.redirector.begin({ ...order, count: 4, keep: 3 })
  clients[5]!.send({ type: 'disconnect', reasonCode: 0, properties: {} })
  await harness.run(5_000)
  expect(harness.server.connections).toBe(3)
  expect(harness.server.redirector.progress.left).toBe(0)
})

test('clients that the balancer places are redirected only by a drain', async () => {
  const balancer = { redirect: () => null, places: () => true }
  const harness = await new Harness({ balancer }).start()
  const clients = await connected(harness, {}, {})
  harness.server.redirector.begin({ ...order, count: 2, perSecond: 1_000 })
  await harness.run(1_000)
  expect(closed(clients)).toEqual([false, false])
  harness.server.redirector.drain({ perSecond: 1_000, to: [] })
  await harness.run(1_000)
  expect(closed(clients)).toEqual([true, true])
})

test('MQTT 5 clients get a reason and a server reference, and others are just closed', async () => {
  const harness = await new Harness().start()
  const clients = await connected(harness, { version: 4 }, {}, {}, {})
  const to = [
    { reference: 'n2:1883', count: 1 },
    { reference: 'n3:1883', count: 1 },
  ]
  harness.server.redirector.begin({ ...order, count: 4, perSecond: 1_000, to })
  await harness.run(1_000)
  const told = clients.map((client) => client.arrived().find(({ type }) => type === 'disconnect'))
  const gave = (packet: Packet | undefined) =>
    packet?.type === 'disconnect' ? [packet.reasonCode, packet.properties.serverReference] : null
  expect(told.map(gave)).toEqual([null, [0x9c, 'n2:1883'], [0x9c, 'n3:1883'], [0x9c, undefined]])
  expect(closed(clients)).toEqual([true, true, true, true])
  const reasons = harness.eventsOf('client.disconnected').map(({ detail }) => detail.reason)
  expect(reasons).toEqual(['redirected', 'redirected', 'redirected', 'redirected'])
})

test('MQTT 5 clients go first, and clients with an immediate will go last', async () => {
  const harness = await new Harness().start()
  const delayed = willOf({ properties: { willDelayInterval: 30 } })
  const clients = await connected(
    harness,
    { will: willOf(), clientId: 'fires' },
    // A delayed will is not published if the client reconnects within its session expiry.
    { will: delayed, properties: { sessionExpiryInterval: 60 }, clientId: 'waits' },
    { will: delayed, clientId: 'ends' },
    { version: 4, clientId: 'older' },
    { clientId: 'newer' },
  )
  harness.server.redirector.begin({ ...order, count: 5, perSecond: 10 })
  const went: string[] = []
  for (let i = 0; i < 5; i++) {
    for (const client of clients) if (client.closed && !went.includes(client.id)) went.push(client.id)
    await harness.run(100)
  }
  for (const client of clients) if (client.closed && !went.includes(client.id)) went.push(client.id)
  expect(went.slice(0, 3).sort()).toEqual(['newer', 'older', 'waits'])
  expect(went.indexOf('older')).toBe(2)
  expect(went.slice(3)).toEqual(['fires', 'ends'])
})

test('a client that reconnects here is not redirected again, and a redirect does not count as flapping', async () => {
  const flapping = { enabled: true, disconnectsMax: 2, windowSeconds: 60, banSeconds: 300, clientsMax: 100 }
  const harness = await new Harness({ options: { flapping } }).start()
  for (let round = 0; round < 4; round++) {
    const [client] = await connected(harness, { clientId: 'a' })
    harness.server.redirector.begin({ ...order, count: 5, perSecond: 10 })
    await harness.run(0)
    expect(client!.closed).toBe(true)
    const again = await harness.connect({ clientId: 'a' })
    await harness.run(1_000)
    expect(again.closed).toBe(false)
    again.send({ type: 'disconnect', reasonCode: 0, properties: {} })
    await harness.settle()
  }
})

test('a new request replaces the current one, and stop cancels it', async () => {
  const harness = await new Harness().start()
  const clients = await connected(harness, ...Array.from({ length: 8 }, () => ({})))
  harness.server.redirector.begin({ ...order, count: 8 })
  harness.server.redirector.begin({ ...order, count: 2 })
  await harness.run(5_000)
  expect(closed(clients).filter(Boolean)).toHaveLength(3)
  harness.server.redirector.begin({ ...order, count: 5 })
  harness.server.redirector.stop()
  await harness.run(5_000)
  expect(closed(clients).filter(Boolean)).toHaveLength(4)
})

test('a draining node redirects all clients and refuses new ones until it is reopened', async () => {
  const harness = await new Harness().start()
  const { redirector } = harness.server
  const clients = await connected(harness, {}, {}, {})
  redirector.drain({ perSecond: 10, to: [{ reference: 'n2:1883', count: 1 }] })
  // Other requests are ignored while draining.
  redirector.stop()
  redirector.begin({ ...order, count: 0 })
  await harness.run(150)
  expect(closed(clients).filter(Boolean)).toHaveLength(2)
  await harness.run(100)
  expect(closed(clients)).toEqual([true, true, true])
  const newer = await harness.begin({ clientId: 'newer' }).expect('connack')
  expect(newer).toMatchObject({ reasonCode: 0x9c, properties: { serverReference: 'n2:1883' } })
  // MQTT 3.x has no return code that makes a client retry, so it is just closed.
  const old = harness.begin({ version: 4 })
  await old.expectClose()
  expect(old.lines()).toEqual([])
  redirector.reopen()
  await connected(harness, { clientId: 'newer' })
  await harness.run(5_000)
  expect(harness.server.connections).toBe(1)
})

test('with no address to redirect to, a client that got in before the ports closed is served and then disconnected', async () => {
  const harness = await new Harness().start()
  harness.server.redirector.drain({ perSecond: 10, to: [] })
  const [late] = await connected(harness, {})
  await harness.run(1_100)
  expect(late!.arrived().find(({ type }) => type === 'disconnect')).toMatchObject({ reasonCode: 0x9c })
})

test.each([
  [[], { reasonCode: 0x89 }],
  [[{ reference: 'n2:1883', count: 1 }], { reasonCode: 0x9c, properties: { serverReference: 'n2:1883' } }],
])('a slow node redirects only if it knows another address, and otherwise asks for a retry: %j', async (to, told) => {
  const harness = await new Harness().start()
  const [client] = await connected(harness, {})
  harness.server.redirector.drain({ perSecond: 10, to, isSlow: true })
  await harness.run(100)
  expect(client!.arrived().find(({ type }) => type === 'disconnect')).toMatchObject(told)
  expect(harness.server.redirector.refusal()).toMatchObject({ reasonCode: told.reasonCode })
})
