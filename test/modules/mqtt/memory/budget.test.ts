/** The rules of `src/mqtt/memory/README.md`, on a whole MQTT server in memory. */
import { describe, expect, test } from 'vitest'
import { encodePacket } from '../../../../src/mqtt/codec/index.ts'
import { type Client, Harness } from '../connection/harness.ts'
import { identityOf, subscriptionOf } from '../session/values.ts'

const KIB = 1024
const MIB = 1024 * KIB
const upTo = (count: number) => Array.from({ length: count }, (_, i) => i)

/** A client's user name is its tenant. */
function start(heldBytesMax: number, options = {}): Promise<Harness> {
  const authenticate = ({ username }) => ({
    result: 'accepted',
    identity: { ...identityOf(), tenant: username || 'default' },
  })
  return new Harness({ options: { heldBytesMax, ...options }, auth: { authenticate } }).start()
}

const held = (harness: Harness) => harness.metric('flockmq_mqtt_held_bytes')

async function stuck(harness: Harness, filter: string, qos: 0 | 1, fields = {}): Promise<Client> {
  const client = await harness.subscriber(filter, qos, fields)
  client.transport.stuck = true
  return client
}

async function publishMany(harness: Harness, publisher: Client, topic: string, count: number, qos = 0): Promise<void> {
  for (const i of upTo(count)) {
    publisher.publish(topic, Buffer.alloc(8 * KIB, i), { qos })
    await harness.settle()
  }
}

/** Fills half of the budget with the output of one tenant's stalled subscribers. */
async function makeShort(harness: Harness): Promise<void> {
  const username = 'stalled'
  await Promise.all(upTo(4).map(() => stuck(harness, 't', 0, { username })))
  await publishMany(harness, await harness.connect({ username }), 't', 80)
}

/** Clients send the first 20 KiB of a PUBLISH. Returns a function for each, which sends the rest and returns the client. */
async function beginUploads(harness: Harness, count: number, bytes: number): Promise<(() => Client)[]> {
  const finishers = []
  for (const _ of upTo(count)) {
    const client = await harness.connect()
    const packet = encodePacket(client.publishOf('upload', Buffer.alloc(bytes), { qos: 1 }), 5)
    client.transport.send(packet.subarray(0, 20 * KIB))
    await harness.settle()
    finishers.push(() => {
      client.transport.send(packet.subarray(20 * KIB))
      return client
    })
  }
  return finishers
}

describe('a large payload', () => {
  test.each([0, 1] as const)(
    'exists once while ten subscribers wait for it at QoS %i, and reaches each whole',
    async (qos) => {
      const harness = await start(64 * MIB)
      const subscribers = []
      for (const i of upTo(10)) subscribers.push(await stuck(harness, 't', qos, { version: i % 2 ? 4 : 5 }))
      const publisher = await harness.connect()
      const payloads = ['a'.repeat(200 * KIB), 'small', 'b'.repeat(200 * KIB)]
      for (const payload of payloads) publisher.publish('t', payload, { qos })
      await harness.settle()
      expect(held(harness)).toBeGreaterThan(400 * KIB)
      expect(held(harness)).toBeLessThan(450 * KIB)
      for (const { transport } of subscribers) transport.drain()
      await harness.run(300)
      for (const subscriber of subscribers) expect(subscriber.payloads()).toEqual(payloads)
      expect(held(harness)).toBe(0)
    },
  )

  test.each(['tcp', 'tls'] as const)('precedes the DISCONNECT over %s, and is released at the close', async (type) => {
    const harness = await start(64 * MIB)
    const subscriber = harness.begin({ clientId: 's' }, { type })
    await subscriber.expect('connack')
    await subscriber.subscribe('t', 0)
    subscriber.transport.stuck = true
    const publisher = await harness.connect()
    for (const fill of 'ab') publisher.publish('t', fill.repeat(400 * KIB))
    await harness.settle()
    await harness.server.sessions.end(identityOf().tenant, 's', null)
    expect(held(harness)).toBe(0)
    if (type === 'tls') expect(subscriber.transport.writableBytes).toBeLessThan(300 * KIB)
    subscriber.transport.drain()
    expect(subscriber.arrived().map(({ type }) => type)).toEqual(['publish', 'publish', 'disconnect'])
  })
})

