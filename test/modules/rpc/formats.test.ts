import { expect, test } from 'vitest'
import { BrokerError } from '../../../src/base/errors.ts'
import { CHANNEL } from '../../../src/rpc/channels.ts'
import { secretAuthenticator } from '../../../src/rpc/grpc/authenticator.ts'
import { transcript } from '../../../src/rpc/link/core/handshake.ts'
import * as packet from '../../../src/rpc/link/core/packet.ts'
import { packetCodec } from '../../../src/rpc/link/packet-codec.ts'
import { type ClockReport, clockReportCodec } from '../../../src/rpc/peers/clock-sync.ts'
import { errorCodec } from '../../../src/rpc/peers/error-codec.ts'
import { BodyReader, headerBytes, type MessageHeader, TYPE, writeHeader } from '../../../src/rpc/peers/message.ts'
import { type EachType, frozen, onChannel } from '../../support/formats.ts'

const nonce = Buffer.from('0123456789abcdef')
const wallMs = 1_700_000_000_000

const packets: EachType<packet.Packet> = {
  frame: [
    {
      type: 'frame',
      number: 2 ** 40,
      ack: 300,
      credit: 2 ** 33,
      ping: true,
      late: true,
      wallMs: 0,
      body: Buffer.from('body'),
    },
    '090000000000010000112c0100000000000019000000000200000020032a84808000626f6479',
  ],
  hello: [
    {
      type: 'hello',
      version: 1,
      cluster: 'c1',
      node: 'h1',
      incarnation: 300,
      target: 'h2',
      kind: 'deliveries',
      nonce,
    },
    '32250801120263311a02683120ac022a02683230023a1030313233343536373839616263646566',
  ],
  challenge: [
    { type: 'challenge', node: 'h2', incarnation: 300, nonce, wallMs },
    '3a200a02683210ac021a10303132333435363738396162636465662080d095ffbc31',
  ],
  proof: [{ type: 'proof', terms: Buffer.from('t'), proof: Buffer.from('p') }, '42060a0174120170'],
  welcome: [{ type: 'welcome', terms: Buffer.from('t'), proof: Buffer.from('p') }, '4a060a0174120170'],
  refusal: [{ type: 'refusal', reason: 'wrong-cluster' }, '520f0a0d77726f6e672d636c7573746572'],
}
frozen<packet.Packet>(
  'a packet of a link',
  { encode: encodePacket, decode: (bytes) => packetCodec.decodePacket(Buffer.from(bytes)) },
  packets,
)
frozen<Buffer>(
  'an acknowledgement with the time',
  {
    encode: () => packet.encodeWall(wallMs),
    decode: (bytes) => (packetCodec.decodePacket(Buffer.from(bytes)) as packet.FramePacket).body,
  },
  { wall: [Buffer.alloc(0), '590068e5cf8b010000'] },
)
frozen<packet.Terms>(
  'the terms of a link',
  { encode: packetCodec.encodeTerms, decode: (bytes) => packetCodec.decodeTerms(Buffer.from(bytes)) },
  {
    terms: [
      { session: 2 ** 40, seen: 300, credit: 2 ** 33, established: true, wallMs },
      '0880808080802010ac0218808080802020012880d095ffbc31',
    ],
    'terms with cluster time': [
      { session: 2 ** 40, seen: 300, credit: 2 ** 33, established: true, wallMs, time: { rank: 2, timeMs: 300 } },
      '0880808080802010ac0218808080802020012880d095ffbc31 30ac02 3802',
    ],
  },
)
frozen<packet.Packet>(
  'a packet of a link',
  { encode: encodePacket, decode: (bytes) => packetCodec.decodePacket(Buffer.from(bytes)) },
  {
    'challenge with cluster time': [
      { type: 'challenge', node: 'h2', incarnation: 300, nonce, wallMs, time: { rank: 2, timeMs: 300 } },
      '3a250a02683210ac021a10303132333435363738396162636465662080d095ffbc31 28ac02 3002',
    ],
  },
)
frozen<ClockReport>('a clock report', onChannel(clockReportCodec), {
  report: [
    { rank: 2, timeMs: 1, timestamp: 1024, wallMs: 4 },
    '4000000000000000 3ff0000000000000 4090000000000000 4010000000000000',
  ],
  'after a reboot': [
    { rank: 1, timeMs: 2, timestamp: 1024, wallMs: 4, outageMs: 1 },
    '3ff0000000000000 4000000000000000 4090000000000000 4010000000000000 3ff0000000000000',
  ],
})
frozen<string>(
  'the proof of a secret',
  {
    encode: (secret) =>
      secretAuthenticator([secret]).prove(transcript('initiator', nonce, Buffer.from('c'), Buffer.from('t'))),
    decode: null,
  },
  { proof: ['secret', '33319983489b7eb79e88edf7434799dbc116b0f46129a70e6d6e2b8d2232b3a0'] },
)

