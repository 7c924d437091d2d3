import { describe, expect, test } from 'vitest'
import type { Packet } from '../../../../src/mqtt/codec/index.ts'
import { identityOf, subscriptionOf } from '../session/values.ts'
import { Harness } from './harness.ts'

/** Checks that each limit has a specific, visible result for the client or the operator. */

test('a peer that does not begin with CONNECT is closed at the first byte, without a response [MQTT-3.1.0-1]', async () => {
  const harness = await new Harness().start()
  const browser = harness.open()
  browser.send(Buffer.from('GET / HTTP/1.1\r\n'))
  await harness.run(0)
  expect(browser.ended).toBe(true)
  expect(browser.take()).toEqual([])
  expect(harness.server.connections).toBe(0)
})

describe('time', () => {
  test('a connection without CONNECT is closed at the CONNECT timeout, without a response', async () => {
    const harness = await new Harness({ options: { connectTimeoutMs: 10_000 } }).start()
    const silent = harness.open()
    const dripping = harness.open()
    dripping.send(Buffer.from([0x10]))
    await harness.run(9_700)
    expect([silent.ended, dripping.ended]).toEqual([false, false])
    dripping.send(Buffer.from([0x20])) // an occasional byte does not extend the timeout
    await harness.run(600)
    expect([silent.ended, dripping.ended]).toEqual([true, true])
    expect([silent.take(), dripping.take()]).toEqual([[], []])
    expect(harness.eventsOf('client.refused').map(({ detail }) => detail.reason)).toEqual(['timeout', 'timeout'])
    expect(harness.server.connections).toBe(0)
  })

  test('the timeout starts when the socket is accepted', async () => {
    const harness = await new Harness({ options: { connectTimeoutMs: 10_000 } }).start()
    const slow = harness.open({ acceptedAtMs: harness.clock.monotonic() - 9_000 })
    await harness.run(1_300)
    expect(slow.ended).toBe(true)
  })

  test('after a slow TLS handshake, a client has the timeout plus the time of that handshake', async () => {
    const harness = await new Harness({ options: { connectTimeoutMs: 10_000 } }).start()
    const slow = harness.open({ acceptedAtMs: harness.clock.monotonic() - 55_000, handshakeMs: 55_000 })
    await harness.run(64_700)
    expect(slow.ended).toBe(false)
    await harness.run(600)
    expect(slow.ended).toBe(true)
  })

  test('an authentication that takes longer than the CONNECT timeout ends too', async () => {
    const auth = { authenticate: () => new Promise<never>(() => {}) }
    const harness = await new Harness({ auth, options: { connectTimeoutMs: 2_000 } }).start()
    const client = harness.begin()
    await harness.run(2_300)
    expect(client.closed).toBe(true)
    expect(harness.server.connections).toBe(0)
  })

  test('a client that is silent for one and a half keep-alives gets 0x8D [MQTT-3.1.2-22]', async () => {
    const harness = await new Harness().start()
    const client = await harness.connect({ keepAliveSeconds: 10 })
    const older = await harness.connect({ keepAliveSeconds: 10, version: 4 })
    await harness.run(14_700)
    client.send({ type: 'pingreq' })
    await client.expect('pingresp')
    await harness.run(600)
    expect([client.closed, older.closed]).toEqual([false, true])
    expect(older.arrived()).toEqual([])
    await harness.run(15_000)
    expect(await client.expectDisconnect()).toBe(0x8d)
    expect(harness.eventsOf('client.disconnected').map(({ detail }) => detail.reason)).toEqual([
      'keep-alive',
      'keep-alive',
    ])
    expect(harness.metric('flockmq_mqtt_keep_alive_timeouts_total')).toBe(2)
  })

  test('a client without keep-alive may stay idle indefinitely', async () => {
    const harness = await new Harness().start()
    const client = await harness.connect({ keepAliveSeconds: 0 })
    await harness.run(500_000)
    expect(client.closed).toBe(false)
  })

  test('keep-alive is not enforced while the broker has paused reads', async () => {
    const pending: ((allowed: boolean) => void)[] = []
    const publish = () => new Promise<boolean>((resolve) => pending.push(resolve))
    const harness = await new Harness({ auth: asynchronous(publish) }).start()
    const client = await harness.connect({ keepAliveSeconds: 1 })
    client.publish('t', 'x', { qos: 1 })
    await harness.until(() => pending.length === 1)
    await harness.run(3_000)
    expect(client.closed).toBe(false)
    pending[0]!(true)
    await client.expect('puback')
    await harness.run(1_200)
    expect(client.closed).toBe(false)
    await harness.run(600)
    expect(await client.expectDisconnect()).toBe(0x8d)
  })
})

