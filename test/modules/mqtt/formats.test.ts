import { expect, test } from 'vitest'
import type { Message } from '../../../src/domain/message.ts'
import { hashClaim, Rendezvous } from '../../../src/mqtt/client-registry/hash.ts'
import { type ClientMessage, decodeMessages, encodeMessages } from '../../../src/mqtt/client-registry/message.ts'
import { BatchReader, readTopicBlock } from '../../../src/mqtt/forward/batch-reader.ts'
import { BatchWriter, type TopicNames, topicBlock } from '../../../src/mqtt/forward/batch-writer.ts'
import { OUTCOME } from '../../../src/mqtt/forward/receiver.ts'
import { digestsOf } from '../../../src/mqtt/inbound/digest.ts'
import { digestOf } from '../../../src/mqtt/inbound/qos2-inbound.ts'
import { Publication } from '../../../src/mqtt/routing/publication.ts'
import { type EachType, frozen } from '../../support/formats.ts'

const message: Message = {
  topic: 'a/b',
  payload: Buffer.from('hi'),
  qos: 1,
  retain: true,
  properties: Buffer.of(1, 1),
  expirySeconds: 300,
  timestamp: 1_700_000_000_000 * 1_024,
  publisher: 'p1',
}
const names: TopicNames = { tenant: 't', topic: 'a/b', filters: ['a/+', '#'], group: null }
const ofGroup = { ...names, filters: ['a/+'] }

frozen<TopicNames>(
  'a topic between nodes',
  { encode: topicBlock, decode: (block) => readTopicBlock(Buffer.from(block)) },
  {
    'of nodes': [names, '000001740003612f6200020003612f2b000123'],
    'of a group': [{ ...ofGroup, group: { name: 'g', ordered: false } }, '010001740003612f6200010003612f2b000167'],
    'of an ordered group': [
      { ...ofGroup, group: { name: 'g', ordered: true } },
      '020001740003612f6200010003612f2b000167',
    ],
  },
)

/** A message record and a packets record, as the reader decodes them. */
const read = [
  ...['topic', { found: 'message', qos: 1, retain: true, force: true, expirySeconds: 300, properties: '0101' }, 'hi'],
  ...[{ found: 'packets', version: 5, count: 3 }, 'packets'],
]
frozen<unknown>(
  'messages between nodes',
  {
    encode: () => {
      const writer = new BatchWriter(300, 1_000)
      const topic = { block: topicBlock(names), batch: 0, number: 0 }
      const publication = new Publication()
      publication.fromMessage(message)
      writer.add(topic, publication, true)
      const buffer = Buffer.from('packets')
      writer.addPackets(topic, 'p2', message.timestamp, { version: 5, buffer, start: 0, end: 7, count: 3 })
      return writer.take()
    },
    decode: (bytes) => readBatch(Buffer.from(bytes)),
  },
  {
    batch: [
      read,
      '01004072c000000000000100000013000001740003612f6200020003612f2b000123027d00004318bcfe56800000000270310000012c000000020101000000026869030800004318bcfe5680000000027032050003000000077061636b657473',
    ],
  },
)

frozen<Pick<BatchReader, 'identity' | 'isQuery'>>(
  'a numbered message between nodes',
  {
    encode: ({ identity, isQuery }) => {
      const writer = new BatchWriter(300, 1_000)
      const publication = new Publication()
      publication.fromMessage(message)
      publication.identity = identity
      writer.add({ block: topicBlock(names), batch: 0, number: 0 }, publication, true, isQuery)
      return writer.take()
    },
    decode: (bytes) => {
      const reader = new BatchReader()
      reader.begin(Buffer.from(bytes))
      expect([reader.next(), reader.next()]).toEqual(['topic', 'message'])
      return { identity: reader.identity, isQuery: reader.isQuery }
    },
  },
  {
    query: [
      { identity: { publisher: 'p1', number: 300, floor: 2 }, isQuery: true },
      '01004072c000000000000100000013000001740003612f6200020003612f2b000123 0401 4072c00000000000 4000000000000000 000000027031 027d00004318bcfe56800000000270310000012c000000020101000000026869',
    ],
  },
)

function readBatch(batch: Buffer): unknown[] {
  const reader = new BatchReader()
  const all: unknown[] = []
  if (!reader.begin(batch)) return all
  for (let found = reader.next(); found !== 'end' && found !== 'bad'; found = reader.next()) {
    const { qos, retain, force, expirySeconds, version, count } = reader
    const properties = batch.toString('hex', reader.propertiesStart, reader.propertiesEnd)
    if (found === 'topic') all.push(found)
    else if (found === 'packets') all.push({ found, version, count })
    else all.push({ found, qos, retain, force, expirySeconds, properties })
    if (found !== 'topic') all.push(batch.toString('utf8', reader.start, reader.end))
  }
  return all
}

const claim = { key: 't\0c1', time: 2 ** 40 }
const messages: EachType<ClientMessage> = {
  claim: [{ type: 'claim', ...claim, fresh: true }, '014072c00000000000000000000474006331427000000000000001'],
  withdraw: [{ type: 'withdraw', ...claim }, '014072c000000000000100000004740063314270000000000000'],
  digest: [{ type: 'digest', count: 300, hash: 0xdeadbeef }, '014072c00000000000020000012cdeadbeef'],
  reset: [{ type: 'reset' }, '014072c0000000000003'],
  granted: [{ type: 'granted', ...claim }, '014072c000000000000400000004740063314270000000000000'],
  close: [{ type: 'close', ...claim }, '014072c000000000000500000004740063314270000000000000'],
  behind: [
    { type: 'behind', ...claim, by: 2 ** 41 },
    '014072c0000000000006000000047400633142700000000000004280000000000000',
  ],
  resync: [{ type: 'resync' }, '014072c0000000000007'],
}
frozen<ClientMessage>(
  'what nodes say of clients',
  {
    encode: (value) => encodeMessages(300, [value]),
    decode: (bytes) => decodeMessages(Buffer.from(bytes))?.messages[0],
  },
  messages,
)

test('owners, digests and response codes are the same as in other releases', () => {
  const nodes = new Rendezvous(['h1', 'h2', 'h3'])
  expect(['a', 'b', 'c', 'd', 'e'].map((key) => nodes.ownerOf(key))).toEqual(['h3', 'h2', 'h2', 'h1', 'h3'])
  expect([hashClaim(claim.key, claim.time), digestOf(message)]).toEqual([495629164, 1387561819])
  expect(digestsOf(message)).toEqual({ sound: 1088090251, former: 1387561819 })
  // To a release without `denied`, the outcome is unknown: it offers QoS 1 elsewhere, and counts QoS 2 as dropped.
  expect(OUTCOME).toEqual({ taken: 0, full: 1, absent: 2, denied: 3, tooLarge: 4 })
})
