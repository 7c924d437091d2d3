/** Tests the bridge's driver against a scripted broker, for the responses that real brokers do not give on demand. */

import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { type AddressInfo, createServer, type Socket } from 'node:net'
import { createServer as createTlsServer } from 'node:tls'
import { describe, expect, onTestFinished, test } from 'vitest'
import { silentLogger } from '../../../../src/base/logging.ts'
import { asCivil } from '../../../../src/base/time/civil-time.ts'
import { type Clock, seededRandom, systemClock } from '../../../../src/base/time/clock.ts'
import { lastTimestamp } from '../../../../src/base/time/hlc.ts'
import type { Connector, InboundMessage, OutboundMessage } from '../../../../src/connectors/contract.ts'
import { parseDefinition } from '../../../../src/connectors/definition.ts'
import type { MqttDefinition } from '../../../../src/connectors/mqtt/definition.ts'
import { mqttDriver } from '../../../../src/connectors/mqtt/driver.ts'
import { DEFAULT_TENANT } from '../../../../src/domain/ids.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../../../../src/domain/message.ts'
import {
  type Connack,
  decodeForwarded,
  decodePacket,
  encodeForwarded,
  encodePacket,
  FRAME_READY,
  FrameReader,
  type Packet,
  type Publish,
} from '../../../../src/mqtt/codec/index.ts'
import { until } from '../../../support/wait.ts'
import { Authority } from '../../mqtt/listener/harness.ts'
import { ManualClock } from '../../plugin/helpers.ts'

/** Returns the response to a packet, `close` to drop the connection, null for silence, or undefined to accept it. */
type Script = (packet: Packet) => Packet | 'close' | null | undefined

function accept(packet: Packet): Packet | null {
  if (packet.type === 'connect') return connack()
  if (packet.type === 'pingreq') return { type: 'pingresp' }
  if (packet.type === 'publish') return packet.qos === 0 ? null : puback(packet, 0)
  if (packet.type === 'subscribe')
    return { ...packet, type: 'suback', reasonCodes: packet.subscriptions.map(({ qos }) => qos) }
  if (packet.type === 'unsubscribe') return { ...packet, type: 'unsuback', reasonCodes: packet.filters.map(() => 0) }
  return null
}

const connack = (properties: Connack['properties'] = {}, reasonCode = 0): Packet => ({
  type: 'connack',
  sessionPresent: false,
  reasonCode,
  properties,
})
const puback = ({ packetId }: Publish, reasonCode: number): Packet => ({
  type: 'puback',
  packetId,
  reasonCode,
  properties: {},
})