describe('size', () => {
  test('a packet over the announced maximum gets 0x95 before its body has arrived', async () => {
    const harness = await new Harness({ settings: { packetBytesMax: 2000 } }).start()
    const client = await harness.connect()
    client.publish('t', Buffer.alloc(2000 - 6)) // 3 of header, 3 of topic: exactly the maximum without properties
    expect(await client.expectDisconnect()).toBe(0x95)
    const other = await harness.connect()
    other.publish('t', Buffer.alloc(2000 - 7))
    other.transport.send(Buffer.from([0x30, 0xff, 0x7f]))
    expect(await other.expectDisconnect()).toBe(0x95)
    expect(harness.metric('flockmq_mqtt_publish_received_total', { qos: '0' })).toBe(1)
  })

  test('the node limit on packet size applies to CONNECT and caps the tenant limit', async () => {
    const harness = await new Harness({ options: { packetBytesMax: 2000 }, settings: { packetBytesMax: 5000 } }).start()
    const large = harness.begin({ username: 'x'.repeat(2000) })
    await large.expectClose()
    expect(large.arrived()).toEqual([])
    const client = harness.begin()
    expect((await client.expect('connack')).properties.maximumPacketSize).toBe(2000)
    client.publish('t', Buffer.alloc(2000))
    expect(await client.expectDisconnect()).toBe(0x95)
  })

  test('CONNACK keeps to the maximum of the client', async () => {
    const harness = await new Harness({
      auth: { authenticate: () => ({ result: 'refused', reasonCode: 0x87, reason: 'because '.repeat(20) }) },
    }).start()
    const client = harness.begin({ properties: { maximumPacketSize: 40 } })
    const connack = await client.expect('connack')
    expect([connack.reasonCode, connack.properties]).toEqual([0x87, {}])
    const other = harness.begin()
    expect((await other.expect('connack')).properties.reasonString).toBe('because '.repeat(20))
  })

  test('a client whose maximum packet size is too small for CONNACK is closed and detached', async () => {
    const harness = await new Harness().start()
    const properties = { maximumPacketSize: 10, sessionExpiryInterval: 60 }
    const client = harness.begin({ clientId: 'c', cleanStart: false, properties })
    await client.expectClose()
    await harness.settle()
    expect([client.lines(), harness.inbox.calls]).toEqual([[], ['attach c', 'detach c']])
    expect([harness.server.connections, harness.metric('flockmq_mqtt_connections')]).toEqual([0, 0])
    expect(harness.eventsOf('client.refused')).toMatchObject([{ detail: { reason: 'packet-too-large' } }])
  })

  test('a client whose maximum packet size is too small for its SUBACK gets 0x95', async () => {
    const harness = await new Harness().start()
    for (const [count, code] of [
      [20, 0],
      [60, 0x95],
    ] as const) {
      const client = await harness.connect({ properties: { maximumPacketSize: 50 } })
      const subscriptions = Array.from({ length: count }, (_, i) => subscriptionOf(`f/${i}`))
      client.send({ type: 'subscribe', packetId: 1, subscriptions, properties: {} })
      if (code === 0) expect((await client.expect('suback')).reasonCodes).toHaveLength(count)
      else expect(await client.expectDisconnect()).toBe(code)
    }
  })

  test('strings from a plugin are limited in size', async () => {
    const harness = await new Harness({
      auth: { authenticate: () => ({ result: 'refused', reasonCode: 0x86, reason: '😀'.repeat(100_000) }) },
    }).start()
    const client = harness.begin()
    const connack = await client.expect('connack')
    expect([connack.reasonCode, connack.properties.reasonString]).toEqual([0x86, '😀'.repeat(512)])
  })
})

