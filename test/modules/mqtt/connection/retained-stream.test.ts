import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import type { FeedEntry, Insert } from '../../../../src/inbox/index.ts'
import { HOLD_MS_MAX } from '../../../../src/mqtt/outbound/send-order.ts'
import { useThresholds } from '../../../simulation/reference/thresholds.ts'
import { messageOf } from '../session/values.ts'
import { type Client, Harness, type HarnessOptions } from './harness.ts'

async function setup(topics: number, options: HarnessOptions = {}): Promise<Harness> {
  const harness = await new Harness(options).start()
  for (let i = 0; i < topics; i++) {
    const topic = `r/${i}`
    harness.retain.topics.set(topic, messageOf({ topic, payload: `old ${i}`, qos: 1, retain: true, timestamp: 1000 }))
  }
  return harness
}

/** Subscribes without waiting for anything but SUBACK. */
async function subscribe(client: Client, filter: string, qos: 0 | 1 | 2 = 0, fields = {}): Promise<void> {
  expect(await client.subscribe(filter, qos, fields)).toBe(qos)
}

/** Converts inserts to the entries that the queue would deliver. */
function queued(inserts: readonly Insert[], sequence: number): FeedEntry[] {
  return inserts.map(({ message, targets }, i) => ({
    sequence: sequence + i,
    packetId: 1 + sequence + i,
    dup: false,
    released: false,
    message,
    qos: targets[0]!.qos,
    retain: true,
    standing: true,
    subscriptionIds: [],
  }))
}

/** Lets the live messages overtake the retained ones. */
async function outwait(harness: Harness): Promise<void> {
  await harness.settle()
  await harness.run(HOLD_MS_MAX + 1)
}

const olds = (count: number, start = 0) => Array.from({ length: count }, (_, i) => `old ${start + i}`)

