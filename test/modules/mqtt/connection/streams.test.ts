import { describe, expect, test, vi } from 'vitest'
import { readGrant } from '../../../../src/auth/permissions-parser.ts'
import { BrokerError } from '../../../../src/base/errors.ts'
import { silentLogger } from '../../../../src/base/logging.ts'
import { FULL_RATE, SLEW_RATE } from '../../../../src/base/time/timeline.ts'
import type { InboxId, TenantId } from '../../../../src/domain/ids.ts'
import { encodePresence } from '../../../../src/domain/presence.ts'
import { AdmissionControl } from '../../../../src/mqtt/admission/index.ts'
import type { Connect, Publish, Subscribe } from '../../../../src/mqtt/codec/index.ts'
import { SessionRoutes, StoredSubscriptions } from '../../../../src/mqtt/index.ts'
import type { Permissions } from '../../../../src/plugin/index.ts'
import { identityOf, subscriptionOf } from '../session/values.ts'
import { FakeStreams } from './fake-streams.ts'
import { type Client, Harness, type HarnessOptions } from './harness.ts'

const ALL = '$stream/t@earliest'
const TENANT = 'default' as TenantId
const PERSISTENT = { clientId: 'p', cleanStart: false, properties: { sessionExpiryInterval: 600 } }

async function start(options: HarnessOptions = {}) {
  const streams = new FakeStreams()
  const harness = await new Harness({ streams, ...options }).start()
  /** Consumes the PUBLISH packets that arrive without further input. */
  const received = async (client: Client): Promise<Publish[]> => {
    await harness.settle(15)
    const publishes = client.arrived().filter((packet) => packet.type === 'publish')
    client.payloads()
    return publishes
  }
  const payloads = async (client: Client) => (await received(client)).map(({ payload }) => payload.toString()).join(' ')
  const leave = async (client: Client) => {
    client.transport.close()
    await harness.settle(15)
  }
  const stored = () => harness.inbox.sessions.get('default/p')!.subscriptions
  return { harness, streams, received, payloads, leave, stored }
}

function subscribe(client: Client, filters: string[], properties: Subscribe['properties'] = {}) {
  const subscriptions = filters.map((filter) => subscriptionOf(filter, { qos: 1 }))
  client.send({ type: 'subscribe', packetId: client.nextId(), subscriptions, properties })
}

function unsubscribe(client: Client, filters: string[]) {
  client.send({ type: 'unsubscribe', packetId: client.nextId(), filters, properties: {} })
}

function acknowledge(client: Client, publishes: readonly Publish[]): void {
  for (const { packetId } of publishes) client.ack('puback', packetId)
}