describe('the first packet', () => {
  test.each([
    ['PINGREQ', [0xc0, 0]],
    ['DISCONNECT', [0xe0, 0]],
    ['SUBSCRIBE', [0x82, 6, 0, 1, 0, 1, 0x61, 0]],
    ['UNSUBSCRIBE', [0xa2, 5, 0, 1, 0, 1, 0x61]],
    ['PUBLISH', [0x30, 4, 0, 1, 0x61, 0x62]],
    ['AUTH', [0xf0, 0]],
    ['nothing known', [0, 0]],
  ])('is CONNECT: after %s the connection closes without a response [MQTT-3.1.0-1]', async (_name, bytes) => {
    const harness = await new Harness().start()
    const transport = harness.open()
    transport.send(Buffer.from(bytes))
    expect([transport.ended, transport.take()]).toEqual([true, []])
    expect(harness.server.connections).toBe(0)
  })
})

describe('count', () => {
  test('a connection over the tenant quota gets 0x97, but a takeover does not count as an extra one', async () => {
    const harness = await new Harness({ settings: { connectionsMax: 2 } }).start()
    await harness.connect({ clientId: 'a' })
    const b = await harness.connect({ clientId: 'b' })
    const c = harness.begin({ clientId: 'c' })
    expect((await c.expect('connack')).reasonCode).toBe(0x97)
    await c.expectClose()
    const again = harness.begin({ clientId: 'a' })
    expect((await again.expect('connack')).reasonCode).toBe(0)
    b.transport.close()
    await harness.settle()
    expect((await harness.begin({ clientId: 'c' }).expect('connack')).reasonCode).toBe(0)
  })

  test('the connection quota also holds for concurrent CONNECTs', async () => {
    const harness = await new Harness({ settings: { connectionsMax: 3 } }).start()
    const clients = Array.from({ length: 10 }, () => harness.begin())
    const codes = await Promise.all(clients.map(async (client) => (await client.expect('connack')).reasonCode))
    expect(codes.filter((code) => code === 0)).toHaveLength(3)
    expect(codes.filter((code) => code === 0x97)).toHaveLength(7)
  })

  test('filters over the limit per SUBSCRIBE or per session get 0x97', async () => {
    const harness = await new Harness({ settings: { filtersPerSubscribeMax: 3, filtersPerSessionMax: 4 } }).start()
    const client = await harness.connect()
    expect(await subscribeTo(client, ['a', 'b', 'c', 'd'])).toEqual([0, 0, 0, 0x97])
    expect(await subscribeTo(client, ['d', 'a', 'e'])).toEqual([0, 0, 0x97])
    client.send({ type: 'unsubscribe', packetId: 9, filters: ['b', 'x'], properties: {} })
    expect((await client.expect('unsuback')).reasonCodes).toEqual([0, 0x11])
    expect(await subscribeTo(client, ['e', 'f'])).toEqual([0, 0x97])
  })

  test.each([
    ['that ends with its connection', {}],
    ['that stays', { clientId: 'p', cleanStart: false, properties: { sessionExpiryInterval: 60 } }],
  ])('a session %s gets 0x97 for filters over its byte limit', async (_what, options) => {
    const harness = await new Harness({ settings: { filterBytesPerSessionMax: 65_536 } }).start()
    const client = await harness.connect(options)
    const [half, other, rest] = ['a'.repeat(32_768), 'b'.repeat(32_768), `$share/g/${'c'.repeat(32_759)}`]
    expect(await subscribeTo(client, [half, other, 'd'])).toEqual([0, 0, 0x97])
    expect(await subscribeTo(client, [half, 'd'])).toEqual([0, 0x97])
    client.send({ type: 'unsubscribe', packetId: 9, filters: [other], properties: {} })
    await client.expect('unsuback')
    expect(await subscribeTo(client, ['é', rest])).toEqual([0, 0x97])
    expect(await subscribeTo(client, [rest.slice(0, -2), 'd'])).toEqual([0, 0x97])
  })

  test('reads pause while a thousand filters of a client are being routed', async () => {
    const harness = await new Harness().start()
    const client = await harness.connect()
    const packets = Array.from({ length: 6 }, (_, k) => ({
      ...({ type: 'subscribe', packetId: k + 1, properties: {} } as const),
      subscriptions: Array.from({ length: 400 }, (_, i) => subscriptionOf(`f${k}/${i}`)),
    }))
    client.send(...packets)
    expect([harness.table.subscriptions, client.transport.paused]).toEqual([1_200, true])
    for (const { packetId } of packets) expect((await client.expect('suback')).packetId).toBe(packetId)
    expect([harness.table.subscriptions, client.transport.paused]).toEqual([2_400, false])
  })

  test.each([
    ['PUBREL', 'releases', 'pubcomp'],
    ['UNSUBSCRIBE', 'unsubscribes', 'unsuback'],
  ] as const)('at most a thousand %s that need storage are pending per client', async (name, gate, answer) => {
    const packetOf = (packetId: number): Packet =>
      name === 'PUBREL'
        ? { type: 'pubrel', packetId, reasonCode: 0, properties: {} }
        : { type: 'unsubscribe', packetId, filters: ['f'], properties: {} }
    const harness = await new Harness().start()
    const kept = { cleanStart: false, properties: { sessionExpiryInterval: 60 } }
    const client = await harness.connect({ clientId: 'p', ...kept })
    harness.inbox[gate].shut()
    client.send(...upTo(2_500).map(packetOf))
    await harness.settle()
    expect([harness.inbox[gate].waiting, client.transport.paused]).toEqual([1_000, true])
    harness.inbox[gate].open()
    for (const packetId of upTo(2_500)) expect((await client.expect(answer)).packetId).toBe(packetId)
    expect(client.transport.paused).toBe(false)
  })

  test.each([
    ['that ends with its connection', {}],
    ['that stays', { clientId: 'p', cleanStart: false, properties: { sessionExpiryInterval: 60 } }],
  ])('by default, a session %s gets all its filters from one packet', async (_what, options) => {
    const client = await (await new Harness().start()).connect(options)
    const filters = upTo(20_000).map((i) => `f/${i}`)
    expect(await subscribeTo(client, filters)).toEqual(filters.map(() => 0))
    client.send({ type: 'unsubscribe', packetId: 9, filters, properties: {} })
    expect((await client.expect('unsuback')).reasonCodes).toEqual(filters.map(() => 0))
  })

  test('the authorizer checks a thousand filters of a packet at a time', async () => {
    let [pending, most] = [0, 0]
    const check = async (filter: string) => {
      most = Math.max(most, ++pending)
      await Promise.resolve()
      pending--
      return filter !== 'f/2001'
    }
    const permissions = { all: false, publish: () => true, receive: () => true, subscribe: check, unsubscribe: check }
    const identity = { ...identityOf(), permissions }
    const harness = await new Harness({ auth: { authenticate: () => ({ result: 'accepted', identity }) } }).start()
    const client = await harness.connect()
    const filters = upTo(2_500).map((i) => `f/${i}`)
    const codes = filters.map((filter) => (filter === 'f/2001' ? 0x87 : 0))
    expect(await subscribeTo(client, filters)).toEqual(codes)
    client.send({ type: 'unsubscribe', packetId: 9, filters, properties: {} })
    expect((await client.expect('unsuback')).reasonCodes).toEqual(codes)
    expect(most).toBe(1_000)
  })

  test('filters over the limit are not sent to the authorizer', async () => {
    const asked: string[] = []
    const permissions = {
      all: false,
      publish: () => true,
      receive: () => true,
      subscribe: (filter: string) => asked.push(filter) > 0,
    }
    const identity = { ...identityOf(), permissions }
    const harness = await new Harness({
      settings: { filtersPerSubscribeMax: 2 },
      auth: { authenticate: () => ({ result: 'accepted', identity }) },
    }).start()
    expect(await subscribeTo(await harness.connect(), ['a', 'b', 'c', 'd'])).toEqual([0, 0, 0x97, 0x97])
    expect(asked).toEqual(['a', 'b'])
  })

  test.each([1, 2] as const)('reads pause when pending publishes reach the receive maximum (QoS %i)', async (qos) => {
    const harness = await new Harness({ settings: { receiveMaximum: 4 } }).start()
    await persistentSubscriber(harness, 't')
    const client = await harness.connect()
    harness.inbox.inserts.shut()
    for (let i = 0; i < 10; i++) client.publish('t', `${i}`, { qos })
    await harness.settle()
    expect([harness.inbox.inserts.waiting, client.closed, client.transport.paused]).toEqual([4, false, true])
    harness.inbox.inserts.open()
    if (qos === 1) {
      for (let i = 0; i < 10; i++) await client.expect('puback')
      expect(harness.inbox.inserted.map(({ message }) => `${message.payload}`).join('')).toBe('0123456789')
      return
    }
    // After PUBREC they wait for the client, not for the broker.
    expect(await client.expectDisconnect()).toBe(0x93)
    expect(harness.inbox.inserted).toHaveLength(4)
    expect(harness.eventsOf('client.disconnected')[0]!.detail.reason).toBe('receive-maximum')
  })

  test('a QoS 2 publish counts as in flight until PUBREL', async () => {
    const harness = await new Harness({ settings: { receiveMaximum: 2 } }).start()
    const client = await harness.connect()
    const first = client.publish('t', 'x', { qos: 2 })
    client.publish('t', 'x', { qos: 2 })
    await client.expect('pubrec')
    await client.expect('pubrec')
    client.publish('t', 'x', { qos: 2, packetId: first, dup: true }) // a retransmission does not count again
    await client.expect('pubrec')
    client.ack('pubrel', first)
    await client.expect('pubcomp')
    client.publish('t', 'x', { qos: 2 })
    await client.expect('pubrec')
    client.publish('t', 'x', { qos: 1 })
    expect(await client.expectDisconnect()).toBe(0x93)
  })

  test('acknowledgements queued behind a slow one count as in flight', async () => {
    const harness = await new Harness({ settings: { receiveMaximum: 5 } }).start()
    await persistentSubscriber(harness, 'slow')
    const client = await harness.connect()
    harness.inbox.inserts.shut()
    client.publish('slow', 'x', { qos: 1 })
    for (let i = 0; i < 12; i++) client.publish('nobody', 'x', { qos: 1 })
    await harness.settle()
    expect([client.transport.paused, client.lines()]).toEqual([true, []])
    harness.inbox.inserts.open()
    for (let i = 0; i < 13; i++) await client.expect('puback')
    client.publish('nobody', 'x', { qos: 1 })
    await client.expect('puback')
  })

  test('publishes with asynchronous authorization count as in flight', async () => {
    const harness = await new Harness({ settings: { receiveMaximum: 3 }, auth: asynchronous(async () => true) }).start()
    await persistentSubscriber(harness, 't')
    const client = await harness.connect()
    harness.inbox.inserts.shut()
    for (let i = 0; i < 4; i++) client.publish('t', 'x', { qos: 1 })
    await harness.settle()
    expect([harness.inbox.inserts.waiting, client.transport.paused]).toEqual([3, true])
  })
})

