import { expect, test } from 'vitest'
import { FRAME_READY, FrameReader } from '../../../../src/mqtt/codec/index.ts'
import { READ_AHEAD_BYTES_MAX } from '../../../../src/mqtt/connection/connection.ts'
import { ReadAhead } from '../../../../src/mqtt/connection/read-ahead.ts'
import { bytes } from '../codec/bytes.ts'
import { identityOf } from '../session/values.ts'
import { Harness, type HarnessOptions } from './harness.ts'

test.each([
  ['between other packets', '', 'c0 00 40 02 c0 00 c0 00 40 02 00 02', 2, '40 02 c0 00 40 02 00 02'],
  ['behind a packet that began in an earlier chunk', '40 02 c0', '00 c0 00', 1, '40 02 c0 00'],
  ['that began in an earlier chunk', 'c0', '00 40 02 00 01', 1, '40 02 00 01'],
  ['before an incomplete packet', '', 'c0 00 30 05 c0 00', 1, '30 05 c0 00'],
  ['but not behind a DISCONNECT', '', 'e0 00 c0 00', 0, 'e0 00 c0 00'],
  ['but not a malformed one', '', 'c0 01 00 c0 80 00', 0, 'c0 01 00 c0 80 00'],
])('takes the pings %s', (_name, earlier, chunk, pings, rest) => {
  const framesOf = (reader: FrameReader, ahead?: ReadAhead) => {
    const frames: string[] = []
    for (let next = ahead?.next(); next; next = ahead?.next())
      frames.push(next.buffer.toString('hex', next.start, next.end))
    reader.push(bytes('00 00 00'))
    while (reader.next() === FRAME_READY) frames.push(reader.buffer.toString('hex', reader.start, reader.end))
    return frames
  }
  const [reader, expected] = [new FrameReader(100), new FrameReader(100)]
  if (earlier !== '') reader.push(bytes(earlier))
  reader.next()
  reader.push(bytes(chunk))
  const ahead = new ReadAhead(4, [])
  ahead.take(reader)
  expect(ahead.pings).toBe(pings)
  expected.push(bytes(rest))
  expect(framesOf(reader, ahead)).toEqual(framesOf(expected))
})

const KIB = 1024

/** A client sends `count` KiB at 20 a second, and then a ping. Returns whether that was answered within 2 s. */
async function pingBehind(count: number, options: HarnessOptions) {
  const harness = await new Harness(options).start()
  harness.quotas.start()
  const subscriber = await harness.subscriber('t')
  const client = await harness.connect()
  const payloads = Array.from({ length: count }, (_, i) => `${i}`.padEnd(KIB - 7))
  for (const payload of payloads) client.publish('t', payload)
  client.send({ type: 'pingreq' })
  await harness.pass(2_000)
  const isAnswered = client.arrived().some(({ type }) => type === 'pingresp')
  const early = subscriber.payloads()
  expect(early.length).toBeLessThanOrEqual(64)
  await harness.pass((count / 20 + 2) * 1_000)
  expect([...early, ...subscriber.payloads()]).toEqual(payloads)
  return isAnswered
}

test.each([{ publishesPerSecondMax: 20 }, { readBytesPerSecondMax: 20 * KIB }, { inboundMessagesPerSecondMax: 20 }])(
  'under %o, a ping is answered behind 512 KiB of publishes, and all arrive',
  async (settings) => {
    expect(await pingBehind(READ_AHEAD_BYTES_MAX / KIB, { settings })).toBe(true)
    expect(await pingBehind(READ_AHEAD_BYTES_MAX / KIB + 100, { settings })).toBe(false)
  },
)

test('a process that is short of memory reads less ahead', async () => {
  const options = { settings: { publishesPerSecondMax: 20 }, options: { heldBytesMax: 400 * KIB } }
  expect(await pingBehind(100, options)).toBe(true)
  expect(await pingBehind(300, options)).toBe(false)
})

test('a will does not wait for a rate if the reset is behind more than is read ahead', async () => {
  const harness = await new Harness({ settings: { publishesPerSecondMax: 20 } }).start()
  const will = { topic: 'state', payload: Buffer.from('offline'), qos: 0, retain: false, properties: {} } as const
  const client = await harness.connect({ will })
  for (let i = 0; i < 3_000; i++) client.publish('t', Buffer.alloc(KIB))
  await harness.pass(2_000)
  // As on a socket, only a probe reveals the reset.
  Object.assign(client.transport, { probe: () => setImmediate(() => client.transport.close(new Error('reset'))) })
  await harness.pass(1_000)
  expect(harness.eventsOf('message.dropped')).toMatchObject([{ detail: { reason: 'rate' } }])
  expect([harness.server.connections, harness.metric('flockmq_mqtt_held_bytes')]).toEqual([0, 0])
  expect(harness.quotas.of(identityOf().tenant).readAheadBytes).toBe(0)
})
