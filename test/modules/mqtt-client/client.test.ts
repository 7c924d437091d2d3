/** Tests the client against a scripted server, which uses the broker's codec as an independent check of the bytes. */
import { Duplex } from 'node:stream'
import { setImmediate as turn } from 'node:timers/promises'
import { expect, onTestFinished, test, vi } from 'vitest'
import {
  type Connack,
  type Connect,
  decodePacket,
  encodePacket,
  FRAME_READY,
  FrameReader,
  type Packet,
  type Publish,
  type UserProperties,
} from '../../../src/mqtt/codec/index.ts'
import { MqttClient } from '../../../src/mqtt-client/client.ts'
import { formatAddress, parseAddress } from '../../../src/mqtt-client/transport.ts'

const CONNECT: Connect = {
  type: 'connect',
  version: 5,
  bridge: false,
  clientId: 'c',
  cleanStart: true,
  keepAliveSeconds: 0,
  username: null,
  password: null,
  will: null,
  properties: {},
}
const MESSAGE = { topic: 't', payload: Buffer.from('x'), qos: 1, retain: false, properties: {} } as const

function script(overrides: Partial<Connect> = {}) {
  const connect = { ...CONNECT, ...overrides }
  const sent: unknown[] = []
  const received: { message: Publish; acknowledge(): void }[] = []
  const reader = new FrameReader(1 << 20)
  const socket = new Duplex({
    read() {},
    write(chunk, _encoding, done) {
      reader.push(chunk)
      while (reader.next() === FRAME_READY) {
        sent.push(decodePacket(reader.buffer, reader.first, reader.body, reader.end, connect.version, 'from-client'))
      }
      done()
    },
  })
  const client = new MqttClient(socket, connect, (message, acknowledge) => received.push({ message, acknowledge }))
  const reply = async (...packets: (Packet | Buffer)[]) => {
    for (const packet of packets) socket.push(Buffer.isBuffer(packet) ? packet : encodePacket(packet, connect.version))
    await turn()
  }
  const accept = async (properties: Connack['properties'] = {}) => {
    const connected = client.connect()
    await reply({ type: 'connack', sessionPresent: false, reasonCode: 0, properties })
    await connected
    return sent.shift()
  }
  return { client, socket, sent, received, reply, accept }
}

function publish(packetId: number, more: Partial<Publish> = {}): Publish {
  return { ...MESSAGE, type: 'publish', dup: false, packetId, ...more }
}

test.each([3, 4, 5] as const)(
  'version %i: acknowledgements wait for the caller and keep their order',
  async (version) => {
    const { sent, received, reply, accept } = script({ version })
    expect(await accept()).toMatchObject({ type: 'connect', version })
    await reply(publish(1), publish(2, { qos: 2 }), publish(3), publish(2, { qos: 2, dup: true }))
    expect(received.map(({ message }) => message.packetId)).toEqual([1, 2, 3])
    received[1]!.acknowledge()
    await turn()
    expect(sent).toEqual([])
    received[0]!.acknowledge()
    await turn()
    expect(sent.splice(0)).toMatchObject([
      { type: 'puback', packetId: 1 },
      { type: 'pubrec', packetId: 2 },
    ])
    received[2]!.acknowledge()
    await reply({ type: 'pubrel', packetId: 2, reasonCode: 0, properties: {} })
    expect(sent).toMatchObject([
      { type: 'puback', packetId: 3 },
      { type: 'pubrec', packetId: 2 },
      { type: 'pubcomp', packetId: 2 },
    ])
  },
)

test("the broker's limits are visible, and Receive Maximum holds back every waiting publisher", async () => {
  const { client, reply, accept } = script()
  await accept({ receiveMaximum: 1, maximumQoS: 1, maximumPacketSize: 500, retainAvailable: false })
  expect(client.limits).toMatchObject({
    receiveMaximum: 1,
    maximumQos: 1,
    maximumPacketBytes: 500,
    retainAvailable: false,
  })
  const acknowledged = client.publish(MESSAGE)
  const waiting = Promise.all([client.ready(), client.ready()])
  expect(client.canPublish).toBe(false)
  await reply({ type: 'puback', packetId: 1, reasonCode: 0x87, properties: {} })
  await waiting
  expect([await acknowledged, client.canPublish]).toEqual([0x87, true])
})

test('properties pass unchanged in both directions, with user properties in order', async () => {
  const userProperties: UserProperties = [
    ['b', ''],
    ['1', 'x'],
    ['__proto__', 'y'],
    ['b', 'z'],
  ]
  const properties = {
    payloadFormatIndicator: 1,
    messageExpiryInterval: 9,
    correlationData: Buffer.from([0]),
    userProperties,
  }
  const { client, sent, received, reply, accept } = script()
  await accept()
  await client.publish({ ...MESSAGE, qos: 0, properties })
  await reply(publish(1, { properties }))
  expect(sent).toEqual([publish(0, { qos: 0, properties })])
  expect(received[0]!.message).toEqual(publish(1, { properties }))
})

test('MQTT 5 can send a password without a user name', async () => {
  const password = Buffer.from('token')
  expect(await script({ password }).accept()).toMatchObject({ username: null, password })
})

test.each([
  ['in the format of MQTT 3.1.1', [0xb0, 2, 0, 1]],
  ['without reason codes', [0xb0, 3, 0, 1, 0]],
])('MQTT 5 accepts an UNSUBACK %s', async (_what, bytes) => {
  const { client, reply, accept } = script()
  await accept()
  const unsubscribed = client.unsubscribe(['t']).catch((error) => error)
  await reply(Buffer.from(bytes))
  expect(await unsubscribed).toEqual([])
})

