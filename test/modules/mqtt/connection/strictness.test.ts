import { describe, expect, test } from 'vitest'
import { REASON } from '../../../../src/mqtt/codec/index.ts'
import { messageOf } from '../session/values.ts'
import { type Client, Harness } from './harness.ts'

const PERSISTENT = { clientId: 's', cleanStart: false, properties: { sessionExpiryInterval: 60 } }

/** Makes a feed of the fake inbox service push one message. */
function push(harness: Harness, feed: string, fields: { packetId: number; qos: 1 | 2; released?: boolean }): void {
  const entry = { sequence: 1, dup: false, released: false, retain: false, standing: false, subscriptionIds: [] }
  harness.inbox.sinks.get(feed)!.entries([{ ...entry, message: messageOf(), ...fields }])
}

/** Resolves when the broker has handled everything that the client sent, and fails if it closed the connection. */
async function expectStillOpen(client: Client): Promise<void> {
  client.send({ type: 'pingreq' })
  await client.expect('pingresp')
}

describe.each([
  ['a clean session', 'a', null],
  ['a persistent session', 'a', 's'],
  ['a clean member of a shared group', '$share/g/a', null],
  ['a persistent member of a shared group', '$share/g/a', 's g'],
] as const)('acknowledgements of %s', (_name, filter, feed) => {
  async function delivered(qos: 1 | 2): Promise<{ client: Client; packetId: number }> {
    const harness = await new Harness().start()
    const client = await harness.subscriber(filter, 2, feed === null ? {} : PERSISTENT)
    if (feed === null) (await harness.connect({ clientId: 'p' })).publish('a', 'x', { qos })
    else push(harness, feed, { qos, packetId: feed === 's' ? 2 : 0 })
    return { client, packetId: (await client.expect('publish')).packetId }
  }

  test.each([
    [1, 'pubrec'],
    [1, 'pubcomp'],
    [2, 'puback'],
    [2, 'pubcomp'],
  ] as const)('QoS %i answered with %s is a protocol error', async (qos, type) => {
    const { client, packetId } = await delivered(qos)
    client.ack(type, packetId)
    expect(await client.expectDisconnect()).toBe(REASON.PROTOCOL_ERROR)
  })

  test('PUBREL answered with puback is a protocol error', async () => {
    const { client, packetId } = await delivered(2)
    client.ack('pubrec', packetId)
    await client.expect('pubrel')
    client.ack('puback', packetId)
    expect(await client.expectDisconnect()).toBe(REASON.PROTOCOL_ERROR)
  })

  test('repeated acknowledgements and those of unknown ids are tolerated', async () => {
    const { client, packetId } = await delivered(2)
    for (let i = 0; i < 2; i++) {
      client.ack('pubrec', packetId)
      await client.expect('pubrel')
    }
    for (const type of ['pubcomp', 'pubcomp', 'puback'] as const) client.ack(type, packetId)
    await expectStillOpen(client)
  })
})

test('the PUBCOMP for an extra PUBREL is tolerated when its id is in flight again', async () => {
  const harness = await new Harness().start()
  const client = await harness.subscriber('a', 1)
  client.ack('pubrec', 1)
  await client.expect('pubrel')
  client.publish('a', 'x', { qos: 1, packetId: 9 })
  expect((await client.expect('publish')).packetId).toBe(1)
  client.ack('pubcomp', 1)
  await expectStillOpen(client)
  client.ack('pubcomp', 1)
  expect(await client.expectDisconnect()).toBe(REASON.PROTOCOL_ERROR)
})

test('a resumed session may repeat its PUBREC while the broker repeats its PUBREL', async () => {
  const harness = await new Harness().start()
  await harness.subscriber('a', 2, PERSISTENT)
  const second = await harness.connect(PERSISTENT)
  const packetId = 2
  push(harness, 's', { packetId, qos: 2, released: true })
  second.ack('pubrec', packetId)
  for (let i = 0; i < 2; i++) {
    await second.expect('pubrel')
    second.ack('pubcomp', packetId)
  }
  await expectStillOpen(second)
})

test('a resumed session may send a late PUBACK for a group packet id that a QoS 2 message has now', async () => {
  const harness = await new Harness().start()
  await harness.subscriber('$share/g/a', 2, PERSISTENT)
  const client = await harness.connect(PERSISTENT)
  await harness.settle()
  push(harness, 's g', { packetId: 0, qos: 2 })
  const { packetId } = await client.expect('publish')
  client.ack('puback', packetId)
  client.ack('pubrec', packetId)
  await client.expect('pubrel')
  client.ack('puback', packetId)
  expect(await client.expectDisconnect()).toBe(REASON.PROTOCOL_ERROR)
})

describe('the first byte of a packet', () => {
  test.each([
    ['reserved type 0', [0x00], REASON.MALFORMED_PACKET],
    ['reserved type 0 with a long body announced', [0x00, 0xff, 0x7f], REASON.MALFORMED_PACKET],
    ['reserved type 0 over the size limit', [0x00, 0xff, 0xff, 0xff, 0x7f], REASON.MALFORMED_PACKET],
    ['SUBSCRIBE without its flags', [0x80], REASON.MALFORMED_PACKET],
    ['PUBLISH with QoS 3', [0x36], REASON.MALFORMED_PACKET],
    ['PUBLISH with QoS 0 and DUP', [0x38], REASON.MALFORMED_PACKET],
    ['PUBREL without its flags', [0x60], REASON.MALFORMED_PACKET],
    ['SUBACK', [0x90], REASON.PROTOCOL_ERROR],
  ])('%s closes the connection', async (_name, bytes, reasonCode) => {
    const client = await (await new Harness().start()).connect()
    client.transport.send(Buffer.from(bytes))
    expect(await client.expectDisconnect()).toBe(reasonCode)
  })

  test('type 15 is reserved in MQTT 3.1.1, and valid first bytes wait for the rest', async () => {
    const harness = await new Harness().start()
    const cases = [
      [4, 0xf0, true],
      [5, 0xf0, false],
      [4, 0x6a, true],
      [3, 0x6a, false],
      [5, 0x3d, false],
    ] as const
    for (const [version, first, closed] of cases) {
      const client = await harness.connect({ version, clientId: `c${version}-${first}` })
      client.transport.send(Buffer.from([first]))
      await harness.settle()
      expect([version, first, client.closed]).toEqual([version, first, closed])
    }
  })
})
