import { expect, test } from 'vitest'
import { encodePacket } from '../../../src/mqtt/codec/index.ts'
import { PacketReader } from '../../../src/mqtt-client/packet-reader.ts'
import { Decoder } from '../../../src/mqtt-client/packets.ts'

function publish(packetId: number, payloadBytes: number, properties = {}): Buffer {
  const flags = { qos: 1, retain: false, dup: false } as const
  const payload = Buffer.alloc(payloadBytes)
  return encodePacket({ type: 'publish', topic: 't', payload, packetId, properties, ...flags }, 5)
}

function decodeAll(stream: Buffer, chunkBytes: number, publishBytesMax: number): object[] {
  const [reader, decoder] = [new PacketReader(publishBytesMax, true), new Decoder(5, true)]
  const packets: object[] = []
  for (let at = 0; at < stream.length; at += chunkBytes) {
    const problem = reader.read(stream.subarray(at, at + chunkBytes), (frame) => packets.push(decoder.decode(frame)))
    expect(problem).toBeNull()
  }
  return packets
}

test.each([3, 1_000, 1_000_000])('unreadable messages are passed over, in chunks of %i bytes', (chunkBytes) => {
  const invalidTopic = Buffer.from('32070001ff00030078', 'hex')
  const stream = Buffer.concat([publish(1, 200), publish(2, 70_000), invalidTopic, Buffer.of(0xd0, 0), publish(4, 0)])
  expect(decodeAll(stream, chunkBytes, 1_000)).toMatchObject([
    { type: 'publish', packetId: 1, payload: Buffer.alloc(200) },
    { type: 'unreadable', packetId: 2, topic: 't', problem: expect.stringContaining('too large') },
    { type: 'unreadable', packetId: 3, payload: Buffer.from('x') },
    { type: 'pingresp' },
    { type: 'publish', packetId: 4 },
  ])
})

test('properties above 1 MiB are not decoded', () => {
  const stream = publish(1, 1, { userProperties: Array(20).fill(['k', 'v'.repeat(60_000)]) })
  expect(decodeAll(stream, 65_536, 2 ** 24)).toMatchObject([{ problem: expect.stringContaining('of properties') }])
})

test.each([
  ['20808010', true, 'limit is 262144'],
  ['30e907', false, 'limit is 1000'],
  ['30ffffffff', true, 'not MQTT'],
])('the header %s is refused before its body arrives', (header, skipsOversized, problem) => {
  expect(new PacketReader(1_000, skipsOversized).read(Buffer.from(header, 'hex'), () => {})).toContain(problem)
})