test('a SUBACK without reason codes is accepted', async () => {
  const { client, reply, accept } = script()
  await accept()
  const options = { qos: 0, noLocal: false, retainAsPublished: false, retainHandling: 0 } as const
  const subscribed = client.subscribe([{ filter: 't', ...options }]).catch((error) => error)
  await reply(Buffer.from([0x90, 3, 0, 1, 0]))
  expect(await subscribed).toEqual([])
})

test('a paused client reads nothing until it resumes', async () => {
  const { client, received, reply, accept } = script()
  await accept()
  client.pause()
  await reply(publish(0, { qos: 0 }))
  expect(received).toHaveLength(0)
  client.resume()
  await turn()
  expect(received).toHaveLength(1)
})

test('a 3.1.1 return code is reported as its MQTT 5 reason code', async () => {
  const { client, reply } = script({ version: 4 })
  const failed = client.connect().catch((error) => error)
  await reply(Buffer.from([0x20, 2, 0, 4]))
  expect(await failed).toMatchObject({ hint: 0x86, message: expect.stringMatching(/refused the connection: .*0x86/) })
})

test.each([
  ['30ffffff7f', 'is not MQTT'],
  ['30020005', 'malformed packet'],
  ['300400012300', 'invalid topic name'],
  ['3006000174022600', 'malformed packet'],
  ['c000', 'unexpected PINGREQ'],
])('the bytes %s end the connection: %s', async (hex, message) => {
  const { client, received, reply, accept } = script()
  await accept()
  await reply(Buffer.from(hex, 'hex'))
  expect((await client.ended)?.message).toContain(message)
  expect(received).toEqual([])
})

test('a message that MQTT cannot represent is rejected, and takes no place in the window', async () => {
  const { client, accept } = script()
  await accept({ receiveMaximum: 1 })
  await expect(client.publish({ ...MESSAGE, topic: 't'.repeat(70_000) })).rejects.toThrow('longer than 65,535 bytes')
  expect(client.canPublish).toBe(true)
})

test('a URL is shown without its secrets', () => {
  expect(formatAddress(parseAddress('wss://alice:secret@host/mqtt?token=secret'))).toBe('wss://host/mqtt')
  expect(() => parseAddress('tcp://alice:secret@host')).toThrow('Invalid broker URL "tcp://host"')
})

test('a broker that sends without reading its acknowledgements is disconnected', async () => {
  const socket = new Duplex({ read() {}, write() {} })
  const client = new MqttClient(socket, CONNECT, () => {})
  const pubrel = Buffer.of(0x62, 2, 0, 1)
  socket.push(Buffer.alloc(4 * (2 * 65_535 + 1), pubrel))
  expect((await client.ended)?.message).toMatch('does not read its acknowledgements')
})

test('acknowledgements that the broker has read do not count towards that limit', async () => {
  const socket = new Duplex({ read() {}, writev: (_chunks, done) => done() })
  const client = new MqttClient(socket, CONNECT, () => {})
  for (let round = 0; round < 3; round++) {
    socket.push(Buffer.alloc(4 * 50_000, Buffer.of(0x62, 2, 0, 1)))
    await turn()
  }
  client.abort('still connected')
  expect((await client.ended)?.message).toBe('still connected')
})

test('a response of the wrong type ends the connection', async () => {
  const { client, reply, accept } = script()
  await accept()
  const unsubscribed = client.unsubscribe(['t']).catch((error) => error.message)
  await reply({ type: 'puback', packetId: 1, reasonCode: 0, properties: {} })
  expect(await unsubscribed).toBe('Protocol error: the broker sent PUBACK instead of UNSUBACK')
})

test('an exception while a message is handled ends only the connection', async () => {
  const socket = new Duplex({ read() {}, write() {} })
  const client = new MqttClient(socket, CONNECT, () => {
    throw new Error('unexpected')
  })
  socket.push(encodePacket(publish(1), 5))
  expect((await client.ended)?.message).toBe('Cannot handle a packet from the broker: unexpected')
})

test('a silent broker is noticed although it has set the keep alive to 0', async () => {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval', 'setTimeout', 'clearTimeout'] })
  onTestFinished(() => void vi.useRealTimers())
  const { client, accept } = script({ keepAliveSeconds: 10 })
  await accept({ serverKeepAlive: 0 })
  vi.advanceTimersByTime(10_000)
  expect((await client.ended)?.message).toMatch('Keep-alive timeout')
})

test.each([
  ['bad user name or password', 'bad user name or password (0x86)'],
  ['the password has expired', 'bad user name or password (0x86): the password has expired'],
])('a refusal shows the Reason String "%s" only once', async (reasonString, shown) => {
  const { client, reply } = script()
  const refused = client.connect().catch((error) => error.message)
  await reply({ type: 'connack', sessionPresent: false, reasonCode: 0x86, properties: { reasonString } })
  expect(await refused).toBe(`The broker refused the connection: ${shown}`)
})

test('a close suggests TLS only before the CONNACK', async () => {
  const early = script()
  const connected = early.client.connect()
  early.socket.destroy()
  await expect(connected).rejects.toThrow(/without a CONNACK; .* requires TLS$/)
  const late = script()
  await late.accept()
  late.socket.destroy()
  expect((await late.client.ended)?.message).toBe('The broker closed the connection without a DISCONNECT')
})