describe('delivery', () => {
  test.each([3, 4, 5] as const)('MQTT level %i gets the SUBACK, stored records, then live ones', async (version) => {
    const { harness, streams, received, payloads } = await start()
    streams.append(1, { qos: 2, topic: 'a/1' })
    streams.append(1, { topic: 'b' })
    streams.append(1, { qos: 0, topic: 'a/2' })
    const client = await harness.connect({ version })
    const subscriptions = [subscriptionOf(`${ALL}/a/+`, { qos: 2 })]
    client.send({ type: 'subscribe', packetId: 1, subscriptions, properties: {} })
    await harness.settle(15)
    expect(client.arrived()[0]).toMatchObject({ type: 'suback', reasonCodes: [1] })
    expect((await received(client)).map(({ topic, qos }) => `${topic} ${qos}`)).toEqual(['a/1 1', 'a/2 0'])
    streams.append(1, { topic: 'a/1' })
    expect(await payloads(client)).toBe('3')
    expect(harness.table.subscriptions).toBe(0)
    expect(harness.eventsOf('retain.matched')).toEqual([])
  })

  test.each([
    ['$stream/t', undefined, ''],
    ['$stream/t', '1001000', '1 2'],
    ['$stream/t', 'earliest', '0 1 2'],
    ['$stream/t', '1000000000', ''],
    ['$stream/t', '1000000000000', ''],
    ['$stream/t@latest', 'earliest', ''],
  ])('%s with stream-offset %s starts with "%s"', async (filter, offset, expected) => {
    const { harness, streams, payloads } = await start()
    streams.append(3)
    const client = await harness.connect()
    subscribe(client, [filter], offset === undefined ? {} : { userProperties: [['stream-offset', offset]] })
    expect(await payloads(client)).toBe(expected)
  })

  test.each([
    ['$stream/t', 'stream-offset', '0 1 2', 'read as Unix microseconds'],
    ['$stream/t', 'stream_offset', '0 1 2', 'read as Unix microseconds'],
    ['$stream/t', 'Stream-Offset', '0 1 2', 'read as Unix microseconds'],
    ['$stream/t/@2026-01-01/#', 'other', '', 'part of the topic'],
    ['$stream/t/@earliest/a', 'other', '', 'part of the topic'],
  ])('%s with the property %s=2 is granted with a warning', async (filter, name, expected, cause) => {
    const warn = vi.fn()
    const { harness, streams, payloads } = await start({ log: { ...silentLogger, warn } })
    streams.append(3)
    const client = await harness.connect()
    subscribe(client, [filter], { userProperties: [[name, '2']] })
    expect(await payloads(client)).toBe(expected)
    const fields = expect.objectContaining({ filter, warning: expect.stringContaining(cause) })
    expect(warn).toHaveBeenLastCalledWith(fields, 'Stream subscription looks mistyped')
  })

  test('a start in the future skips the records before it, also in a resumed session', async () => {
    const { harness, streams, payloads, leave } = await start()
    const startMs = harness.clock.now() + 3_600_000
    const append = (timeMs: number) => {
      streams.append(1)
      streams.records.at(-1)!.timeMs = timeMs
    }
    const filter = `$stream/t@${new Date(startMs).toISOString()}`
    const persistent = await harness.subscriber(filter, 1, PERSISTENT)
    const properties = { userProperties: [['stream-offset', `${startMs}000`]] } as Subscribe['properties']
    subscribe(persistent, ['$stream/t'], properties)
    const reasonString = expect.stringContaining(`write ${filter} instead`)
    expect(await persistent.expect('suback')).toMatchObject({ reasonCodes: [0x8f], properties: { reasonString } })
    await leave(persistent)
    const clean = await harness.connect()
    subscribe(clean, ['$stream/t'], properties)
    await clean.expect('suback')
    for (const aheadMs of [-3_600_000, -1, 0, 1]) append(startMs + aheadMs)
    expect(await payloads(clean)).toBe('2 3')
    expect(await payloads(await harness.connect(PERSISTENT))).toBe('2 3')
  })

  test('a reader that resumes at a ts gets that record while civil time is slewed', async () => {
    const { harness, streams, received, payloads } = await start()
    const civilMs = Date.UTC(2026, 11, 1)
    const timeline = [
      { fromMs: 0, civilMs: civilMs - 1_000, rate: FULL_RATE, rank: 0 },
      { fromMs: 1_000, civilMs, rate: SLEW_RATE, rank: 0 },
    ]
    Object.assign(harness.clock, { civil: { timeline, settling: null } })
    streams.append(2)
    const [first] = await received(await harness.subscriber(ALL, 1))
    const client = await harness.connect()
    subscribe(client, ['$stream/t'], { userProperties: [['stream-offset', first!.properties.userProperties![0]![1]]] })
    await client.expect('suback')
    expect(await payloads(client)).toBe('0 1')
  })

  test('sends a presence state that was recorded with a control character on the encoded topic', async () => {
    const { harness, streams, received } = await start()
    const payload = encodePresence({ clientId: 'd\n', online: true, version: 7, timeMs: 0, user: '' })
    streams.append(1, { topic: '$presence/d\n', payload, timestamp: 7 })
    for (const prefix of ['', `${ALL};prefix/`]) {
      const client = await harness.subscriber(`${prefix || `${ALL}/`}$presence/#`, 1)
      expect((await received(client)).map(({ topic }) => topic)).toEqual([`${prefix}$presence/d%0A`])
    }
  })

  test('appends ts to repeated user properties, and applies the subscription options and topic aliases', async () => {
    const { harness, streams, received } = await start()
    const properties = Buffer.from('\x26\0\x02ts\0\x01a\x26\0\x02ts\0\x01b', 'latin1')
    streams.append(1, { topic: 'long/topic', retain: true, properties })
    streams.append(1, { publisher: 'me' })
    streams.append(1, { topic: 'long/topic' })
    const client = await harness.connect({ clientId: 'me', properties: { topicAliasMaximum: 2 } })
    const subscriptions = [subscriptionOf(ALL, { qos: 1, noLocal: true, retainAsPublished: true })]
    client.send({ type: 'subscribe', packetId: 1, subscriptions, properties: { subscriptionIdentifier: 7 } })
    const [first, second, ...rest] = await received(client)
    expect(first).toMatchObject({ topic: 'long/topic', retain: true, properties: { subscriptionIdentifiers: [7] } })
    expect(first!.properties.userProperties!.join(' ')).toBe('ts,a ts,b ts,1000000')
    expect(second).toMatchObject({ topic: '', properties: { topicAlias: 1, userProperties: [['ts', '1002000']] } })
    expect(rest).toEqual([])
  })

  test('skips an expired record and one above the Maximum Packet Size, and moves past them', async () => {
    const { harness, streams, payloads, leave, stored } = await start()
    await harness.run(5_000)
    streams.append(1, { expirySeconds: 1 })
    streams.append(1, { payload: Buffer.alloc(500) })
    streams.append(1, { retain: true })
    const properties = { sessionExpiryInterval: 600, maximumPacketSize: 200 }
    const client = await harness.subscriber(ALL, 1, { ...PERSISTENT, properties })
    expect(await payloads(client)).toBe('2')
    expect(harness.metric('flockmq_mqtt_dropped_total', { reason: 'too-large' })).toBe(1)
    await leave(client)
    expect(stored().get(ALL)!.position!.offsets).toEqual([2])
  })

  test('sends the history of a presence topic to each subscription', async () => {
    const { harness, streams, payloads } = await start()
    const states = [5, 6].map((version) => {
      const payload = encodePresence({ clientId: 'd1', online: true, version, timeMs: 0, user: '' })
      streams.append(1, { topic: '$presence/d1', payload, timestamp: version })
      return payload
    })
    const client = await harness.subscriber(ALL, 1)
    expect(await payloads(client)).toBe(states.join(' '))
    await client.subscribe(`${ALL}/$presence/#`, 1)
    expect(await payloads(client)).toBe(states.join(' '))
  })

  test('keeps the Receive Maximum, lets live messages go first, and alternates between replays', async () => {
    const { harness, streams, received } = await start()
    streams.append(5, { topic: 'a' })
    streams.append(5, { topic: 'b' })
    const client = await harness.subscriber('live', 1, { properties: { receiveMaximum: 1 } })
    subscribe(client, [`${ALL}/a`, `${ALL}/b`])
    const topics: string[] = []
    for (let i = 0; i < 5; i++) {
      const publishes = await received(client)
      topics.push(publishes.map(({ topic }) => topic).join('+'))
      if (i === 0) (await harness.connect()).publish('live', 'x', { qos: 1 })
      await harness.settle()
      acknowledge(client, publishes)
    }
    expect(topics).toEqual(['a', 'live', 'b', 'a', 'b'])
  })

  test('has at most 16,384 records in flight', async () => {
    const { harness, streams, received } = await start({ settings: { sendMaximum: 65_535 } })
    streams.append(20_000)
    const client = await harness.subscriber(ALL, 1)
    // The client's window opens as it acknowledges.
    let first = await received(client)
    while (first.length > 0 && first.length < 16_384) {
      streams.append(first.length)
      acknowledge(client, first)
      first = await received(client)
    }
    expect(first).toHaveLength(16_384)
    acknowledge(client, first)
    expect(await received(client)).toHaveLength(3_616)
  })

  test('QoS 0 waits for a full socket, and leaves space for live messages', async () => {
    const { harness, streams, received } = await start()
    const client = await harness.subscriber('live')
    await client.subscribe(ALL)
    client.transport.stuck = true
    streams.append(300, { payload: Buffer.alloc(10_000) })
    await harness.settle(30)
    expect(client.transport.writableBytes).toBeLessThan(300_000)
    ;(await harness.connect()).publish('live', Buffer.alloc(100_000))
    await harness.settle()
    client.transport.stuck = false
    client.transport.drain()
    await harness.settle(30)
    expect(await received(client)).toHaveLength(301)
  })

  test("waits for the tenant's delivery rate without using up what live messages need", async () => {
    const { harness, streams, received } = await start({ settings: { transientFanoutBytesPerSecondMax: 10_000 } })
    harness.quotas.start()
    streams.append(40, { payload: Buffer.alloc(1_000) })
    const client = await harness.subscriber('live')
    await client.subscribe(ALL)
    const first = await received(client)
    expect(first.length).toBeLessThan(20)
    ;(await harness.connect()).publish('live', 'x')
    expect(await received(client)).toMatchObject([{ topic: 'live' }])
    for (let step = 0; step < 50; step++) await harness.run(100).then(() => harness.settle(3))
    expect(first.length + (await received(client)).length).toBe(40)
  })

  test('an UNSUBSCRIBE right behind its SUBSCRIBE ends the replay, and results keep their order', async () => {
    const { harness, streams, stored } = await start()
    const client = await harness.connect(PERSISTENT)
    subscribe(client, ['a', '$stream/none', ALL])
    unsubscribe(client, ['b', ALL, '$stream/t'])
    expect((await client.expect('suback')).reasonCodes).toEqual([1, 0x8f, 1])
    expect((await client.expect('unsuback')).reasonCodes).toEqual([0x11, 0, 0x11])
    expect([streams.open.size, ...stored().keys()]).toEqual([0, 'a'])
  })
})

