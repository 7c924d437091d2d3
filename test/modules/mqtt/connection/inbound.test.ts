import { describe, expect, test } from 'vitest'
import { BrokerError } from '../../../../src/base/errors.ts'
import { encodePacket } from '../../../../src/mqtt/codec/index.ts'
import { identityOf, messageOf } from '../session/values.ts'
import { Gate } from './fake-services.ts'
import { Harness } from './harness.ts'

const UTF8 = { payloadFormatIndicator: 1 }

describe('payload format', () => {
  test('a payload declared as UTF-8 may contain U+0000', async () => {
    const harness = await new Harness().start()
    const subscriber = await harness.subscriber('t')
    const publisher = await harness.connect()
    for (const payload of ['a\0b', '\0', '', 'äöü😀\ufeff']) {
      publisher.publish('t', payload, { properties: UTF8, qos: 1 })
      expect((await publisher.expect('puback')).reasonCode).toBe(0)
    }
    await harness.settle()
    expect(subscriber.payloads()).toEqual(['a\0b', '\0', '', 'äöü😀\ufeff'])
  })

  test.each([[[0xff]], [[0xc0, 0x80]], [[0xed, 0xa0, 0x80]], [[0xf4, 0x90, 0x80, 0x80]], [[0x61, 0xc3]]])(
    'bytes %j that are not UTF-8 are refused (0x99)',
    async (bytes) => {
      const harness = await new Harness().start()
      const subscriber = await harness.subscriber('t')
      const publisher = await harness.connect()
      publisher.publish('t', Buffer.from(bytes), { properties: UTF8, qos: 1 })
      expect((await publisher.expect('puback')).reasonCode).toBe(0x99)
      publisher.publish('t', Buffer.from(bytes), { qos: 1 }) // without the indicator, any bytes are valid
      expect((await publisher.expect('puback')).reasonCode).toBe(0)
      publisher.publish('t', Buffer.from(bytes), { properties: UTF8 })
      expect(await publisher.expectDisconnect()).toBe(0x99)
      expect(subscriber.arrived()).toHaveLength(1)
    },
  )

  test('validation covers only the payload bytes', async () => {
    const harness = await new Harness().start()
    const publisher = await harness.connect()
    const packets = [Buffer.from([0xff]), Buffer.from('fine'), Buffer.from([0xff])].map((payload, i) =>
      encodePacket(
        {
          type: 'publish',
          topic: 't',
          payload,
          qos: 1,
          retain: false,
          dup: false,
          packetId: i + 1,
          properties: i === 1 ? UTF8 : {},
        },
        5,
      ),
    )
    publisher.transport.send(Buffer.concat(packets))
    await harness.settle()
    expect(publisher.arrived().map((packet) => 'reasonCode' in packet && packet.reasonCode)).toEqual([0x10, 0x10, 0x10])
  })

  test('a tenant may disable validation', async () => {
    const harness = await new Harness({ settings: { payloadFormatValidation: false } }).start()
    const publisher = await harness.connect()
    publisher.publish('t', Buffer.from([0xff]), { properties: UTF8, qos: 1 })
    expect((await publisher.expect('puback')).reasonCode).toBe(0x10)
  })
})