describe('retained messages of QoS 0', () => {
  test.each([
    [10, 1_000],
    [64 * 1024, 16],
  ])('of %i bytes are read no faster than they are stored: %i are in flight', async (bytes, underWay) => {
    const harness = await new Harness().start()
    const subscriber = await harness.subscriber('#', 0)
    const client = await harness.connect()
    const { retain } = harness
    retain.sets.shut()
    for (let i = 0; i < 3 * underWay; i++) client.publish(`t/${i}`, 'x'.repeat(bytes), { retain: true })
    await harness.settle()
    expect([retain.sets.waiting, client.transport.paused]).toEqual([underWay, true])
    retain.setError = new Error('no quorum')
    for (let i = 0; i < underWay; i++) retain.sets.one()
    await harness.settle()
    expect([retain.sets.waiting, client.transport.paused]).toEqual([underWay, true])
    retain.setError = null
    retain.sets.open()
    await harness.settle()
    expect(client.transport.paused).toBe(false)
    expect(retain.topics.size).toBe(2 * underWay)
    expect(subscriber.arrived()).toHaveLength(3 * underWay)
  })
})

describe('queued messages whose publisher does not wait for storage', () => {
  test.each([
    [{ durability: 'none' }, 1, 1_000],
    [{ queueQos0: true }, 0, 1_000],
    [{ queueQos0: false }, 0, 3_000],
  ] as const)('with %j at QoS %i: %i of 3,000 are in flight', async (settings, qos, underWay) => {
    const harness = await new Harness({ settings }).start()
    await persistentSubscriber(harness, 't')
    const client = await harness.connect({ version: 4 })
    const { inbox } = harness
    inbox.inserts.shut()
    for (let i = 0; i < 3_000; i++) client.publish('t', 'x', { qos })
    await harness.settle()
    expect(inbox.inserts.waiting).toBe(underWay)
    inbox.inserts.open()
    await harness.settle()
    expect([inbox.inserted.length, client.transport.paused]).toEqual([3_000, false])
  })
})