describe('the option ;prefix', () => {
  const starts = ['', '@', '@latest', '@earliest', '@-1000000d', '@1970-01-01T00:00:00Z']
  test.each(starts.flatMap((from) => ([3, 4, 5] as const).map((version) => [from, version] as const)))(
    'after "%s" makes the topic match the subscribed filter, at MQTT level %i',
    async (from, version) => {
      const { harness, streams, received } = await start()
      const prefix = `$stream/t${from};prefix/`
      const client = await harness.subscriber(`${prefix}a/#`, 1, { version })
      for (const topic of ['a', 'b', 'a/ü']) streams.append(1, { topic })
      expect((await received(client)).map(({ topic }) => topic)).toEqual([`${prefix}a`, `${prefix}a/ü`])
    },
  )

  test('stays with a resumed session, and has its own topic aliases', async () => {
    const { harness, streams, received, leave } = await start()
    await leave(await harness.subscriber('$stream/t;prefix/#', 1, PERSISTENT))
    streams.append(2, { topic: 'long/topic' })
    const properties = { ...PERSISTENT.properties, topicAliasMaximum: 5 }
    const client = await harness.connect({ ...PERSISTENT, properties })
    const topics = async () => (await received(client)).map((each) => [each.topic, each.properties.topicAlias].join())
    expect(await topics()).toEqual(['$stream/t;prefix/long/topic,1', ',1'])
    await client.subscribe(ALL, 1)
    expect(await topics()).toEqual(['long/topic,2', ',2'])
  })

  test.each([
    ['a topic', 65_535 - '$stream/t;prefix/'.length, {}],
    ['the Maximum Packet Size', 61, { maximumPacketSize: 100 }],
  ])('skips and counts a record that the prefix makes too long for %s', async (_, length, limit) => {
    const { harness, streams, received, leave, stored } = await start()
    const properties = { ...PERSISTENT.properties, ...limit }
    const client = await harness.subscriber('$stream/t;prefix/#', 1, { ...PERSISTENT, properties })
    streams.append(1, { topic: 'x'.repeat(length + 1) })
    streams.append(1, { topic: 'x'.repeat(length) })
    const publishes = await received(client)
    expect(publishes.map(({ payload }) => payload.toString())).toEqual(['1'])
    expect(harness.metric('flockmq_mqtt_dropped_total', { reason: 'too-large' })).toBe(1)
    acknowledge(client, publishes)
    await leave(client)
    expect(stored().get('$stream/t;prefix/#')!.position!.offsets).toEqual([2])
  })
})