describe('publishes', () => {
  test('from one read arrive unchanged and in order among other packets', async () => {
    const harness = await new Harness().start()
    const subscribers = [
      await harness.subscriber('a', 2),
      await harness.subscriber('#', 2, { version: 4 }),
      await harness.subscriber('+', 2, { properties: { topicAliasMaximum: 3 } }),
    ]
    for (const version of [4, 5] as const) {
      const publisher = await harness.connect({ version })
      const packets = Array.from({ length: 400 }, (_, i) => {
        const topic = i % 50 < 40 ? 'a' : i % 50 < 45 ? 'b' : 'long'.repeat(50)
        const qos = i % 23 === 0 ? 1 : 0
        const payload = Buffer.from(`${i}${'.'.repeat(i % 7)}`)
        const fields = {
          topic,
          payload,
          qos,
          retain: false,
          dup: false,
          packetId: qos * (i + 1),
          properties: {},
        } as const
        return encodePacket({ type: 'publish', ...fields }, version)
      })
      packets.splice(200, 0, encodePacket({ type: 'pingreq' }, version))
      const bytes = Buffer.concat(packets)
      // The result is the same however the stream is split.
      for (let at = 0; at < bytes.length; at += 777) publisher.transport.send(bytes.subarray(at, at + 777))
      await harness.settle()
      for (const [k, subscriber] of subscribers.entries()) {
        const got = subscriber.payloads().map((payload) => Number.parseInt(payload, 10))
        const all = Array.from({ length: 400 }, (_, i) => i)
        expect(got).toEqual(k === 0 ? all.filter((i) => i % 50 < 40) : all)
      }
      expect(publisher.lines().filter((line) => line !== 'pingresp')).toEqual(
        Array.from({ length: 18 }, (_, i) => `puback ${i * 23 + 1}`),
      )
    }
  })

  test('that must be dropped are removed from the middle of a read', async () => {
    const permissions = {
      all: false,
      publish: (topic: string) => topic !== 'no',
      subscribe: () => true,
      receive: () => true,
    }
    const identity = { tenant: 'default' as never, user: 'u', attributes: {}, permissions }
    const harness = await new Harness({ auth: { authenticate: () => ({ result: 'accepted', identity }) } }).start()
    const subscriber = await harness.subscriber('#')
    const small = await harness.subscriber('#', 0, { properties: { maximumPacketSize: 60 } })
    const publisher = await harness.connect()
    const payloads: [string, string][] = [
      ['a', '1'],
      ['a', '2'],
      ['no', 'denied'],
      ['a', '3'],
      ['a', 'large'.repeat(20)],
      ['a', '4'],
    ]
    publisher.send(...payloads.map(([topic, payload]) => publisher.publishOf(topic, payload)))
    await harness.settle()
    expect(subscriber.payloads()).toEqual(['1', '2', '3', 'large'.repeat(20), '4'])
    expect(small.payloads()).toEqual(['1', '2', '3', '4'])
    const drops = harness.eventsOf('message.dropped').map(({ clientId, detail }) => `${clientId} ${detail.reason}`)
    expect(drops).toEqual([`${publisher.id} not-authorized`, `${small.id} too-large`])
  })

  test('are delivered before later packets of the same read are handled', async () => {
    const harness = await new Harness().start()
    const client = await harness.subscriber('t')
    await harness.settle() // Its messages would wait for the read of the retained ones.
    client.send(client.publishOf('t', 'x'), { type: 'pingreq' }, client.publishOf('t', 'y'))
    await harness.settle()
    expect(client.lines()).toEqual(['publish 0', 'pingresp', 'publish 0'])
  })

  test('on several topics keep their order, whichever path each takes', async () => {
    const harness = await new Harness().start()
    const subscriber = await harness.subscriber('#')
    const other = await harness.connect()
    await other.subscribe('b', 0, { noLocal: true })
    const publisher = await harness.connect()
    const packets = ['a', 'a', 'b', 'a', 'b'].map((topic, i) => publisher.publishOf(topic, `${i}`))
    publisher.send(...packets)
    await harness.settle()
    expect([subscriber.payloads(), other.payloads()]).toEqual([
      ['0', '1', '2', '3', '4'],
      ['2', '4'],
    ])
  })

  test('reach a client that has subscribed since the previous one', async () => {
    const harness = await new Harness().start()
    const publisher = await harness.connect()
    publisher.publish('t', 'early')
    const subscriber = await harness.subscriber('t')
    publisher.publish('t', 'now')
    await harness.settle()
    expect(subscriber.payloads()).toEqual(['now'])
  })

  test('that failed free their place in the receive maximum', async () => {
    const harness = await new Harness({ settings: { receiveMaximum: 2 } }).start()
    await harness.subscriber('t', 2, { properties: { sessionExpiryInterval: 60 } })
    const publisher = await harness.connect()
    harness.inbox.insertError = new Error('no quorum')
    for (let i = 0; i < 5; i++) {
      publisher.publish('t', 'x', { qos: 2 })
      expect((await publisher.expect('pubrec')).reasonCode).toBe(0x80)
    }
    expect(publisher.closed).toBe(false)
  })

  test('a topic alias still resolves after the routes have changed', async () => {
    const harness = await new Harness({ settings: { topicAliasMax: 2 } }).start()
    const publisher = await harness.connect()
    publisher.publish('a', '1', { properties: { topicAlias: 1 } })
    const subscriber = await harness.subscriber('a')
    publisher.publish('', '2', { properties: { topicAlias: 1 } })
    publisher.publish('b', '3', { properties: { topicAlias: 1 } })
    publisher.publish('a', '4', { properties: { topicAlias: 2 } })
    publisher.publish('', 'b again', { properties: { topicAlias: 1 } })
    publisher.publish('', '5', { properties: { topicAlias: 2 } })
    const later = await harness.subscriber('a')
    publisher.publish('', '6', { properties: { topicAlias: 2 } })
    await harness.settle()
    const aliases = subscriber.arrived().map((packet) => packet.type === 'publish' && packet.properties.topicAlias)
    expect(aliases.every((alias) => alias === undefined)).toBe(true) // an alias applies to one hop only
    expect([subscriber.payloads(), later.payloads()]).toEqual([['2', '4', '5', '6'], ['6']])
    publisher.publish('a', 'x', { properties: { topicAlias: 3 } })
    expect(await publisher.expectDisconnect()).toBe(0x94)
    const other = await harness.connect()
    other.publish('', 'x', { properties: { topicAlias: 2 } })
    expect(await other.expectDisconnect()).toBe(0x82)
  })

  test('a topic alias set with a refused topic no longer resolves to its previous topic', async () => {
    const harness = await new Harness({ settings: { topicAliasMax: 2, topicLevelsMax: 2 } }).start()
    const subscriber = await harness.subscriber('a')
    const publisher = await harness.connect()
    publisher.publish('a', '1', { properties: { topicAlias: 1 } })
    for (const topic of ['too/deep/by/far', '']) {
      publisher.publish(topic, 'not for a', { qos: 1, properties: { topicAlias: 1 } })
      expect((await publisher.expect('puback')).reasonCode).toBe(0x90)
    }
    publisher.publish('a', '2', { properties: { topicAlias: 1 } })
    publisher.publish('', '3', { properties: { topicAlias: 1 } })
    await harness.settle()
    expect(subscriber.payloads()).toEqual(['1', '2', '3'])
  })

  test('QoS 2 of a transient session is routed once', async () => {
    const harness = await new Harness().start()
    const subscriber = await harness.subscriber('t')
    const publisher = await harness.connect()
    for (const payload of ['once', 'twice']) publisher.publish('t', payload, { qos: 2, packetId: 7 })
    publisher.ack('pubrel', 7)
    publisher.publish('t', 'again', { qos: 2, packetId: 7 })
    publisher.ack('pubrel', 7)
    publisher.ack('pubrel', 7)
    await harness.settle()
    expect(subscriber.payloads()).toEqual(['once', 'again'])
    const answers = publisher.arrived().map((packet) => `${packet.type} ${'reasonCode' in packet && packet.reasonCode}`)
    const ok = ['pubrec 0', 'pubrec 0', 'pubcomp 0', 'pubrec 0', 'pubcomp 0']
    expect(answers).toEqual([...ok, 'pubcomp 146'])
  })

  test('QoS 2 that failed may be sent again under the same id', async () => {
    const harness = await new Harness().start()
    await harness.subscriber('t', 2, { properties: { sessionExpiryInterval: 60 } })
    const publisher = await harness.connect()
    harness.inbox.insertError = new Error('no quorum')
    publisher.publish('t', 'x', { qos: 2, packetId: 7 })
    expect((await publisher.expect('pubrec')).reasonCode).toBe(0x80)
    harness.inbox.insertError = null
    publisher.publish('t', 'x', { qos: 2, packetId: 7 })
    expect((await publisher.expect('pubrec')).reasonCode).toBe(0)
    expect(harness.inbox.inserted).toHaveLength(2)
  })

  test('acknowledgements are sent in publish order, whichever commits first', async () => {
    const harness = await new Harness().start()
    await harness.subscriber('slow/#', 2, { properties: { sessionExpiryInterval: 60 } })
    const publisher = await harness.connect()
    harness.inbox.inserts.shut()
    harness.retain.sets.shut()
    publisher.publish('slow/1', 'x', { qos: 1 })
    publisher.publish('kept', 'x', { qos: 2, retain: true })
    publisher.publish('nobody', 'x', { qos: 1 })
    publisher.publish('slow/2', 'x', { qos: 2 })
    await harness.settle()
    harness.retain.sets.open()
    await harness.settle()
    expect(publisher.lines()).toEqual([])
    harness.inbox.inserts.one()
    await harness.settle()
    expect(publisher.lines()).toEqual(['puback 1', 'pubrec 2', 'puback 3'])
    harness.inbox.inserts.one()
    await harness.settle()
    expect(publisher.lines().at(-1)).toBe('pubrec 4')
  })
})