describe('retained messages of a new subscription', () => {
  test('come after SUBACK, with RETAIN, all of them, page by page', async () => {
    const harness = await setup(1000)
    const client = await harness.connect()
    await subscribe(client, 'r/#')
    await harness.until(() => client.arrived().length === 1000)
    const publishes = client.arrived().filter((packet) => packet.type === 'publish')
    expect(publishes.every(({ retain, qos }) => retain && qos === 0)).toBe(true)
    expect(client.payloads()).toEqual(olds(1000))
    expect(harness.retain.pagesAsked).toBe(3)
    expect(harness.eventsOf('retain.matched').map(({ detail }) => detail.count)).toEqual([1000])
  })

  test('are limited by retainMatchMax, which emits a quota event', async () => {
    const harness = await setup(300, { settings: { retainMatchMax: 260 } })
    const client = await harness.connect()
    await subscribe(client, 'r/#')
    await harness.until(() => harness.eventsOf('retain.matched').length === 1)
    await harness.settle()
    expect(client.payloads()).toEqual(olds(260))
    const told = { clientId: client.id, detail: { resource: 'retainMatchMax', limit: 260 } }
    expect(harness.eventsOf('tenant.quota')).toMatchObject([told])
    await subscribe(client, 'r/1')
    await harness.until(() => harness.eventsOf('retain.matched').length === 2)
    await harness.settle()
    expect(client.payloads()).toEqual(['old 1'])
    expect(harness.eventsOf('tenant.quota')).toHaveLength(1)
  })

  test('carry the QoS that both sides allow, and the identifier', async () => {
    const harness = await setup(1)
    const client = await harness.connect()
    const subscriptions = [
      { filter: 'r/+', qos: 2 as const, noLocal: false, retainAsPublished: false, retainHandling: 0 },
    ]
    client.send({ type: 'subscribe', packetId: 1, subscriptions, properties: { subscriptionIdentifier: 77 } })
    const publish = await client.expect('publish')
    expect([publish.qos, publish.properties.subscriptionIdentifiers]).toEqual([1, [77]])
  })

  test('go out as the client acknowledges', async () => {
    const harness = await setup(30)
    const client = await harness.connect({ properties: { receiveMaximum: 3 } })
    await subscribe(client, 'r/#', 1)
    for (let got = 0; got < 30; got++) {
      await harness.settle(3)
      const under = client.arrived().filter((packet) => packet.type === 'publish')
      expect(under.length).toBeLessThanOrEqual(3)
      const { payload, packetId } = await client.expect('publish')
      expect(String(payload)).toBe(`old ${got}`)
      client.ack('puback', packetId)
    }
  })

  test('schedule no more work in each turn while the client keeps acknowledging', async () => {
    const harness = await setup(200)
    const client = await harness.connect({ properties: { receiveMaximum: 1 } })
    await subscribe(client, 'r/#', 1)
    for (let i = 0; i < 12; i++) client.ack('puback', (await client.expect('publish')).packetId)
    expect(process.getActiveResourcesInfo().filter((name) => name === 'Immediate').length).toBeLessThan(10)
  })

  test.each([0, 60])('are not read ahead for a client that acknowledges none (session expiry %i)', async (expiry) => {
    const harness = await setup(1000)
    const client = await harness.connect({ properties: { receiveMaximum: 1, sessionExpiryInterval: expiry } })
    await subscribe(client, 'r/#', 1)
    await harness.settle()
    expect(harness.retain.pagesAsked).toBe(1)
  })

  test('wait while the client does not read, and nothing piles up', async () => {
    const harness = await setup(0, { options: { outputBytesPerConnectionMax: 64 * 1024 } })
    for (let i = 0; i < 1000; i++) {
      const topic = `r/${i}`
      harness.retain.topics.set(topic, messageOf({ topic, payload: `old ${i}`.padEnd(1000), timestamp: 1000 }))
    }
    const client = await harness.connect()
    client.transport.stuck = true
    client.send({
      type: 'subscribe',
      packetId: 1,
      subscriptions: [{ filter: 'r/#', qos: 0, noLocal: false, retainAsPublished: false, retainHandling: 0 }],
      properties: {},
    })
    await harness.settle(100)
    expect(client.transport.writableBytes).toBeLessThan(20_000)
    expect(harness.retain.pagesAsked).toBe(1)
    for (let i = 0; i < 200 && client.arrived().length < 1001; i++) {
      client.transport.drain()
      client.transport.stuck = true
      await harness.settle(3)
    }
    expect(client.payloads().map((payload) => payload.trim())).toEqual(olds(1000))
    expect(client.transport.unsentBytesMax).toBeLessThan(20_000)
  })

  test('flow to a client that reads, whatever their size', async () => {
    const harness = await setup(0, { options: { outputBytesPerConnectionMax: 64 * 1024 } })
    for (let i = 0; i < 100; i++) {
      const topic = `r/${i}`
      harness.retain.topics.set(topic, messageOf({ topic, payload: `old ${i}`.padEnd(10_000), timestamp: 1000 }))
    }
    const client = await harness.connect()
    await subscribe(client, 'r/#')
    await harness.until(() => client.arrived().length === 100)
    expect(client.payloads().map((payload) => payload.trim())).toEqual(olds(100))
  })

  test('are skipped if a newer live message has overtaken them', async () => {
    const harness = await setup(3)
    const client = await harness.connect()
    harness.retain.pages.shut()
    await subscribe(client, 'r/#')
    const publisher = await harness.connect()
    publisher.publish('r/1', 'new')
    publisher.publish('r/1', 'newer')
    await outwait(harness)
    await harness.until(() => client.arrived().length === 2)
    harness.retain.pages.open()
    await harness.until(() => client.arrived().length === 4)
    await harness.settle()
    expect(client.payloads()).toEqual(['new', 'newer', 'old 0', 'old 2'])
    // The live topics are forgotten afterwards.
    await subscribe(client, 'r/#')
    await harness.settle()
    expect(client.payloads()).toEqual(olds(3))
  })

  test('are skipped although more live topics than are tracked have followed the read of their page', async () => {
    onTestFinished(useThresholds({ liveTopicsMax: 2 }))
    const harness = await setup(200)
    const [client, publisher] = [await harness.connect({ properties: { receiveMaximum: 1 } }), await harness.connect()]
    await subscribe(client, '#', 1)
    const { packetId } = await client.expect('publish')
    for (const topic of ['r/199', 'a', 'b', 'c']) publisher.publish(topic, topic)
    await outwait(harness)
    await harness.settle()
    expect(client.payloads()).toEqual(['r/199', 'a', 'b', 'c'])
    client.ack('puback', packetId)
    for (const old of olds(198, 1)) {
      const { payload, packetId } = await client.expect('publish')
      expect(String(payload)).toBe(old)
      client.ack('puback', packetId)
    }
    await harness.settle()
    expect(client.payloads()).toEqual([])
  })

  test.each([0, 1] as const)(
    'are not skipped for a live message at QoS %i that expired while it waited',
    async (qos) => {
      const harness = await setup(2)
      const [client, publisher] = [await harness.connect(), await harness.connect()]
      harness.retain.pages.shut()
      await subscribe(client, 'r/#', qos)
      publisher.publish('r/1', 'expiring', { qos, properties: { messageExpiryInterval: 2 } })
      await harness.settle()
      const { now } = harness.clock
      vi.spyOn(harness.clock, 'now').mockImplementation(() => now.call(harness.clock) + 2_500)
      await outwait(harness)
      harness.retain.pages.open()
      await harness.settle(20)
      expect(client.payloads()).toEqual(olds(2))
    },
  )

  test('with copy-each, are skipped only for the identifiers under which the same message arrived live', async () => {
    const harness = await setup(0, { settings: { overlappingSubscriptions: 'copy-each' } })
    const client = await harness.connect()
    const subscribeAs = (filter: string, id: number) => {
      const subscriptions = [{ filter, qos: 0 as const, noLocal: false, retainAsPublished: false, retainHandling: 0 }]
      client.send({ type: 'subscribe', packetId: id, subscriptions, properties: { subscriptionIdentifier: id } })
    }
    const ids = () =>
      client
        .arrived()
        .flatMap((packet) => (packet.type === 'publish' ? [packet.properties.subscriptionIdentifiers] : []))
    harness.retain.pages.shut()
    subscribeAs('r/#', 1)
    await client.expect('suback')
    const publisher = await harness.connect()
    publisher.publish('r/1', 'on', { retain: true })
    await outwait(harness)
    await harness.until(() => ids().length === 1)
    subscribeAs('r/+', 2)
    await harness.settle()
    harness.retain.pages.open()
    await harness.until(() => harness.eventsOf('retain.matched').length === 2)
    await harness.settle()
    expect(ids()).toEqual([[1], [2]])
  })

  test('are also skipped if the live message was encoded individually', async () => {
    const harness = await setup(2)
    for (const qos of [0, 1] as const) {
      const client = await harness.connect()
      harness.retain.pages.shut()
      await subscribe(client, 'r/#', 1, { noLocal: true })
      const publisher = await harness.connect({ version: qos === 0 ? 4 : 5 })
      publisher.publish('r/1', 'new', { qos })
      await outwait(harness)
      await harness.until(() => client.arrived().length === 1)
      harness.retain.pages.open()
      await harness.until(() => client.arrived().length === 2)
      await harness.settle()
      expect(client.payloads()).toEqual(['new', 'old 0'])
    }
  })

  test('published by the same client are skipped with No Local', async () => {
    const harness = await setup(2)
    const client = await harness.connect()
    const own = messageOf({ topic: 'r/0', payload: 'own', publisher: client.id })
    harness.retain.topics.set('r/0', own)
    await subscribe(client, 'r/#', 0, { noLocal: true })
    await harness.until(() => harness.eventsOf('retain.matched').length === 1)
    await harness.settle()
    expect(client.payloads()).toEqual(['old 1'])
    await subscribe(client, 'r/+')
    await harness.until(() => harness.eventsOf('retain.matched').length === 2)
    await harness.settle()
    expect(client.payloads()).toEqual(['own', 'old 1'])
  })

  test('are not skipped if they are newer than the live message', async () => {
    const harness = await setup(1)
    harness.retain.topics.set('r/0', messageOf({ topic: 'r/0', payload: 'newest', timestamp: 2 ** 52 }))
    const client = await harness.connect()
    harness.retain.pages.shut()
    await subscribe(client, 'r/#')
    const publisher = await harness.connect()
    publisher.publish('r/0', 'live')
    await outwait(harness)
    await harness.until(() => client.arrived().length === 1)
    harness.retain.pages.open()
    await harness.until(() => client.arrived().length === 2)
    expect(client.payloads()).toEqual(['live', 'newest'])
  })

  test('that the client may not receive are left out', async () => {
    const permissions = {
      all: false,
      publish: () => true,
      subscribe: () => true,
      receive: (topic: string) => topic !== 'r/1',
    }
    const identity = { tenant: 'default' as never, user: 'u', attributes: {}, permissions }
    const harness = await setup(3, { auth: { authenticate: () => ({ result: 'accepted', identity }) } })
    const client = await harness.connect()
    await subscribe(client, 'r/#')
    await harness.settle()
    expect(client.payloads()).toEqual(['old 0', 'old 2'])
  })

  test('come for one subscription after the other', async () => {
    const harness = await setup(300)
    const client = await harness.connect()
    for (const filter of ['r/+', 'r/7', 'r/8']) await subscribe(client, filter)
    await harness.until(() => client.arrived().length === 302)
    expect(client.payloads()).toEqual([...olds(300), 'old 7', 'old 8'])
  })

  test.each([0, 60])('end with UNSUBSCRIBE, session expiry %i', async (sessionExpiryInterval) => {
    const harness = await setup(600)
    const client = await harness.connect({ properties: { sessionExpiryInterval, receiveMaximum: 1 } })
    await subscribe(client, 'r/#', 1)
    client.send({ type: 'unsubscribe', packetId: 9, filters: ['r/#'], properties: {} })
    await harness.until(() => client.arrived().some(({ type }) => type === 'unsuback'))
    const before = harness.inbox.inserted.length
    for (let i = 0; i < 600; i++) {
      client.ack('puback', i + 1)
      if (i % 100 === 0) await harness.settle()
    }
    expect(client.payloads().length + harness.inbox.inserted.length - before).toBeLessThan(3)
    await subscribe(client, 'r/1', 0)
    await harness.until(() => client.payloads().includes('old 1'))
  })

  test('are sent once if a waiting filter is subscribed again', async () => {
    const harness = await setup(2)
    const client = await harness.connect()
    harness.retain.pages.shut()
    await subscribe(client, 'r/0')
    for (let i = 0; i < 100; i++) await subscribe(client, 'r/1')
    harness.retain.pages.open()
    await harness.until(() => harness.eventsOf('retain.matched').length === 2)
    await harness.settle()
    expect(client.payloads()).toEqual(['old 0', 'old 1'])
  })

  test('may be pending for at most as many filters as a session may have', async () => {
    const harness = await setup(1, { settings: { filtersPerSessionMax: 3 } })
    const client = await harness.connect()
    harness.retain.pages.shut()
    await subscribe(client, 'r/0')
    for (let i = 1; i <= 4; i++) {
      await subscribe(client, `f${i}`)
      client.send({ type: 'unsubscribe', packetId: 1000 + i, filters: [`f${i}`], properties: {} })
    }
    expect(await client.expectDisconnect()).toBe(0x97)
  })

  test('that cannot be read emit an event, and the next subscription is served', async () => {
    const harness = await setup(2)
    harness.retain.matchError = new BrokerError('INVALID_ARGUMENT', 'bad filter')
    const client = await harness.connect()
    await subscribe(client, 'r/#')
    await harness.until(() => harness.eventsOf('retain.failed').length === 1)
    expect(harness.events.at(-1)!.detail).toMatchObject({ topic: 'r/#', message: 'bad filter' })
    harness.retain.matchError = null
    await subscribe(client, 'r/1')
    await harness.settle()
    expect(client.payloads()).toEqual(['old 1'])
  })

  test('end with the connection', async () => {
    const harness = await setup(1000)
    harness.retain.pages.shut()
    const client = await harness.connect()
    await subscribe(client, 'r/#')
    harness.retain.pages.one()
    await harness.until(() => harness.retain.pagesAsked === 2)
    client.transport.close()
    harness.retain.pages.open()
    await harness.settle(20)
    expect(harness.retain.pagesAsked).toBe(2)
    const waiting = await harness.connect({ properties: { receiveMaximum: 1 } })
    await subscribe(waiting, 'r/#', 1)
    await harness.settle()
    const asked = harness.retain.pagesAsked
    waiting.transport.close()
    await harness.settle(20)
    expect(harness.retain.pagesAsked).toBe(asked)
  })
})