describe('a persistent session', () => {
  test.each([4, 5] as const)('at MQTT level %i passes a QoS 0 record only with its PUBACK', async (version) => {
    const { harness, streams, received, payloads, leave, stored } = await start()
    streams.append(4, { qos: 0 })
    const session = { ...PERSISTENT, version, ...(version === 4 && { properties: {} }) }
    const client = await harness.subscriber(ALL, 1, session)
    const publishes = await received(client)
    expect(publishes.map(({ qos }) => qos)).toEqual([1, 1, 1, 1])
    acknowledge(client, publishes.slice(0, 1))
    await leave(client)
    expect(stored().get(ALL)!.position!.offsets).toEqual([1])
    expect(await payloads(await harness.connect(session))).toBe('1 2 3')
  })

  test('resumes after the last acknowledged record without a SUBSCRIBE or a route', async () => {
    const { harness, streams, received, payloads, leave } = await start()
    const routed = vi.spyOn(harness.dist, 'change')
    streams.append(4)
    const client = await harness.subscriber(ALL, 1, PERSISTENT)
    acknowledge(client, (await received(client)).slice(0, 2))
    await leave(client)
    expect(streams.open.size).toBe(0)
    expect(harness.inbox.calls.slice(-2)).toEqual(['advance p', 'detach p'])
    const second = await harness.connect(PERSISTENT)
    const resent = await received(second)
    expect(resent.map(({ payload }) => payload.toString())).toEqual(['2', '3'])
    acknowledge(second, resent.slice(0, 1))
    expect(await payloads(await harness.connect(PERSISTENT))).toBe('3') // A takeover.
    await harness.connect({ ...PERSISTENT, cleanStart: true })
    await harness.settle()
    expect(routed).not.toHaveBeenCalled()
  })

  test.each([ALL, '$stream/t@-1000000d'])(
    'repeating %s does not rewind, but UNSUBSCRIBE and Clean Start do',
    async (filter) => {
      const { harness, streams, received, payloads, leave } = await start()
      streams.append(2)
      const first = await harness.subscriber(filter, 1, PERSISTENT)
      acknowledge(first, await received(first))
      await leave(first)
      streams.append(1)
      const client = await harness.subscriber(filter, 1, PERSISTENT)
      await client.subscribe(filter, 1)
      expect(await payloads(client)).toBe('2')
      unsubscribe(client, [filter])
      await client.subscribe(filter, 1)
      expect(await payloads(client)).toBe('0 1 2')
      expect(await payloads(await harness.subscriber(filter, 1, { ...PERSISTENT, cleanStart: true }))).toBe('0 1 2')
    },
  )

  test('stores acknowledgements together, retries a failed write, and passes other records rarely', async () => {
    const { harness, streams, received, stored } = await start()
    const filter = `${ALL}/a`
    const advance = vi.spyOn(harness.inbox, 'advance').mockRejectedValueOnce(new BrokerError('NO_QUORUM', 'test'))
    const offsetAfter = async (ms: number) => {
      await harness.run(ms)
      await harness.settle()
      return stored().get(filter)!.position!.offsets[0]
    }
    streams.append(50, { topic: 'a' })
    const client = await harness.subscriber(filter, 1, { ...PERSISTENT, keepAliveSeconds: 1_000 })
    for (let round = 0; round < 2; round++) acknowledge(client, await received(client))
    expect([await offsetAfter(260), await offsetAfter(260)]).toEqual([0, 50])
    streams.append(5, { topic: 'b' })
    await harness.settle()
    expect([await offsetAfter(10_000), await offsetAfter(300_000)]).toEqual([50, 55])
    expect(advance).toHaveBeenCalledTimes(3)
  })

  test('takes no record while its lease is overdue', async () => {
    const { harness, streams, payloads, stored } = await start()
    const attach = vi.spyOn(harness.inbox, 'attach')
    const client = await harness.subscriber(ALL, 0, PERSISTENT)
    const suspend = attach.mock.calls[0]![0].suspend!
    suspend(true)
    streams.append(2)
    await harness.pass(300)
    expect(stored().get(ALL)!.position!.offsets).toEqual([0])
    suspend(false)
    expect(await payloads(client)).toBe('0 1')
  })

  test('takes no record while its lost connection waits to depart', async () => {
    const { harness, streams, payloads, leave } = await start()
    const client = await harness.subscriber(ALL, 0, PERSISTENT)
    const depart = vi.spyOn(AdmissionControl.prototype, 'depart').mockImplementationOnce(() => {})
    await leave(client)
    depart.mockRestore()
    streams.append(2)
    await harness.settle(15)
    expect(streams.open.size).toBe(1)
    expect(await payloads(await harness.connect(PERSISTENT))).toBe('0 1')
  })

  test('gets a stream subscription from an operator, connected or not, without a route', async () => {
    const { harness, streams, payloads, leave, stored } = await start()
    const { dist, inbox, settings, clock, quotas } = harness
    const routed = vi.spyOn(dist, 'change')
    streams.append(1, { topic: 'a' })
    streams.append(1, { topic: 'b' })
    const request = (filter: string) => ({ ...subscriptionOf(filter, { qos: 2 }), subscriptionId: 0 })
    const client = await harness.connect(PERSISTENT)
    expect(await harness.server.sessions.subscribe(TENANT, 'p', request(`${ALL}/a`))).toBe(1)
    expect(await payloads(client)).toBe('0')
    await leave(client)
    const routes = new SessionRoutes({ dist, inbox, settings, clock, log: silentLogger })
    const offline = new StoredSubscriptions({
      auth: { offlinePermissions: () => undefined },
      inbox,
      routes,
      settings,
      quotas,
      clock,
      streams,
      memory: harness.table.memory,
    })
    const head = { tenant: TENANT, inbox: 'p' as InboxId, incarnation: 1 }
    expect(await offline.subscribe(head, request('$stream/none'))).toBe(0x8f)
    expect(await offline.subscribe(head, request(`${ALL}/b`))).toBe(1)
    expect(await offline.unsubscribe(head, `${ALL}/a`)).toBe(true)
    expect([...stored().keys()]).toEqual([`${ALL}/b`])
    expect(await payloads(await harness.connect(PERSISTENT))).toBe('1')
    expect(routed).not.toHaveBeenCalled()
  })
})