describe('while memory is short', () => {
  test('subscribers that do not read get no more than they hold, and none is disconnected', async () => {
    const harness = await start(MIB)
    const slow = await Promise.all(upTo(3).map(() => stuck(harness, 't', 0)))
    const fast = await harness.subscriber('t')
    await publishMany(harness, await harness.connect(), 't', 100)
    await harness.run(300)
    expect(held(harness)).toBeGreaterThan(0.5 * MIB)
    expect(held(harness)).toBeLessThan(0.55 * MIB)
    expect(slow.map(({ closed }) => closed)).toEqual([false, false, false])
    expect(fast.payloads()).toHaveLength(100)
  })

  test("a publisher is read only within its share, and another tenant's share is larger", async () => {
    const harness = await start(MIB)
    const tenants = ['fleet', 'other']
    for (const username of tenants)
      await harness.subscriber('t', 1, { username, clientId: 's', version: 4, cleanStart: false })
    const devices = await Promise.all(upTo(10).map(() => harness.connect({ username: 'fleet', version: 4 })))
    const other = await harness.connect({ username: 'other', version: 4 })
    const send = async (client: Client, count: number) => {
      client.send(...upTo(count).map(() => client.publishOf('t', 'x', { qos: 1 })))
      await harness.settle()
    }
    harness.inbox.inserts.shut()
    for (const device of devices) await send(device, 200)
    await send(other, 40)
    // The pause of a new burst ends.
    await harness.pass(1_250)
    const reasonOf = (tenant: string, { id }: Client) => harness.server.sessions.find(tenant, id)!.backpressure?.reason
    expect([reasonOf('fleet', devices.at(-1)), reasonOf('other', other)]).toEqual(['in-flight', undefined])
    expect(held(harness)).toBeLessThan(0.8 * MIB)
    harness.inbox.inserts.open()
    await harness.pass(2_000)
    expect(devices.map((device) => device.arrived().length)).toEqual(Array(10).fill(200))
    expect(held(harness)).toBe(0)
  })

  test("a tenant that holds little loses no QoS 0 message for another tenant's sake", async () => {
    const harness = await start(4 * MIB)
    await makeShort(harness)
    const username = 'other'
    const subscribers = await Promise.all(upTo(8).map(() => stuck(harness, 't', 0, { username })))
    const publisher = await harness.connect({ username })
    for (const fill of 'abc') publisher.publish('t', fill.repeat(40 * KIB))
    await harness.settle()
    for (const { transport } of subscribers) transport.drain()
    await harness.run(300)
    expect(subscribers.map((subscriber) => subscriber.payloads().length)).toEqual(Array(8).fill(3))
  })

  test('a client that stalls in a large packet delays the next one by a second', async () => {
    const harness = await start(4 * MIB)
    await makeShort(harness)
    const [, finish] = await beginUploads(harness, 2, 600 * KIB)
    const client = finish()
    await harness.pass(750)
    expect(client.arrived()).toEqual([])
    await harness.pass(500)
    await client.expect('puback')
  })

  test('a client that sends one large packet after another does not wait for its own turn', async () => {
    const harness = await start(4 * MIB)
    await makeShort(harness)
    const client = await harness.connect()
    const packetOf = () => encodePacket(client.publishOf('upload', Buffer.alloc(600 * KIB), { qos: 1 }), 5)
    const stream = Buffer.concat(upTo(4).map(packetOf))
    for (let at = 0; at < stream.length; at += 500 * KIB) {
      client.transport.send(stream.subarray(at, at + 500 * KIB))
      await harness.settle()
    }
    await harness.pass(250)
    expect(client.arrived()).toHaveLength(4)
  })

  test('a large request needs one turn to be read and decoded', async () => {
    const harness = await start(2 * MIB)
    await makeShort(harness)
    const clients = await Promise.all(upTo(8).map(() => harness.connect()))
    const filters = upTo(3).map((i) => `${i}`.repeat(20 * KIB))
    const packet = encodePacket({ type: 'unsubscribe', packetId: 1, filters, properties: {} }, 5)
    for (const { transport } of clients) transport.send(packet.subarray(0, 20 * KIB))
    await harness.settle()
    for (const { transport } of clients) transport.send(packet.subarray(20 * KIB))
    await harness.pass(750)
    expect(clients.map((client) => client.arrived().length)).toEqual(Array(8).fill(1))
  })
})

test('slow uploads are charged as they arrive, so they do not delay a fast one', async () => {
  const harness = await start(4 * MIB)
  const finishers = await beginUploads(harness, 10, 600 * KIB)
  expect(held(harness)).toBeLessThan(MIB)
  const client = finishers.at(-1)()
  await harness.settle()
  expect(client.arrived()).toMatchObject([{ type: 'puback' }])
})