async function scriptedBroker(script: Script = () => undefined, version: 4 | 5 = 5) {
  const packets: Packet[] = []
  const sockets: Socket[] = []
  const server = createServer({ noDelay: true }, (socket) => {
    const reader = new FrameReader(1 << 20)
    sockets.push(socket)
    socket
      .on('error', () => {})
      .on('data', (chunk: Buffer) => {
        reader.push(chunk)
        while (socket.writable && reader.next() === FRAME_READY) {
          const packet = decodePacket(
            reader.buffer,
            reader.first,
            reader.body,
            reader.end,
            version,
            'from-client',
          ) as Packet
          packets.push(packet)
          const scripted = script(packet)
          const response = scripted === undefined ? accept(packet) : scripted
          if (response !== null && response !== 'close') socket.write(encodePacket(response, version))
          if (response === 'close' || response?.type === 'disconnect' || packet.type === 'disconnect') socket.end()
        }
      })
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  onTestFinished(() => {
    server.close()
    for (const socket of sockets) socket.destroy()
  })
  return {
    url: `mqtt://127.0.0.1:${(server.address() as AddressInfo).port}`,
    seen: <Type extends Packet['type']>(type: Type) =>
      packets.filter((packet) => packet.type === type) as (Packet & { type: Type })[],
    write: (packet: Packet) => sockets.at(-1)!.write(encodePacket(packet, version)),
  }
}

let connectors = 0

function bridge(input: object, id = `id${connectors++}`, clock: Clock = systemClock) {
  const definition = parseDefinition({ type: 'mqtt', out: [{ filter: '#' }], ...input }) as MqttDefinition
  const connector: Connector<MqttDefinition> = {
    tenant: DEFAULT_TENANT,
    name: 'b',
    id,
    version: 1,
    source: 'api',
    paused: false,
    definition,
  }
  const context = {
    connector,
    clusterId: 'c',
    clock,
    logger: silentLogger,
    signal: new AbortController().signal,
  }
  const received: { message: InboundMessage; acknowledge(): void }[] = []
  const receive = (message: InboundMessage) =>
    new Promise<void>((acknowledge) => received.push({ message, acknowledge }))
  const warnings: string[] = []
  const refusals: (string | null)[] = []
  const refused = (problem: string | null) => void refusals.push(problem)
  const discarded: string[] = []
  const discard = ({ topic }: { topic: string }, reason: string) => void discarded.push(`${topic} ${reason}`)
  const open = async (partition = 0) => {
    const warn = (_: string, problem: string) => void warnings.push(problem)
    const reports = { reject: receive, discard, lost() {}, readAhead: () => [], sessionOpened() {}, warn, refused }
    const connection = await mqttDriver.open({ ...context, partition, receive, ...reports })
    onTestFinished(() => connection.close())
    return connection
  }
  /** Retries a batch on new connections, as the runner does. */
  const deliver = async (batch: OutboundMessage[], attempts = 10) => {
    for (let attempt = 1; attempt <= attempts; attempt++) {
      const connection = await open()
      const results = await connection.send(batch).catch(() => null)
      connection.close()
      if (results !== null) return results
    }
    return 'still retrying'
  }
  return { id, received, warnings, refusals, discarded, open, deliver, test: () => mqttDriver.test(context) }
}

function outbound(topic: string, more: Partial<Message> = {}): OutboundMessage {
  const message = {
    topic,
    payload: Buffer.from('x'),
    qos: 1,
    retain: false,
    properties: NO_BYTES,
    expirySeconds: NO_EXPIRY,
    timestamp: lastTimestamp(Date.now()),
    publisher: 'p',
    ...more,
  } as const
  return { id: topic, kind: 'message', timeMs: asCivil(0), message }
}

function inbound(packetId: number, topic: string, more: Partial<Publish> = {}): Publish {
  return {
    type: 'publish',
    topic,
    payload: Buffer.from('x'),
    qos: 1,
    retain: false,
    dup: false,
    packetId,
    properties: {},
    ...more,
  }
}

const topics = (packets: { topic: string }[]) => packets.map(({ topic }) => topic)
const rejected = (text: string) => ({ rejected: expect.stringContaining(text) })
const refused = (text: string) => ({ ...rejected(text), isRefusal: true })

describe('outbound', () => {
  test('never exceeds Receive Maximum, and concurrent batches keep their order', async () => {
    const unacknowledged: Publish[] = []
    let most = 0
    const peer = await scriptedBroker((packet) => {
      if (packet.type === 'connect') return connack({ receiveMaximum: 3 })
      if (packet.type !== 'publish') return undefined
      most = Math.max(most, unacknowledged.push(packet))
      setTimeout(() => peer.write(puback(unacknowledged.shift()!, 0)), 2)
      return null
    })
    const connection = await bridge({ url: peer.url }).open()
    const names = Array.from({ length: 20 }, (_, i) => `t${i}`)
    const batches = [names.slice(0, 10), names.slice(10)].map((part) =>
      connection.send(part.map((name) => outbound(name))),
    )
    expect((await Promise.all(batches)).flat()).toEqual(names.map(() => null))
    expect([most, topics(peer.seen('publish'))]).toEqual([3, names])
  })

  test('adapts to Maximum QoS, Retain Available and Maximum Packet Size, and confirms QoS 0 with a ping', async () => {
    const limits = { maximumQoS: 0, retainAvailable: false, maximumPacketSize: 100 }
    const peer = await scriptedBroker((packet) => (packet.type === 'connect' ? connack(limits) : undefined))
    const batch = [outbound('large', { payload: Buffer.alloc(100) }), outbound('small', { retain: true })]
    expect(await bridge({ url: peer.url }).deliver(batch)).toEqual([rejected('accepts at most 100'), null])
    expect(peer.seen('publish')).toMatchObject([{ topic: 'small', qos: 0, retain: false }])
    expect(peer.seen('pingreq')).toHaveLength(1)
  })

  test('applies the first matching rule, and sends the remaining expiry', async () => {
    const peer = await scriptedBroker()
    const out = [
      { filter: 'a/#', localPrefix: 'l/', remotePrefix: 'r/', qos: 0, retain: false },
      { filter: '#', localPrefix: 'l/' },
    ]
    const old = { qos: 2, retain: true, timestamp: lastTimestamp(Date.now() - 3_600_000) } as const
    const batch = [
      outbound('l/a/1', old),
      outbound('l/b', { ...old, expirySeconds: 3_700 }),
      outbound('l/c', { ...old, expirySeconds: 5 }),
      outbound('l'),
    ]
    expect(await bridge({ url: peer.url, out }).deliver(batch)).toEqual([
      null,
      null,
      null,
      rejected('No outbound mapping'),
    ])
    expect(peer.seen('publish')).toMatchObject([
      { topic: 'r/a/1', qos: 0, retain: false },
      { topic: 'b', qos: 1, retain: true, properties: { messageExpiryInterval: expect.closeTo(100, -2) } },
    ])
  })

  test('a refusal is final, but a quota error is retried from that message on', async () => {
    const codes: Record<string, number[]> = { denied: [0x87], quota: [0x97, 0x83] }
    const peer = await scriptedBroker((packet) =>
      packet.type === 'publish' ? puback(packet, codes[packet.topic]?.shift() ?? 0) : undefined,
    )
    const batch = ['first', 'denied', 'quota', 'last'].map((name) => outbound(name))
    expect(await bridge({ url: peer.url }).deliver(batch)).toEqual([null, refused('not authorized'), null, null])
    expect(topics(peer.seen('publish'))).toEqual(['first', 'denied', 'quota', 'last', 'quota', 'last', 'quota', 'last'])
  })

  test('an error omits the Reason String of a DISCONNECT, which may quote the payload', async () => {
    const disconnect = { type: 'disconnect', reasonCode: 0x99, properties: { reasonString: 'bad value 4711' } } as const
    const peer = await scriptedBroker((packet) => (packet.type === 'publish' ? disconnect : undefined))
    const results = JSON.stringify(await bridge({ url: peer.url }).deliver([outbound('a')]))
    expect(results).toContain('payload format invalid')
    expect(results).not.toContain('4711')
  })

  test.each([
    [
      'a reason code',
      { type: 'disconnect', reasonCode: 0x90, properties: {} },
      {},
      [null, refused('topic name invalid'), null],
    ],
    ['no reason', 'close', {}, [null, rejected('does not accept this message'), null]],
    ['a reason about its own state', { type: 'disconnect', reasonCode: 0x89, properties: {} }, {}, 'still retrying'],
    ['no reason, with attemptsMax', 'close', { attemptsMax: 2 }, [null, rejected('closed the connection'), null]],
  ] as const)('a broker that disconnects at one message, giving %s', async (_, response, options, expected) => {
    // The first message stays unacknowledged on the first connection, so it could be blamed by mistake.
    const peer = await scriptedBroker((packet) => {
      if (packet.type !== 'publish') return undefined
      if (packet.topic === 'poison') return response
      return peer.seen('connect').length === 1 ? null : undefined
    })
    const batch = ['first', 'poison', 'last'].map((name) => outbound(name))
    expect(await bridge({ url: peer.url, ...options }).deliver(batch)).toEqual(expected)
  })

  test('a refused message reaches the broker when it is offered again', async () => {
    let isRefusing = true
    const peer = await scriptedBroker((packet) =>
      packet.type === 'publish' && isRefusing ? { type: 'disconnect', reasonCode: 0x87, properties: {} } : undefined,
    )
    const { deliver } = bridge({ url: peer.url })
    const message = outbound('a')
    expect(await deliver([message])).toEqual([refused('not authorized')])
    isRefusing = false
    expect(await deliver([{ ...message }])).toEqual([null])
  })

  describe.each([
    ['PUBACK with quota exceeded', (packet: Publish) => puback(packet, 0x97)],
    ['DISCONNECT with server busy', (): Packet => ({ type: 'disconnect', reasonCode: 0x89, properties: {} })],
  ])('%s', (_, refuse) => {
    const retry = { delayMsMin: 10, delayMsMax: 10 }
    const batchOf = (payloads: string[], qos: 0 | 1 = 1) =>
      payloads.map((id, at) => ({ ...outbound('t', { payload: Buffer.from(id), qos: at === 0 ? 1 : qos }), id }))
    const refusing = (isRefused: (payload: string) => boolean) =>
      scriptedBroker((packet) =>
        packet.type === 'publish' && isRefused(`${packet.payload}`) ? refuse(packet) : undefined,
      )

    test.each([
      [['bad', '1'], 0],
      [['1', 'bad', 'bad too', '2', '3'], 1],
    ] as const)('for one message of a topic lets the others pass: %j', async (payloads, qos) => {
      const peer = await refusing((payload) => payload.startsWith('bad'))
      expect(await bridge({ url: peer.url, retry }).deliver(batchOf([...payloads], qos), 2_000)).toEqual(
        payloads.map((payload) => (payload.startsWith('bad') ? rejected('accepts others') : null)),
      )
      expect(`${peer.seen('publish').at(-1)!.payload}`).toBe(payloads.at(-1))
    })

    test.each([1, 2, 3])('for all but an occasional message rejects none: seed %i', async (seed) => {
      const random = seededRandom(seed)
      // The quota admits one message at a time, and only after a few later messages were tried.
      let refusalsLeft = Infinity
      const peer = await refusing(() => {
        if (refusalsLeft === Infinity && peer.seen('pingreq').length > 0) refusalsLeft = 8
        if (refusalsLeft-- > 0) return true
        refusalsLeft = 3 + random.below(5)
        return false
      })
      expect(await bridge({ url: peer.url, retry }).deliver(batchOf(['1', '2']), 2_000)).toEqual([null, null])
    })
  })

  test('a message crosses a bridge once per topic, and at most 8 bridges', async () => {
    const peer = await scriptedBroker()
    const { deliver } = bridge({ url: peer.url })
    await deliver([outbound('request')])
    const properties = encodeForwarded(peer.seen('publish')[0]!.properties)
    const travelled = encodeForwarded({
      userProperties: Array.from({ length: 8 }, (_, i) => ['flockmq-origin', `other${i}`]),
    })
    const batch = [
      outbound('request', { properties }),
      outbound('response', { properties }),
      outbound('far', { properties: travelled }),
    ]
    expect(await deliver(batch)).toEqual([null, null, rejected('crossed 8 bridges')])
    expect(topics(peer.seen('publish'))).toEqual(['request', 'response'])
  })
})

describe('inbound', () => {
  test('acknowledges in order after the cluster has, and discards what no rule matches', async () => {
    const peer = await scriptedBroker()
    const { open, received, discarded } = bridge({
      url: peer.url,
      in: [{ filter: 'a/#', remotePrefix: 'r/', localPrefix: 'l/' }],
    })
    const connection = await open()
    const properties = { contentType: 'text/plain', messageExpiryInterval: 9 }
    for (const packet of [
      inbound(1, 'r/a/1', { retain: true, properties }),
      inbound(2, 'obsolete'),
      inbound(3, 'r/a/3'),
    ])
      peer.write(packet)
    await until(() => expect(received).toHaveLength(2))
    expect(received.map(({ message }) => message)).toMatchObject([
      { topic: 'l/a/1', retain: true, expirySeconds: 9 },
      { topic: 'l/a/3' },
    ])
    expect(decodeForwarded(received[0]!.message.properties).contentType).toBe('text/plain')
    expect(discarded).toEqual(['obsolete no-rule'])
    received[1]!.acknowledge()
    await connection.send([outbound('barrier')])
    expect(peer.seen('puback')).toEqual([])
    received[0]!.acknowledge()
    await until(() => expect(peer.seen('puback').map(({ packetId }) => packetId)).toEqual([1, 2, 3]))
  })

  test('a message that returns with the mark of the bridge is acknowledged and counted', async () => {
    const peer = await scriptedBroker()
    const { open, received, discarded } = bridge({ url: peer.url, in: [{ filter: 'a' }] })
    await open()
    peer.write(inbound(1, 'a'))
    await until(() => expect(received).toHaveLength(1))
    received[0]!.acknowledge()
    peer.write(inbound(2, 'a', { properties: decodeForwarded(received[0]!.message.properties) }))
    await until(() => expect(peer.seen('puback')).toHaveLength(2))
    expect([received.length, discarded]).toEqual([1, ['a loop']])
  })

  test('only partition 0 subscribes, in small packets, and it removes obsolete subscriptions', async () => {
    const peer = await scriptedBroker()
    const rules = Array.from({ length: 10 }, (_, i) => ({ filter: `f${i}` }))
    const first = bridge({ url: peer.url, partitions: 2, in: rules })
    await first.open(0)
    await first.open(1)
    expect(peer.seen('subscribe').map(({ subscriptions }) => subscriptions.length)).toEqual([8, 2])
    await bridge({ url: peer.url, partitions: 2, in: rules.slice(1) }, first.id).open(0)
    expect(peer.seen('unsubscribe')).toMatchObject([{ filters: ['f0'] }])
    const [zero, one, again] = peer.seen('connect')
    expect([zero!.cleanStart, one!.cleanStart, again!.clientId]).toEqual([false, true, zero!.clientId])
    expect(one!.clientId).not.toBe(zero!.clientId)
    expect(zero!.clientId).toMatch(/^[0-9a-z]{1,23}$/)
  })

  test('a Session Expiry Interval below the requested one is reported', async () => {
    const peer = await scriptedBroker((packet) =>
      packet.type === 'connect' ? connack({ sessionExpiryInterval: 60 }) : undefined,
    )
    const { open, warnings } = bridge({ url: peer.url, in: [{ filter: 'a' }] })
    await open()
    expect(warnings).toEqual([expect.stringMatching(/only 60 s .* sessionExpirySeconds: 60/)])
  })

  test('the default client id is the one of earlier releases', async () => {
    const peer = await scriptedBroker()
    await bridge({ url: peer.url }).open()
    expect(peer.seen('connect')[0]!.clientId).toBe('flockmq41b2e69b04cdap0')
  })

  const refusing =
    (refused: Set<string>, code = 0x87): Script =>
    (packet) =>
      packet.type === 'subscribe'
        ? {
            ...packet,
            type: 'suback',
            reasonCodes: packet.subscriptions.map(({ filter }) => (refused.has(filter) ? code : 1)),
          }
        : undefined

  test('a refused subscription is an error that names the filter, if the bridge has no other rule', async () => {
    const peer = await scriptedBroker(refusing(new Set(['secret/#'])))
    await expect(bridge({ url: peer.url, out: [], in: [{ filter: 'secret/#' }] }).open()).rejects.toThrow(
      '"secret/#": not authorized',
    )
  })

  test.each([
    [5, 5, 0x87],
    ['3.1.1', 4, 0x80],
  ] as const)(
    'MQTT %s: a refused subscription stops no other rule, and is repeated',
    async (protocol, version, code) => {
      const refused = new Set(['old/#'])
      const peer = await scriptedBroker(refusing(refused, code), version)
      const clock = new ManualClock()
      const rules = { out: [{ filter: 'up/#' }], in: [{ filter: 'old/#' }, { filter: 'down/#' }] }
      const { open, received, refusals } = bridge({ url: peer.url, protocol, ...rules }, undefined, clock)
      const connection = await open()
      expect(refusals).toEqual([expect.stringMatching(/refused the subscription to "old\/#": [^;]*$/)])
      peer.write(inbound(1, 'down/1'))
      expect(await connection.send([outbound('up/1')])).toEqual([null])
      expect(received.map(({ message }) => message.topic)).toEqual(['down/1'])

      refused.clear()
      for (let round = 0; round < 2; round++) {
        clock.advance(10_000)
        await connection.send([outbound('up/barrier')])
      }
      const requested = peer.seen('subscribe').map(({ subscriptions }) => subscriptions.map(({ filter }) => filter))
      expect(requested).toEqual([['old/#', 'down/#'], ['old/#']])
      expect([refusals.slice(1), peer.seen('connect').length]).toEqual([[null], 1])
    },
  )

  test.each([
    [5, 5],
    ['3.1.1', 4],
  ] as const)('MQTT %s: cleanSession connects to a broker that keeps no session', async (protocol, version) => {
    const keeps = (packet: Packet) =>
      packet.type === 'connect' && (!packet.cleanStart || packet.properties.sessionExpiryInterval !== undefined)
    const peer = await scriptedBroker((packet) => (keeps(packet) ? connack({}, 0x87) : undefined), version)
    const options = { url: peer.url, protocol, in: [{ filter: 'down/#' }] }
    await expect(bridge(options).open()).rejects.toThrow('refused the connection')
    await bridge({ ...options, cleanSession: true }).open()
    expect(peer.seen('subscribe')).toHaveLength(1)
  })
})

describe('connecting', () => {
  test.each([connack({}, 0x84), 'close'] as const)(
    '3.1.1 falls back if the bridge bit is answered with %j',
    async (response) => {
      const peer = await scriptedBroker(
        (packet) => (packet.type === 'connect' && packet.bridge ? response : undefined),
        4,
      )
      expect(await bridge({ url: peer.url, protocol: '3.1.1' }).deliver([outbound('t')])).toEqual([null])
      expect(peer.seen('connect')).toMatchObject([
        { version: 4, bridge: true },
        { version: 4, bridge: false },
      ])
    },
  )

  test('TLS sends the configured SNI and ALPN names, and an untrusted certificate is an error', async () => {
    const authority = new Authority()
    onTestFinished(() => authority.remove())
    const { cert, key } = authority.issue('server', '/CN=localhost')
    const offered: unknown[] = []
    const options = { cert: readFileSync(cert), key: readFileSync(key), ALPNProtocols: ['mqtt', 'x-amzn-mqtt-ca'] }
    const server = createTlsServer(options, (socket) => {
      socket
        .on('error', () => {})
        .once('data', () => {
          offered.push([socket.servername, socket.alpnProtocol])
          socket.write(encodePacket(connack(), 5))
        })
    }).listen(0, '127.0.0.1')
    onTestFinished(() => void server.close())
    await once(server, 'listening')
    const url = `mqtts://127.0.0.1:${(server.address() as AddressInfo).port}`
    await bridge({ url, tls: { ca: authority.ca.cert, serverName: 'hooks.test', alpn: 'x-amzn-mqtt-ca' } }).open()
    await expect(bridge({ url }).open()).rejects.toThrow('pass the CA with tls.ca')
    await expect(bridge({ url, tls: { ca: authority.ca.cert, serverName: 'other.test' } }).open()).rejects.toThrow(
      'other.test',
    )
    expect(offered).toEqual([['hooks.test', 'x-amzn-mqtt-ca']])
  })

  test('a hung address leaves time for the next one, and a connection test reports it', async () => {
    const [hung, working] = [await scriptedBroker(() => null), await scriptedBroker()]
    const options = { url: [hung.url, working.url], timeoutMs: 1_000, clientId: 'site', stateTopic: 'state' }
    const clock = new ManualClock()
    const { deliver, test } = bridge(options, undefined, clock)
    const outcomes = Promise.all([deliver([outbound('t')]), test().catch((error) => error)])
    await until(() => expect(hung.seen('connect')).toHaveLength(2))
    clock.advance(options.timeoutMs / 2)
    const [results, error] = await outcomes
    expect([results, error.message]).toEqual([[null], `${hung.url}: Timed out waiting for CONNACK`])
    expect(working.seen('connect').find(({ clientId }) => clientId !== 'site')).toMatchObject({
      cleanStart: true,
      will: null,
    })
  })
})

test.each([
  [{ url: 'tcp://host' }, /url.*must be an mqtt:/],
  [{ url: 'mqtt://user:secret@host' }, /url.*must not contain credentials/],
  [{ tls: { ca: '/ca.pem' } }, /url.*because tls.ca/],
  [{ protocol: '3.1.1', password: 'secret' }, /username.*is required/],
  [{ in: [{ filter: '$share/g/a' }] }, /in\.0\.filter.*shared/],
  [{ in: [{ filter: '#', remotePrefix: 'site' }] }, /in\.0\.remotePrefix.*"site#"/],
  [{ in: [{ filter: 'a/#' }, { filter: '+/b' }] }, /in\.1\.filter.*overlaps in\.0/],
  [{ protocol: '3.1.1', partitions: 2, in: [{ filter: 'a' }] }, /in\.0\.filter.*overlaps out\.0/],
])('the definition %j is refused', (input, message) => {
  expect(() => bridge({ url: 'mqtt://host', ...input })).toThrow(message)
})