describe('ordinary topics under $stream/', () => {
  test('work with streamReplay off', async () => {
    const { harness, payloads } = await start({ settings: { streamReplay: false } })
    const client = await harness.subscriber('$stream/t')
    ;(await harness.connect()).publish('$stream/t', 'x')
    expect(await payloads(client)).toBe('x')
  })

  test('stay ordinary in a session that has stored them', async () => {
    const { harness, streams, leave, stored } = await start()
    await leave(await harness.connect(PERSISTENT))
    const options = { qos: 1, noLocal: false, retainAsPublished: false, subscriptionId: 0 } as const
    stored().set('$stream/t', { filter: '$stream/t', options, pending: false })
    const client = await harness.connect(PERSISTENT)
    expect(await client.subscribe('$stream/t', 1)).toBe(1)
    const publisher = await harness.connect()
    publisher.publish('$stream/t', 'x', { qos: 1 })
    await publisher.expect('puback')
    expect([harness.inbox.inserted.length, streams.open.size]).toEqual([1, 0])
  })
})

describe('refusals', () => {
  test.each([
    ['$stream/none', 0x8f, 'Stream "none" does not exist'],
    ['$stream/t@yesterday', 0x8f, 'Invalid start "yesterday": use earliest'],
    ['$stream/#', 0x8f, 'Write $stream/NAME[@START][;prefix][/FILTER]'],
    ['$stream/t@earliest;prefx/#', 0x8f, 'Unknown option "prefx"'],
    ['$stream/t@earliest;/#', 0x8f, 'Unknown option ""'],
    ['$stream/t;prefix@earliest/#', 0x8f, 'Unknown option "prefix@earliest": write $stream/NAME[@START];prefix'],
    ['$share/g/$stream/t;prefix/#', 0x9e, 'cannot be read through a shared subscription'],
    ['$oshare/g/$stream/t;prefix/#', 0x9e, 'cannot be read through a shared subscription'],
    ['$stream/t@2026/12/01', 0x8f, 'not an offset or a date'],
    ['$stream/t/', 0x8f, 'neither empty nor shared'],
    ['$stream/t/$share/g/a', 0x8f, 'neither empty nor shared'],
    ['$share/g/$stream/t', 0x9e, 'cannot be read through a shared subscription'],
  ])('%s', async (filter, code, cause) => {
    const warn = vi.fn()
    const { harness } = await start({ log: { ...silentLogger, warn } })
    const client = await harness.connect()
    subscribe(client, [filter])
    const reason = expect.stringContaining(cause)
    expect(await client.expect('suback')).toMatchObject({ reasonCodes: [code], properties: { reasonString: reason } })
    expect(await (await harness.connect({ version: 4 })).subscribe(filter)).toBe(0x80)
    expect(warn).toHaveBeenLastCalledWith(expect.objectContaining({ filter, reason }), 'Stream subscription refused')
    expect(harness.eventsOf('subscribe.failed')).toHaveLength(2)
  })

  test.each(['app@latest', 'a/b@-1h', 'a;prefix'])('the filter %s is an ordinary one', async (filter) => {
    const client = await (await start()).harness.connect({ version: 4 })
    expect(await client.subscribe(`$stream/t/${filter}`)).toBeLessThan(0x80)
  })

  test('the cause of a refusal is named, unless the client wants no problem information', async () => {
    const { harness } = await start()
    const subackOf = async (properties: Connect['properties']) => {
      const client = await harness.connect({ properties })
      subscribe(client, ['$stream/absent'])
      return client.expect('suback')
    }
    const reasonString = 'Stream "absent" does not exist'
    expect(await subackOf({})).toMatchObject({ reasonCodes: [0x8f], properties: { reasonString } })
    expect((await subackOf({ requestProblemInformation: false })).properties).toEqual({})
  })

  test('a time with a + offset is explained', async () => {
    const client = await (await start()).harness.connect()
    subscribe(client, ['$stream/t@2026-12-01T08:00+02:00'])
    expect((await client.expect('disconnect')).properties.reasonString).toContain('write the time in UTC')
  })

  test('a temporary failure closes the connection without a SUBACK', async () => {
    const { harness, streams } = await start()
    streams.locateError = new BrokerError('NO_QUORUM', 'test')
    const client = await harness.connect()
    subscribe(client, [ALL])
    await harness.settle()
    await harness.run(1_100)
    expect(await client.expectDisconnect()).toBe(0x89)
    expect(client.lines()).toEqual([])
  })

  test("clean sessions' stream subscriptions count in the tenant's quota until they end", async () => {
    const { harness, leave } = await start({ settings: { transientSubscriptionsMax: 2 } })
    harness.quotas.start()
    const first = await harness.subscriber(ALL)
    const second = await harness.subscriber('a')
    expect([await second.subscribe(ALL), await second.subscribe('b')]).toEqual([0x97, 0x97])
    unsubscribe(second, ['a'])
    await second.expect('unsuback')
    expect([await second.subscribe(ALL), await second.subscribe('b')]).toEqual([0, 0x97])
    await leave(first)
    expect([await second.subscribe('b'), await second.subscribe('c')]).toEqual([0, 0x97])
  })

  test('a session has at most 16 stream subscriptions', async () => {
    const client = await (await start()).harness.connect()
    const codes: number[] = []
    for (let i = 0; i <= 16; i++) codes.push(await client.subscribe(`$stream/t/${i}`))
    expect(codes).toEqual([...Array(16).fill(0), 0x97])
    expect(await client.subscribe('$stream/t/0')).toBe(0)
  })
})