describe('permissions', () => {
  test('a denied publish gets 0x87 in MQTT 5 and a normal ack in 3.x, and emits an event', async () => {
    const permissions = {
      all: false,
      publish: (topic: string) => topic !== 'no',
      subscribe: () => true,
      receive: () => true,
    }
    const identity = { tenant: 'default' as never, user: 'u', attributes: {}, permissions }
    const harness = await new Harness({ auth: { authenticate: () => ({ result: 'accepted', identity }) } }).start()
    const subscriber = await harness.subscriber('#')
    for (const version of [4, 5] as const) {
      const publisher = await harness.connect({ version })
      publisher.publish('no', 'q0')
      publisher.publish('no', 'q1', { qos: 1 })
      publisher.publish('no', 'q2', { qos: 2 })
      publisher.publish('yes', `v${version}`)
      const codes = [await publisher.expect('puback'), await publisher.expect('pubrec')].map((ack) => ack.reasonCode)
      expect(codes).toEqual(version === 5 ? [0x87, 0x87] : [0, 0])
    }
    await harness.settle()
    expect(subscriber.payloads()).toEqual(['v4', 'v5'])
    expect(harness.eventsOf('publish.denied')).toHaveLength(6)
    expect(harness.eventsOf('message.dropped').map(({ detail }) => detail.reason)).toEqual(
      Array(6).fill('not-authorized'),
    )
  })

  test('that allow everything still exclude the reserved topics of the broker', async () => {
    const harness = await new Harness().start()
    const subscriber = await harness.subscriber('$SYS/#')
    const everything = await harness.subscriber('#')
    await everything.subscribe('+/broker/#')
    const topic = '$SYS/broker/uptime'
    for (const version of [4, 5] as const) {
      const publisher = await harness.connect({ version })
      publisher.send(publisher.publishOf(topic, 'q0'), publisher.publishOf(topic, 'q0', { retain: true }))
      publisher.publish(topic, 'q1', { qos: 1 })
      publisher.publish(topic, 'q2', { qos: 2 })
      const codes = [await publisher.expect('puback'), await publisher.expect('pubrec')].map((ack) => ack.reasonCode)
      expect(codes).toEqual(version === 5 ? [0x87, 0x87] : [0, 0])
    }
    const drops = harness.eventsOf('message.dropped').map(({ detail }) => detail.reason)
    expect([drops, harness.retain.topics.size]).toEqual([Array(8).fill('not-authorized'), 0])

    const will = { topic, payload: Buffer.from('bye'), qos: 0, retain: false, properties: {} } as const
    const refused = harness.begin({ will: { ...will, rawProperties: Buffer.alloc(0) } })
    expect((await refused.expect('connack')).reasonCode).toBe(0x87)

    await harness.router.publish('sys', 'default' as never, messageOf({ topic, payload: 'the broker' }))
    await harness.settle()
    expect([subscriber.payloads(), everything.payloads()]).toEqual([['the broker'], []])
  })

  test('that are decided asynchronously preserve order, whether granted or denied', async () => {
    const pending: { topic: string; resolve: (allowed: boolean) => void }[] = []
    const ask = (topic: string) => new Promise<boolean>((resolve) => pending.push({ topic, resolve }))
    const permissions = { all: false, publish: ask, subscribe: (filter: string) => ask(filter), receive: () => true }
    const late = { tenant: 'default' as never, user: 'late', attributes: {}, permissions }
    const free = { ...late, permissions: { ...permissions, all: true, publish: () => true, subscribe: () => true } }
    const harness = await new Harness({
      auth: {
        authenticate: ({ clientId }) => ({ result: 'accepted', identity: clientId === 'late' ? late : free }),
      },
    }).start()
    const subscriber = await harness.subscriber('#', 2)
    const client = await harness.connect({ clientId: 'late' })
    client.publish('a', '0')
    client.publish('b', '1', { qos: 1 })
    client.publish('c', '2', { qos: 2 })
    client.publish('c', '2', { qos: 2, packetId: 2, dup: true })
    client.publish('d', '3', { qos: 1 })
    client.send({
      type: 'subscribe',
      packetId: 9,
      subscriptions: ['x', 'y'].map((filter) => {
        return { filter, qos: 0, noLocal: false, retainAsPublished: false, retainHandling: 2 }
      }),
      properties: {},
    })
    client.send({ type: 'pingreq' })
    const asked: string[] = []
    for (let i = 0; i < 7; i++) {
      await harness.until(() => pending.length > 0)
      if (i < 5) expect(pending).toHaveLength(1)
      const { topic, resolve } = pending.shift()!
      asked.push(topic)
      resolve(topic !== 'd' && topic !== 'y')
      await harness.settle(4)
    }
    expect(asked).toEqual(['a', 'b', 'c', 'c', 'd', 'x', 'y'])
    expect(subscriber.payloads()).toEqual(['0', '1', '2'])
    const lines = client.lines()
    expect(lines.slice(0, 4)).toEqual(['puback 1', 'pubrec 2', 'pubrec 2', 'puback 3'])
    expect([...lines.slice(4)].sort()).toEqual(['pingresp', 'suback 9'])
    expect((await client.expect('suback')).reasonCodes).toEqual([0, 0x87])
  })

  test('are checked again after a reload', async () => {
    let [allowed, generation, asked] = [true, 0, 0]
    const publish = () => {
      asked++
      return allowed
    }
    const permissions = { all: false, publish, subscribe: () => true, receive: () => true }
    const identity = { tenant: 'default' as never, user: 'u', attributes: {}, permissions }
    const auth = {
      authenticate: () => ({ result: 'accepted' as const, identity }),
      get generation() {
        return generation
      },
    }
    const harness = await new Harness({ auth }).start()
    const client = await harness.connect()
    const codes = async () => {
      client.publish('t', 'x', { qos: 1 })
      return (await client.expect('puback')).reasonCode
    }
    expect([await codes(), await codes(), asked]).toEqual([0x10, 0x10, 1])
    allowed = false
    expect(await codes()).toBe(0x10)
    generation++
    expect([await codes(), asked]).toEqual([0x87, 2])
  })
})