function encodePacket(value: packet.Packet): Buffer {
  switch (value.type) {
    case 'frame': {
      const bytes = Buffer.concat([Buffer.alloc(packet.FRAME_HEADER_BYTES), value.body])
      packet.stampFrame(bytes, 0, { ...value, bodyBytes: value.body.length })
      return bytes
    }
    case 'hello':
      return packetCodec.encodeHello(value)
    case 'challenge':
      return packetCodec.encodeChallenge(value)
    case 'refusal':
      return packetCodec.encodeRefusal(value.reason as packet.RefusalReason)
    default:
      return packetCodec.encodeSealed(value.type, value.terms, value.proof)
  }
}

const withId = { channel: 7, length: 0, id: 300, extra: 0 }
const withBoth = { ...withId, extra: 70_000 }
const headers: { [Name in keyof typeof TYPE]: [MessageHeader, string] } = {
  send: [{ ...withId, type: TYPE.send, id: 0 }, '010700000000'],
  request: [{ ...withBoth, type: TYPE.request }, '0207000000002c01000070110100'],
  answer: [{ ...withId, type: TYPE.answer }, '0307000000002c010000'],
  fail: [{ ...withId, type: TYPE.fail }, '0407000000002c010000'],
  cancel: [{ ...withId, type: TYPE.cancel }, '0507000000002c010000'],
  open: [{ ...withBoth, type: TYPE.open }, '0607000000002c01000070110100'],
  chunk: [{ ...withId, type: TYPE.chunk }, '0707000000002c010000'],
  grant: [{ ...withBoth, type: TYPE.grant }, '0807000000002c01000070110100'],
  end: [{ ...withId, type: TYPE.end }, '0907000000002c010000'],
  part: [{ ...withBoth, type: TYPE.part, id: 0 }, '0a070000000070110100'],
}
frozen<MessageHeader>(
  'the header of a message',
  {
    encode: (header) => {
      const bytes = Buffer.alloc(headerBytes(header.type))
      writeHeader(bytes, 0, header)
      return bytes
    },
    decode: (bytes) => {
      const reader = new BodyReader()
      reader.start(Buffer.from(bytes))
      if (reader.next() !== true) return null
      const { type, channel, payload, id, extra } = reader
      return { type, channel, length: payload.length, id, extra }
    },
  },
  headers,
)

const errors = onChannel(errorCodec)
frozen<{ hint: unknown }>(
  'an error',
  {
    encode: ({ hint }) => errors.encode!(new BrokerError('RANGE_NOT_FOUND', 'It moved', { hint })),
    decode: (bytes) => ({ hint: (errors.decode!(bytes) as BrokerError).hint }),
  },
  {
    'with a hint': [
      { hint: { key: Buffer.from('k'), $dollar: [1] } },
      '{"code":"RANGE_NOT_FOUND","message":"It moved","hint":{"key":{"$bytes":"aw=="},"$$dollar":[1]}}',
    ],
  },
)

test('channel numbers are unchanged, and none is reused', () => {
  expect(CHANNEL).toMatchObject({
    raft: 1,
    propose: 2,
    query: 3,
    snapshot: 4,
    lease: 5,
    deliver: 6,
    clients: 7,
    group: 8,
    match: 9,
    routeFeed: 10,
    inboxFeed: 11,
    retained: 12,
    control: 13,
    inboxWatch: 14,
    quotas: 15,
    received: 16,
    clock: 17,
    handovers: 23,
  })
})