describe('authorization', () => {
  const subject = { tenant: TENANT, user: 'u', clientId: 'c' }
  const allow = (...topics: string[]) => ({ allow: 'subscribe', topics })
  const deny = (...topics: string[]) => ({ deny: 'subscribe', topics })
  const aclOf = (...rules: object[]) => readGrant(rules, subject) as Permissions

  async function startWith(permissions: Permissions) {
    const state = { permissions, generation: 0, user: 'u' }
    const current = new Proxy({} as Permissions, { get: (_, name) => state.permissions[name as keyof Permissions] })
    const auth = {
      authenticate: () =>
        ({ result: 'accepted', identity: identityOf({ permissions: current, user: state.user }) }) as const,
      get generation() {
        return state.generation
      },
    }
    const started = await start({ auth, settings: { sessionOwner: 'client-id' } })
    for (const topic of ['a/1', 'b/1', '$presence/d1']) started.streams.append(1, { topic })
    return { ...started, state }
  }

  test.each([
    ['only some topics', [allow('a/#')], ALL, '0'],
    ['a final deny of everything', [allow('a/#'), deny('#')], ALL, '0'],
    ['only topics that begin with $', [allow('$presence/#')], ALL, '2'],
    ['a denied filter', [allow('a/#')], `${ALL}/b/#`, null],
    ['only the literal filter', [allow('$stream/#')], ALL, null],
    ['a denied stream', [deny('$stream/t/#'), allow('#')], `${ALL}/a/1`, null],
    ['only some topics, and a prefix', [allow('a/#')], `${ALL};prefix/#`, '0'],
    ['only the prefixed topics', [allow('$stream/#')], `${ALL};prefix/#`, null],
    ['a denied stream, and a prefix', [deny('$stream/t/#'), allow('#')], '$stream/t;prefix/a/1', null],
    ['another denied stream', [deny('$stream/x/#'), allow('#')], ALL, '0 1'],
    ['an exception among denied streams', [allow('$stream/t/#'), deny('$stream/#'), allow('#')], ALL, '0 1'],
  ])('an ACL with %s', async (_, rules, filter, expected) => {
    const { harness, payloads } = await startWith(aclOf(...rules))
    const client = await harness.connect()
    expect(await client.subscribe(filter, 1)).toBe(expected === null ? 0x87 : 1)
    expect(await payloads(client)).toBe(expected ?? '')
  })

  test('a changed ACL applies to the next record, and a denied subscription pauses without losing any', async () => {
    const { harness, streams, payloads, state } = await startWith(aclOf(allow('#')))
    const client = await harness.subscriber('$stream/t', 1)
    const change = (...rules: object[]) =>
      Object.assign(state, { permissions: aclOf(...rules), generation: state.generation + 1 })
    change(allow('a/#'))
    for (const topic of ['b/1', 'a/1']) streams.append(1, { topic })
    expect(await payloads(client)).toBe('4')
    change(deny('$stream/t/#'), allow('#'))
    streams.append(1, { topic: 'a/1' })
    await harness.run(300)
    expect(await payloads(client)).toBe('')
    expect(harness.eventsOf('subscribe.denied')).toHaveLength(1)
    change(allow('#'))
    await harness.run(300)
    expect(await payloads(client)).toBe('5')
  })

  test('an asynchronous provider is asked for the inner filter, and for each first level that begins with $', async () => {
    const asked: string[] = []
    const subscribe = async (filter: string) => {
      asked.push(filter)
      return asked.length === 2 ? 0x88 : filter !== '$events/#'
    }
    const { harness, streams, payloads } = await startWith({
      all: false,
      publish: () => true,
      subscribe,
      receive: () => true,
    })
    for (const topic of ['$events/x', '$presence/d2']) streams.append(1, { topic })
    const client = await harness.subscriber(ALL, 1)
    expect(await payloads(client)).toBe('0 1')
    await harness.run(1_100)
    expect(await payloads(client)).toBe('2 4')
    await client.subscribe(`${ALL}/a/+`)
    expect(asked).toEqual(['#', '$presence/#', '$presence/#', '$events/#', 'a/+'])
  })

  test.each([
    [[allow('b/#')], true, '1'],
    [[deny('$stream/t/#'), allow('#')], false, ''],
  ])('another user resumes the session only if it may replay the stream', async (rules, sessionPresent, expected) => {
    const { harness, payloads, leave, state } = await startWith(aclOf(allow('#')))
    await leave(await harness.subscriber(ALL, 1, PERSISTENT))
    Object.assign(state, { user: 'other', permissions: aclOf(...rules) })
    const client = harness.begin(PERSISTENT)
    expect(await client.expect('connack')).toMatchObject({ sessionPresent })
    expect(await payloads(client)).toBe(expected)
  })
})