describe('while this node has no match lease', () => {
  /** Simulates a cluster node without the match lease. QoS 1 and 2 wait until `settle` is called. */
  async function withoutLease() {
    const harness = await new Harness().start()
    const subscriber = await harness.subscriber('t')
    const waiting: ((error: Error | null) => void)[] = []
    let sure = false
    harness.dist.hasMatchLease = () => sure
    harness.dist.awaitMatchLease = (_tenant, _bytes, done) => void waiting.push(done)
    const settle = (error: Error | null) => {
      sure = error === null
      for (const done of waiting.splice(0)) done(error)
    }
    return { harness, subscriber, waiting, settle }
  }

  test.each([1, 2] as const)(
    "QoS %i waits with its client's later publishes, while pings and QoS 0 from other clients continue",
    async (qos) => {
      const { harness, subscriber, waiting, settle } = await withoutLease()
      const [publisher, other] = [await harness.connect(), await harness.connect()]
      publisher.publish('t', 'a', { qos })
      publisher.publish('t', 'b', { qos: 0 })
      other.publish('t', 'c', { qos: 0 })
      await harness.settle()
      expect([waiting.length, subscriber.payloads()]).toEqual([1, ['c']])
      publisher.send({ type: 'pingreq' })
      await publisher.expect('pingresp')
      settle(null)
      expect((await publisher.expect(qos === 1 ? 'puback' : 'pubrec')).reasonCode).toBe(0)
      await harness.settle()
      expect([subscriber.payloads(), publisher.transport.paused]).toEqual([['a', 'b'], false])
    },
  )

  test.each([1, 2] as const)('QoS %i is refused if the wait fails, and may be sent again', async (qos) => {
    const { harness, subscriber, settle } = await withoutLease()
    const [five, three] = [await harness.connect(), await harness.connect({ version: 4 })]
    const answer = qos === 1 ? 'puback' : 'pubrec'
    for (const client of [five, three]) client.publish('t', 'a', { qos, packetId: 7 })
    await harness.settle()
    settle(new BrokerError('NO_QUORUM', 'no lease'))
    expect((await five.expect(answer)).reasonCode).toBe(0x83)
    await three.expectClose()
    expect(three.arrived()).toEqual([])
    if (qos === 1) {
      // Sent before the client could see the refusal. It must not overtake the retransmission of the failed one.
      five.publish('other', 'x', { qos })
      expect((await five.expect(answer)).reasonCode).toBe(0x83)
    }
    await harness.run(1_000)
    five.publish('t', 'b', { qos, packetId: 7 })
    await harness.settle()
    settle(null)
    expect((await five.expect(answer)).reasonCode).toBe(0)
    await harness.settle()
    expect(subscriber.payloads()).toEqual(['b'])
  })

  test('a duplicate of an already routed QoS 2 publish is acknowledged again', async () => {
    const { harness, subscriber, settle } = await withoutLease()
    const publisher = await harness.connect()
    for (const outcome of [null, new BrokerError('NO_QUORUM', 'no lease')]) {
      publisher.publish('t', 'a', { qos: 2, packetId: 7 })
      await harness.settle()
      harness.dist.hasMatchLease = () => false
      settle(outcome)
      expect((await publisher.expect('pubrec')).reasonCode).toBe(0)
    }
    await harness.settle()
    expect(subscriber.payloads()).toEqual(['a'])
  })

  test('QoS 1 fails too if it follows a failure that is not acknowledged yet', async () => {
    const harness = await new Harness().start()
    await harness.subscriber('slow', 1, { clientId: 's', properties: { sessionExpiryInterval: 60 } })
    await harness.subscriber('t', 1, { clientId: 'u', properties: { sessionExpiryInterval: 60 } })
    const publisher = await harness.connect()
    harness.inbox.inserts.shut()
    publisher.publish('slow', 'a', { qos: 1 })
    await harness.settle()
    const { inserts } = harness.inbox
    // The second insert ends before the first one.
    harness.inbox.inserts = new Gate()
    harness.inbox.insertError = new BrokerError('TIMEOUT', 'It may have been stored')
    publisher.publish('t', 'b', { qos: 1 })
    await harness.settle()
    harness.inbox.insertError = null
    await harness.run(5_000)
    publisher.publish('t', 'c', { qos: 1 })
    await harness.settle()
    expect(harness.inbox.inserted).toHaveLength(2)
    inserts.open()
    const codes = []
    for (let i = 0; i < 3; i++) codes.push((await publisher.expect('puback')).reasonCode)
    expect([codes[0], codes[1]! >= 0x80, codes[2]! >= 0x80]).toEqual([0, true, true])
    await harness.run(1_200)
    publisher.publish('t', 'd', { qos: 1 })
    expect((await publisher.expect('puback')).reasonCode).toBe(0)
  })

  test('QoS 1 fails too if it follows a partly failed publish whose other writes are pending', async () => {
    const harness = await new Harness().start()
    await harness.subscriber('t', 1, { clientId: 's', properties: { sessionExpiryInterval: 60 } })
    const publisher = await harness.connect({ clientId: 'p', properties: { sessionExpiryInterval: 60 } })
    harness.retain.sets.shut()
    harness.inbox.insertError = new BrokerError('NO_QUORUM', 'Cut off')
    publisher.publish('t', 'a', { qos: 1, retain: true })
    await harness.settle()
    harness.inbox.insertError = null
    // The refusal cannot be stored either, so nothing may pass it.
    harness.inbox.receive = () => Promise.reject(new BrokerError('NO_QUORUM', 'Cut off'))
    publisher.publish('t', 'b', { qos: 1 })
    for (let i = 0; i < 2; i++) expect((await publisher.expect('puback')).reasonCode).toBeGreaterThanOrEqual(0x80)
    expect(harness.inbox.inserted).toHaveLength(1)
  })

  /** Sets up a subscriber of `slow` with a delayed queue and one of `t`, and starts a publish to `slow`. */
  async function behindSlow(publisher: Parameters<Harness['connect']>[0]) {
    const harness = await new Harness().start()
    for (const topic of ['slow', 't']) {
      await harness.subscriber(topic, 1, { clientId: topic, properties: { sessionExpiryInterval: 60 } })
    }
    const client = await harness.connect(publisher)
    const { inbox } = harness
    const publish = async (topic: string, payload: string, qos: 1 | 2, error: Error | null = null) => {
      inbox.insertError = error
      client.publish(topic, payload, { qos })
      await harness.settle()
    }
    const first = inbox.inserts
    first.shut()
    await publish('slow', 'a', 1)
    inbox.inserts = new Gate()
    const inserted = () => inbox.inserted.map(({ message }) => Buffer.from(message.payload).toString())
    return { harness, client, publish, first, inserted }
  }

  test.each([
    [1, 4, 'OVERLOADED'],
    [1, 4, 'QUOTA_EXCEEDED'],
    [1, 5, 'OVERLOADED'],
    [2, 4, 'TIMEOUT'],
    [2, 5, 'TIMEOUT'],
  ] as const)('QoS %i of version %i behind one that failed with %s fails too', async (qos, version, code) => {
    const { client, publish, inserted } = await behindSlow({ version })
    await publish('t', 'b', qos, new BrokerError(code, 'no'))
    await publish('t', 'c', qos)
    expect([inserted(), client.arrived()]).toEqual([['a', 'b'], []])
  })

  test('a publish that failed behind another is not overtaken while its refusal is queued', async () => {
    const { harness, client, publish, first, inserted } = await behindSlow({})
    await publish('t', 'b', 1, new BrokerError('TIMEOUT', 'It may have been stored'))
    await publish('t', 'c', 1)
    await harness.run(2_000)
    await publish('t', 'd', 1)
    expect(inserted()).toEqual(['a', 'b'])
    first.open()
    for (const expected of [0, 0x83, 0x83, 0x83]) expect((await client.expect('puback')).reasonCode).toBe(expected)
    await publish('t', 'e', 1)
    expect((await client.expect('puback')).reasonCode).toBe(0)
    expect([inserted(), client.transport.paused]).toEqual([['a', 'b', 'e'], false])
  })

  test('QoS 2 of a persistent session fails too if it follows one that got no match lease', async () => {
    const { harness, publish, inserted } = await behindSlow({
      clientId: 'p',
      properties: { sessionExpiryInterval: 60 },
    })
    const waiting: ((error: Error | null) => void)[] = []
    harness.dist.hasMatchLease = () => false
    harness.dist.awaitMatchLease = (_tenant, _bytes, done) => void waiting.push(done)
    await publish('t', 'b', 2)
    harness.dist.hasMatchLease = () => true
    for (const done of waiting.splice(0)) done(new BrokerError('NO_QUORUM', 'no lease'))
    await publish('t', 'c', 2)
    expect(inserted()).toEqual(['a'])
  })

  test('QoS 1 that waited while an earlier one failed fails too', async () => {
    const harness = await new Harness().start()
    await harness.subscriber('t', 1, { clientId: 's', properties: { sessionExpiryInterval: 60 } })
    const publisher = await harness.connect()
    harness.inbox.inserts.shut()
    harness.inbox.insertError = new BrokerError('TIMEOUT', 'It may have been stored')
    publisher.publish('t', 'a', { qos: 1 })
    await harness.settle()
    const waiting: ((error: Error | null) => void)[] = []
    harness.dist.hasMatchLease = () => false
    harness.dist.awaitMatchLease = (_tenant, _bytes, done) => void waiting.push(done)
    publisher.publish('t', 'b', { qos: 1 })
    await harness.settle()
    expect(waiting).toHaveLength(1)
    harness.inbox.inserts.open()
    await harness.settle()
    harness.inbox.insertError = null
    for (const done of waiting) done(null)
    for (let i = 0; i < 2; i++) expect((await publisher.expect('puback')).reasonCode).toBeGreaterThanOrEqual(0x80)
    expect(harness.inbox.inserted).toHaveLength(1)
  })

  test('a publish is routed although its client disconnects during the wait', async () => {
    const { harness, subscriber, settle } = await withoutLease()
    const publisher = await harness.connect()
    publisher.publish('t', 'a', { qos: 1 })
    await harness.settle()
    publisher.transport.close()
    await harness.settle()
    settle(null)
    await harness.settle()
    expect(subscriber.payloads()).toEqual(['a'])
  })

  test('a will waits too, and is retried if the wait fails', async () => {
    const { harness, subscriber, settle, waiting } = await withoutLease()
    const { tenant } = identityOf()
    const message = messageOf({ topic: 't', payload: 'will', qos: 1 })
    const refused = harness.router.publish('will', tenant, message)
    settle(new BrokerError('NO_QUORUM', 'no lease'))
    await expect(refused).rejects.toMatchObject({ code: 'NO_QUORUM' })
    const published = harness.router.publish('will', tenant, message)
    expect(waiting).toHaveLength(1)
    settle(null)
    expect(await published).toBe(1)
    await harness.settle()
    expect(subscriber.payloads()).toEqual(['will'])
  })
})