describe('3.x flow control', () => {
  test('reads pause while a client has too many publishes in flight, and then resume', async () => {
    const harness = await new Harness({ options: { inFlight3Max: 8 } }).start()
    await persistentSubscriber(harness, 't')
    const client = await harness.connect({ version: 4 })
    const { transport } = client
    const pausesBefore = transport.pauses
    harness.inbox.inserts.shut()
    for (let i = 0; i < 30; i++) client.publish('t', 'x', { qos: 1 })
    client.send({ type: 'pingreq' })
    await harness.settle()
    expect(harness.inbox.inserts.waiting).toBe(8)
    expect(transport.paused).toBe(true)
    expect(transport.unreadBytes).toBeGreaterThan(0)
    for (let i = 0; i < 4; i++) harness.inbox.inserts.one()
    await harness.settle()
    expect(transport.pauses - pausesBefore).toBe(1) // reads stay paused until half of them are acknowledged
    harness.inbox.inserts.one()
    await harness.settle()
    expect(harness.inbox.inserts.waiting).toBe(8)
    harness.inbox.inserts.open()
    await client.expect('pingresp')
    await harness.settle()
    expect(client.lines()).toEqual(Array.from({ length: 30 }, (_, i) => `puback ${i + 1}`))
    expect(transport.paused).toBe(false)
  })

  test('large publishes pause reads by their total size, but a single one never does', async () => {
    const harness = await new Harness({ options: { inFlightBytesMax: 1000 } }).start()
    await persistentSubscriber(harness, 't')
    const client = await harness.connect({ version: 4 })
    harness.inbox.inserts.shut()
    for (const bytes of [400, 600, 2000, 1]) client.publish('t', 'x'.repeat(bytes), { qos: 1 })
    await harness.settle()
    expect([harness.inbox.inserts.waiting, client.transport.paused]).toEqual([2, true])
    harness.inbox.inserts.one()
    await harness.settle()
    expect([harness.inbox.inserts.waiting, client.transport.paused]).toEqual([1, true])
    harness.inbox.inserts.one()
    await harness.settle()
    expect([harness.inbox.inserts.waiting, client.transport.paused]).toEqual([1, true])
    harness.inbox.inserts.open()
    await harness.settle()
    expect(client.lines()).toEqual([1, 2, 3, 4].map((id) => `puback ${id}`))
    expect(client.transport.paused).toBe(false)
  })

  test('a client whose publish failed is closed without an acknowledgement', async () => {
    const harness = await new Harness().start()
    await persistentSubscriber(harness, 't')
    const client = await harness.connect({ version: 4 })
    const five = await harness.connect()
    harness.inbox.insertError = Object.assign(new Error('no quorum'), { reasonCode: 0x88 })
    client.publish('t', 'x', { qos: 1 })
    await client.expectClose()
    expect(client.arrived()).toEqual([])
    five.publish('t', 'x', { qos: 1 })
    expect((await five.expect('puback')).reasonCode).toBe(0x83)
    expect(five.closed).toBe(false)
  })
})