describe('retained messages of a persistent session', () => {
  test('of QoS 1 go through its own queue, a bounded number at a time', async () => {
    const harness = await setup(300)
    const client = await harness.connect({ clientId: 'p', properties: { sessionExpiryInterval: 60 } })
    harness.inbox.inserts.shut()
    await subscribe(client, 'r/#', 1)
    await harness.settle(50)
    expect(harness.inbox.inserted).toHaveLength(8)
    expect(harness.inbox.inserted[0]!.targets).toMatchObject([{ inbox: 'p', qos: 1, retain: true }])
    harness.inbox.inserts.open()
    await harness.settle(50)
    // None has left the queue yet. The queue could hold more, but the stream stops here.
    expect(harness.inbox.inserted).toHaveLength(8)
    harness.inbox.sinks.get('p')!.entries(queued(harness.inbox.inserted.slice(0, 5), 1))
    await harness.until(() => harness.inbox.inserted.length === 13)
    // The entries in between were dropped by a full queue.
    harness.inbox.sinks.get('p')!.entries(queued(harness.inbox.inserted.slice(12), 13))
    await harness.until(() => harness.inbox.inserted.length === 21)
    expect(client.payloads()).toHaveLength(6)
  })

  test('are confirmed once the client has acknowledged them, before or after their writes are acknowledged', async () => {
    for (const answeredFirst of [true, false]) {
      const harness = await setup(2)
      const client = await harness.connect({ clientId: 'p', properties: { sessionExpiryInterval: 60 } })
      const pending = () => harness.inbox.sessions.get('default/p')!.subscriptions.get('r/#')!.pending
      if (!answeredFirst) harness.inbox.inserts.shut()
      await subscribe(client, 'r/#', 1)
      await harness.until(() => harness.inbox.inserted.length === 2)
      await harness.settle()
      expect(pending()).toBe(true)
      harness.inbox.sinks.get('p')!.entries(queued(harness.inbox.inserted, 1))
      harness.inbox.inserts.open()
      await harness.until(() => client.arrived().length === 2)
      for (const packetId of [3, 2]) {
        expect(pending()).toBe(true)
        client.ack('puback', packetId)
        await harness.settle()
      }
      expect(pending()).toBe(false)
    }
  })

  test('at QoS 0 are confirmed only when the socket has taken them', async () => {
    const harness = await setup(0)
    harness.retain.topics.set('r/0', messageOf({ topic: 'r/0', payload: 'old', qos: 0, timestamp: 1000 }))
    const client = await harness.connect({ clientId: 'p', properties: { sessionExpiryInterval: 60 } })
    const pending = () => harness.inbox.sessions.get('default/p')!.subscriptions.get('r/#')!.pending
    harness.retain.pages.shut()
    await subscribe(client, 'r/#', 1)
    client.transport.stuck = true
    harness.retain.pages.open()
    await harness.settle(20)
    expect(pending()).toBe(true)
    client.transport.drain()
    await harness.settle()
    expect([client.payloads(), pending()]).toEqual([['old'], false])
  })

  test('come once for each subscription that asks for them', async () => {
    const harness = await setup(3)
    const client = await harness.connect({ clientId: 'p', properties: { sessionExpiryInterval: 60 } })
    await subscribe(client, 'r/#', 1)
    await subscribe(client, 'r/+', 1)
    await harness.until(() => harness.inbox.inserted.length === 6)
    harness.inbox.sinks.get('p')!.entries(queued(harness.inbox.inserted, 1))
    await harness.until(() => client.arrived().length === 6)
    expect(client.payloads()).toEqual([...olds(3), ...olds(3)])
    expect(harness.inbox.acknowledged).toEqual([])
  })

  test('entries of its queue count as live', async () => {
    const harness = await setup(3)
    const client = await harness.connect({ clientId: 'p', properties: { sessionExpiryInterval: 60 } })
    harness.retain.pages.shut()
    await subscribe(client, 'r/#')
    const message = messageOf({ topic: 'r/1', payload: 'queued', timestamp: 2000 })
    const plain = { dup: false, released: false, retain: false, standing: false, subscriptionIds: [] }
    const entry: FeedEntry = { sequence: 1, packetId: 2, qos: 1, message, ...plain }
    harness.inbox.sinks.get('p')!.entries([entry])
    await outwait(harness)
    harness.retain.pages.open()
    await harness.until(() => client.arrived().length === 3)
    await harness.settle()
    expect(client.payloads()).toEqual(['queued', 'old 0', 'old 2'])
  })

  test('queued behind a newer live message are acknowledged without being sent', async () => {
    const harness = await setup(3)
    const client = await harness.connect({ clientId: 'p', properties: { sessionExpiryInterval: 60 } })
    await subscribe(client, 'r/#', 1)
    await harness.until(() => harness.inbox.inserted.length === 3)
    const plain = { dup: false, released: false, subscriptionIds: [], qos: 1 } as const
    const live = (sequence: number, timestamp: number): FeedEntry => {
      const message = messageOf({ topic: 'r/1', payload: `live ${timestamp}`, timestamp })
      return { ...plain, sequence, packetId: sequence + 1, message, retain: false, standing: false }
    }
    const retained = harness.inbox.inserted.map(({ message }, i): FeedEntry => {
      return { ...plain, sequence: 3 + i, packetId: 4 + i, message, retain: true, standing: true }
    })
    // An older message from another publisher, after the newer one, does not lower the recorded time.
    harness.inbox.sinks.get('p')!.entries([live(1, 2000), live(2, 500)])
    await outwait(harness)
    harness.inbox.sinks.get('p')!.entries(retained)
    await harness.until(() => client.arrived().filter(({ type }) => type === 'publish').length === 4)
    await harness.settle()
    expect(client.payloads()).toEqual(['live 2000', 'live 500', 'old 0', 'old 2'])
    expect(harness.inbox.acknowledged).toEqual(['p 4'])
    // Live messages with RETAIN are always delivered, whatever their timestamps.
    harness.inbox.sinks.get('p')!.entries([{ ...live(6, 900), retain: true }])
    await harness.until(() => client.payloads().includes('live 900'))
  })

  test('published after SUBACK arrive once, even if the client left before the retained lookup', async () => {
    const harness = await setup(0)
    const session = { clientId: 'p', properties: { sessionExpiryInterval: 60 } }
    const before = await harness.connect(session)
    harness.retain.pages.shut()
    await subscribe(before, 'r/#', 2)
    before.transport.close()
    const message = messageOf({ topic: 'r/1', payload: 'live', qos: 2, retain: true, timestamp: 2000 })
    harness.retain.topics.set('r/1', message)
    const client = await harness.connect({ ...session, cleanStart: false })
    const live = {
      sequence: 1,
      packetId: 1,
      dup: false,
      released: false,
      message,
      qos: 2,
      subscriptionIds: [],
    } as const
    harness.inbox.sinks.get('p')!.entries([{ ...live, retain: false, standing: false }])
    harness.retain.pages.open()
    await harness.until(() => harness.eventsOf('retain.matched').length > 0)
    await harness.settle()
    expect(client.payloads()).toEqual(['live'])
    expect(harness.inbox.inserted).toEqual([])
    expect([...harness.inbox.sessions.get('default/p')!.subscriptions.values()].map(({ pending }) => pending)).toEqual([
      false,
    ])
  })

  test('queued by an earlier connection are not mistaken for those of this one', async () => {
    const harness = await setup(1)
    const session = { clientId: 'p', properties: { sessionExpiryInterval: 60 } }
    const before = await harness.connect(session)
    await subscribe(before, 'r/#', 1)
    await harness.until(() => harness.inbox.inserted.length === 1)
    before.transport.close()
    const client = await harness.connect({ ...session, cleanStart: false })
    await harness.until(() => harness.inbox.inserted.length === 2)
    await harness.settle()
    const [earlier, own] = queued(harness.inbox.inserted, 1) as [FeedEntry, FeedEntry]
    const message = messageOf({ topic: 'r/0', payload: 'newer', timestamp: 2000 })
    const live = { ...own, message, retain: false, standing: false }
    for (const entry of [earlier, live, { ...own, sequence: 3, packetId: 4 }]) {
      harness.inbox.sinks.get('p')!.entries([entry])
    }
    await harness.settle()
    expect(client.payloads()).toEqual(['old 0', 'newer'])
  })

  test('queued by an earlier connection after the takeover displace none of this one', async () => {
    const harness = await setup(3)
    const session = { clientId: 'p', properties: { sessionExpiryInterval: 60 } }
    await subscribe(await harness.connect(session), 'r/#', 1)
    await harness.until(() => harness.inbox.inserted.length === 3)
    // The last write is applied after the attach. The new read does not wait for it, as with a stalled client.
    const late = harness.inbox.inserted.pop()!
    vi.spyOn(harness.inbox, 'awaitQos0Turn').mockImplementation((_, done) => done(3))
    const client = await harness.connect({ ...session, cleanStart: false })
    await harness.until(() => harness.inbox.inserted.length === 5)
    harness.inbox.sinks.get('p')!.entries(queued(harness.inbox.inserted.toSpliced(2, 0, late), 1))
    await harness.settle()
    expect(client.payloads()).toEqual(olds(3))
  })

  test('that were not all delivered are sent again on the next connection', async () => {
    const harness = await setup(5)
    const session = { clientId: 'p', properties: { sessionExpiryInterval: 60 } }
    const before = await harness.connect(session)
    await subscribe(before, 'r/#', 2)
    await harness.until(() => harness.inbox.inserted.length === 5)
    before.transport.close()
    const pending = () =>
      [...harness.inbox.sessions.get('default/p')!.subscriptions.values()].map((each) => each.pending)
    expect(pending()).toEqual([true])
    const change = (topic: string, timestamp: number) =>
      harness.retain.topics.set(topic, messageOf({ topic, payload: 'new', qos: 2, retain: true, timestamp }))
    change('r/1', 2000)
    harness.retain.topics.delete('r/2')
    const client = await harness.connect({ ...session, cleanStart: false })
    // The client may have the last one already, so it is retransmitted and not read again.
    harness.inbox.sinks
      .get('p')!
      .entries(queued(harness.inbox.inserted, 1).map((entry, i) => ({ ...entry, dup: i === 4 })))
    await harness.until(() => harness.inbox.inserted.length === 8)
    expect(harness.inbox.acknowledged).toEqual(['p 1', 'p 2', 'p 3', 'p 4'])
    const again = harness.inbox.inserted.slice(5)
    expect(again.map(({ message, targets }) => `${message.topic} ${message.payload} ${targets[0]!.qos}`)).toEqual([
      ...['r/0 old 0 1', 'r/1 new 2', 'r/3 old 3 1'],
    ])
    expect(pending()).toEqual([true])
    harness.inbox.sinks.get('p')!.entries(queued(again, 6))
    await harness.settle()
    expect(client.payloads()).toEqual(['old 4', 'old 0', 'new', 'old 3'])
    expect(pending()).toEqual([true])
    for (const packetId of [6, 7, 9]) client.ack('puback', packetId)
    client.ack('pubrec', 8)
    client.ack('pubcomp', 8)
    await harness.settle()
    expect(pending()).toEqual([false])
  })
})