test('beyond the budget, the largest clients of the tenant that holds most are closed with 0x97', async () => {
  const harness = await start(2 * MIB, { outputBytesPerConnectionMax: 64 * KIB })
  const fill = async (username: string, counts: number[]) => {
    const publisher = await harness.connect({ username })
    const subscribers = []
    for (const [i, count] of counts.entries()) {
      subscribers.push(await stuck(harness, `t/${i}`, 1, { username }))
      await publishMany(harness, publisher, `t/${i}`, count, 1)
    }
    return [publisher, ...subscribers]
  }
  const closed = (clients: Client[]) => clients.map(({ closed }) => closed)
  const other = await fill('other', [80])
  const greedy = await fill('greedy', [1, 60, 50, 40, 30])
  expect(closed(other)).toEqual([false, false])
  expect(closed(greedy)).toEqual([false, false, true, false, false, false])
  expect(harness.metric('flockmq_mqtt_shed_total')).toBe(1)
  greedy[2].transport.drain()
  expect(greedy[2].arrived().at(-1)).toMatchObject({ type: 'disconnect', reasonCode: 0x97 })
  await harness.run(300)
  await harness.connect()
})

test('new clients are refused (0x89) while the budget is exceeded by connections that are too small to close', async () => {
  const harness = await start(100 * KIB)
  const clients = await Promise.all(upTo(12).map(() => harness.connect()))
  for (const client of clients)
    client.transport.send(encodePacket(client.publishOf('t', Buffer.alloc(12 * KIB)), 5).subarray(0, 10 * KIB))
  await harness.run(300)
  expect((await harness.begin().expect('connack')).reasonCode).toBe(0x89)
  const old = harness.begin({ version: 4 })
  await old.expectClose()
  expect(old.lines()).toEqual([])
  for (const { transport } of clients) transport.close()
  await harness.pass(600)
  await harness.connect()
})

describe.each([
  ['clean', {}],
  ['persistent', { cleanStart: false, properties: { sessionExpiryInterval: 60 } }],
])('the subscriptions of %s sessions', (_kind, fields) => {
  test('are refused beyond their part of the budget: first those of large sessions, and last those of small tenants', async () => {
    const harness = await start(MIB)
    const connect = (username: string, clientId: string) => harness.connect({ username, clientId, ...fields })
    const subscribe = async (client: Client, filter: string) => await client.subscribe(filter, 1)
    const large = await connect('greedy', 'large')
    const long = (n: number) => `${n}${'f'.repeat(3_000)}`
    let count = 0
    while ((await subscribe(large, long(count))) === 1) count++
    large.send({ type: 'subscribe', packetId: 999, subscriptions: [subscriptionOf(long(count))], properties: {} })
    expect(await large.expect('suback')).toMatchObject({
      reasonCodes: [0x97],
      properties: { reasonString: 'The server has no memory for further subscriptions' },
    })
    expect(await subscribe(large, long(0))).toBe(1)
    let small = 0
    while ((await subscribe(await connect('greedy', `small-${small}`), long(count + small))) === 1) small++
    expect(small).toBeGreaterThan(3)
    expect(harness.metric('flockmq_mqtt_subscription_bytes')).toBeGreaterThan(0.6 * MIB)
    expect(harness.metric('flockmq_mqtt_subscription_bytes')).toBeLessThan(0.75 * MIB)
    expect(harness.metric('flockmq_mqtt_subscriptions_over_budget_total')).toBe(3)
    expect(await subscribe(await connect('other', 'c'), 'commands')).toBe(1)
  })
})

describe('a fleet that stalls while memory is short', () => {
  test.each([0, 1] as const)(
    'a message of 8 KiB at QoS %i exists once for the subscribers that stall on it',
    async (qos) => {
      const harness = await start(4 * MIB)
      await makeShort(harness)
      const subscribers = []
      for (const _ of upTo(10)) subscribers.push(await stuck(harness, 'news', qos))
      const before = held(harness)
      await publishMany(harness, await harness.connect(), 'news', 1, qos)
      expect(held(harness) - before).toBeLessThan(32 * KIB)
      for (const { transport } of subscribers) transport.drain()
      await harness.settle()
      for (const subscriber of subscribers) expect(subscriber.payloads()).toEqual(['\0'.repeat(8 * KIB)])
    },
  )

  test('a large retained message does not wait for stalled subscribers of the same one', async () => {
    const harness = await start(4 * MIB)
    await makeShort(harness)
    const payload = 'f'.repeat(300 * KIB)
    ;(await harness.connect()).publish('firmware', payload, { retain: true, qos: 1 })
    await harness.settle()
    for (const _ of upTo(5)) {
      const stalled = await harness.connect()
      stalled.transport.stuck = true
      stalled.send({ type: 'subscribe', packetId: 1, subscriptions: [subscriptionOf('firmware')], properties: {} })
    }
    const healthy = await harness.subscriber('firmware')
    await harness.settle()
    expect(healthy.payloads()).toEqual([payload])
  })
})