describe('flapping', () => {
  test('a client that loses its connection too often is banned (0x8A) for a while', async () => {
    const flapping = { enabled: true, disconnectsMax: 3, windowSeconds: 60, banSeconds: 100, clientsMax: 100 }
    const harness = await new Harness({ options: { flapping } }).start()
    for (let i = 0; i < 3; i++) {
      const client = await harness.connect({ clientId: 'flap' })
      client.transport.close()
      await harness.settle()
    }
    expect(harness.eventsOf('client.banned')).toHaveLength(1)
    expect((await harness.begin({ clientId: 'flap' }).expect('connack')).reasonCode).toBe(0x8a)
    expect((await harness.begin({ clientId: 'other' }).expect('connack')).reasonCode).toBe(0)
    expect((await harness.begin({ clientId: 'flap', version: 4 }).expect('connack')).reasonCode).toBe(0x87)
    await harness.run(100_000)
    expect((await harness.begin({ clientId: 'flap' }).expect('connack')).reasonCode).toBe(0)
  })

  test('a client that disconnects cleanly is not banned', async () => {
    const flapping = { enabled: true, disconnectsMax: 2, windowSeconds: 60, banSeconds: 100, clientsMax: 100 }
    const harness = await new Harness({ options: { flapping } }).start()
    for (let i = 0; i < 5; i++) {
      const client = await harness.connect({ clientId: 'polite' })
      client.send({ type: 'disconnect', reasonCode: 0, properties: {} })
      await client.expectClose()
    }
    expect((await harness.begin({ clientId: 'polite' }).expect('connack')).reasonCode).toBe(0)
  })
})

function asynchronous(publish: (topic: string) => Promise<boolean>) {
  const permissions = { all: false, publish, subscribe: () => true, receive: () => true }
  const identity = { tenant: 'default' as never, user: 'u', attributes: {}, permissions }
  return { authenticate: () => ({ result: 'accepted' as const, identity }) }
}

const upTo = (count: number) => Array.from({ length: count }, (_, i) => i + 1)

/** Makes publishes to `filter` wait for the inbox service. */
async function persistentSubscriber(harness: Harness, filter: string) {
  return harness.subscriber(filter, 2, { properties: { sessionExpiryInterval: 60 } })
}

async function subscribeTo(client: Awaited<ReturnType<Harness['connect']>>, filters: string[]): Promise<number[]> {
  const subscriptions = filters.map((filter) => {
    return { filter, qos: 0 as const, noLocal: false, retainAsPublished: false, retainHandling: 0 }
  })
  client.send({ type: 'subscribe', packetId: client.nextId(), subscriptions, properties: {} })
  return (await client.expect('suback')).reasonCodes
}
