import { describe, expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import type { Message, QoS } from '../../../../src/domain/message.ts'
import { BatchReader, readTopicBlock } from '../../../../src/mqtt/forward/batch-reader.ts'
import { BatchWriter, topicBlock } from '../../../../src/mqtt/forward/batch-writer.ts'
import { ByteCache } from '../../../../src/mqtt/forward/byte-cache.ts'
import { Publication } from '../../../../src/mqtt/routing/publication.ts'
import { messageOf } from '../session/values.ts'

const nameOf = (topic: string, filters: readonly string[] = [topic]) => ({ tenant: 't', topic, filters, group: null })
const topicOf = (names: Parameters<typeof topicBlock>[0]) => ({ block: topicBlock(names), batch: 0, number: 0 })

function publicationOf(message: Message): Publication {
  const publication = new Publication()
  publication.fromMessage(message)
  return publication
}

/**
 * Wraps a buffer so that any access outside it throws. A plain buffer hides that: an index yields undefined, and
 * `subarray` and `toString` clamp their range. The `read...` methods check their offset themselves.
 */
function guarded(bytes: Buffer): Buffer {
  const check = (start = 0, end = bytes.length) => {
    if (start >= 0 && start <= end && end <= bytes.length) return
    throw new RangeError(`Out of bounds: bytes ${start} to ${end} of ${bytes.length}`)
  }
  const members: Record<string, unknown> = {
    length: bytes.length,
    readUInt16BE: (at: number) => bytes.readUInt16BE(at),
    readDoubleBE: (at: number) => bytes.readDoubleBE(at),
    subarray(start?: number, end?: number) {
      check(start, end)
      return guarded(bytes.subarray(start, end))
    },
    toString(encoding?: BufferEncoding, start?: number, end?: number) {
      check(start, end)
      return bytes.toString(encoding, start, end)
    },
  }
  const get = (_target: object, key: string) => {
    if (Object.hasOwn(members, key)) return members[key]
    // Any other member is NaN here and fails the check, so no access goes unchecked.
    const index = Number(key)
    check(index, index + 1)
    return bytes[index]
  }
  return new Proxy({}, { get }) as Buffer
}

/** Decodes a batch into one line per record. Throws if the reader reads or returns an offset outside the batch. */
function read(bytes: Buffer): string[] {
  const batch = guarded(bytes)
  const reader = new BatchReader()
  if (!reader.begin(batch)) return ['no batch']
  const lines: string[] = []
  let publisher = ''
  for (;;) {
    const found = reader.next()
    if (found === 'end' || found === 'bad') return found === 'end' ? lines : [...lines, 'bad']
    const part = batch.subarray(reader.start, reader.end)
    if (found === 'topic') {
      lines.push(JSON.stringify(readTopicBlock(part)))
      continue
    }
    if (reader.newPublisher) publisher = batch.toString('utf8', reader.publisherStart, reader.publisherEnd)
    const common = `${found} ${reader.topic} ${publisher} @${reader.timestamp}`
    if (found === 'packets') lines.push(`${common} v${reader.version} x${reader.count} ${part.toString()}`)
    else {
      const properties = batch.toString('hex', reader.propertiesStart, reader.propertiesEnd)
      const flags = `q${reader.qos}${reader.retain ? ' retain' : ''}${reader.force ? ' force' : ''}`
      lines.push(`${common} ${flags} e${reader.expirySeconds} [${properties}] ${part.toString()}`)
    }
  }
}

test('a batch encodes each topic once, and messages with all their fields', () => {
  const writer = new BatchWriter(7, 60_000)
  const [a, b] = [topicOf(nameOf('a/ü', ['a/+', '#'])), topicOf(nameOf('b'))]
  expect(writer.empty).toBe(true)
  writer.add(a, publicationOf(messageOf({ payload: 'one', publisher: 'p1', timestamp: 2 ** 50 + 3 })))
  writer.add(b, publicationOf(messageOf({ payload: '', qos: 2, retain: true, publisher: 'p1', timestamp: 5 })))
  const properties = Uint8Array.of(1, 1)
  writer.add(
    a,
    publicationOf(
      messageOf({ payload: 'x'.repeat(30), qos: 1, expirySeconds: 4_000_000_000, properties, publisher: 'pü' }),
    ),
    true,
  )
  const packets = Buffer.from('..packets..')
  writer.addPackets(b, 'pü', 9, { version: 5, buffer: packets, start: 2, end: 9, count: 3 })
  expect(writer.messages).toBe(6)
  const batch = Buffer.from(writer.take())
  expect(read(batch)).toEqual([
    '{"tenant":"t","topic":"a/ü","filters":["a/+","#"],"group":null}',
    'message 0 p1 @1125899906842627 q0 e-1 [] one',
    '{"tenant":"t","topic":"b","filters":["b"],"group":null}',
    'message 1 p1 @5 q2 retain e-1 [] ',
    `message 0 pü @0 q1 force e4000000000 [0101] ${'x'.repeat(30)}`,
    'packets 1 pü @9 v5 x3 packets',
  ])
  // The next batch starts with no topics and no publisher.
  writer.add(b, publicationOf(messageOf({ payload: 'two', publisher: 'pü' })))
  expect(read(Buffer.from(writer.take()))).toEqual([
    '{"tenant":"t","topic":"b","filters":["b"],"group":null}',
    'message 0 pü @0 q0 e-1 [] two',
  ])
  expect(writer.empty).toBe(true)
})

test('a batch is limited in size, and a larger message gets a batch of its own', () => {
  const writer = new BatchWriter(1, 1_000)
  const topic = topicOf(nameOf('a'))
  const small = publicationOf(messageOf({ payload: 'x'.repeat(100) }))
  const large = publicationOf(messageOf({ payload: 'y'.repeat(5_000) }))
  expect(writer.fits(writer.sizeOf(topic, large))).toBe(true)
  let count = 0
  while (writer.fits(writer.sizeOf(topic, small))) {
    writer.add(topic, small)
    count++
  }
  expect(count).toBeGreaterThan(5)
  expect(writer.bytes).toBeLessThanOrEqual(1_000)
  expect(writer.fits(writer.sizeOf(topic, large))).toBe(false)
  writer.take()
  writer.add(topic, large)
  expect(read(Buffer.from(writer.take()))[1]).toContain('y'.repeat(5_000))
})

test('a topic block encodes a group and its filter, and a malformed block is rejected', () => {
  const group = { name: 'g', ordered: true }
  const names = { tenant: 't', topic: 'a', filters: ['+'], group }
  expect(readTopicBlock(Buffer.from(topicBlock(names)))).toEqual(names)
  expect(
    readTopicBlock(Buffer.from(topicBlock({ ...names, group: { ...group, ordered: false } })))!.group!.ordered,
  ).toBe(false)
  for (const bad of [
    { ...names, filters: [] },
    { ...names, filters: ['a', 'b'] },
    { ...names, tenant: '' },
    { ...names, topic: '' },
    { ...names, group: { ...group, name: '' } },
  ])
    expect(readTopicBlock(Buffer.from(topicBlock(bad)))).toBeNull()
  expect(readTopicBlock(Buffer.from([...topicBlock(names), 0]))).toBeNull()
  expect(readTopicBlock(Buffer.from([9, ...topicBlock(names).subarray(1)]))).toBeNull()
})

describe('arbitrary input', () => {
  const random = seededRandom(1)
  const writer = new BatchWriter(1, 60_000)
  for (let i = 0; i < 20; i++) {
    const topic = topicOf(nameOf(`t/${i % 3}`))
    const properties = i % 4 === 0 ? Uint8Array.of(1, 1) : new Uint8Array(0)
    writer.add(
      topic,
      publicationOf(messageOf({ payload: 'x'.repeat(i), qos: (i % 3) as QoS, properties, publisher: `p${i % 2}` })),
    )
  }
  const packets = Buffer.from('packets')
  writer.addPackets(topicOf(nameOf('raw')), 'p', 9, { version: 5, buffer: packets, start: 0, end: 7, count: 3 })
  const good = Buffer.from(writer.take())

  test('is guarded: a read outside the buffer throws', () => {
    const bytes = guarded(Buffer.from('abc'))
    expect([bytes[2], bytes.toString('utf8', 1, 3)]).toEqual([0x63, 'bc'])
    const reads = [() => bytes[3], () => bytes[-1], () => bytes.subarray(1, 4), () => bytes.toString('utf8', 2, 4)]
    for (const outside of [...reads, () => bytes.subarray(0, 2)[2]]) expect(outside).toThrow('Out of bounds')
  })

  test('truncated at any byte never throws or reads out of bounds', () => {
    const whole = read(good)
    for (let end = 0; end < good.length; end++) {
      const lines = read(Buffer.from(good.subarray(0, end)))
      const last = lines.at(-1)
      if (last === 'no batch' || last === undefined) continue
      expect(whole.slice(0, lines.length - 1)).toEqual(lines.slice(0, -1))
    }
  })

  test('corrupted at any byte never throws or reads out of bounds', () => {
    for (let i = 0; i < Number(process.env.FUZZ ?? 5_000); i++) {
      const bytes = Buffer.from(good)
      for (let j = 0; j <= random.below(4); j++) bytes[random.below(bytes.length)] = random.below(256)
      read(bytes)
    }
    for (let i = 0; i < 2_000; i++) {
      const bytes = Buffer.from(Array.from({ length: 10 + random.below(60) }, () => random.below(256)))
      bytes[0] = 1
      bytes.writeDoubleBE(1, 2)
      read(bytes)
    }
  })

  test('of an unknown format is rejected', () => {
    for (const bytes of [Buffer.alloc(0), Buffer.from([1, 0]), Buffer.from([2, ...good.subarray(1)])]) {
      expect(read(bytes)).toEqual(['no batch'])
    }
    const run = Buffer.from(good)
    run.writeDoubleBE(Number.NaN, 2)
    expect(read(run)).toEqual(['no batch'])
  })
})

test('the byte cache is bounded and never returns a wrong value', () => {
  const cache = new ByteCache<number>(64)
  const random = seededRandom(3)
  const key = (i: number) => Buffer.from(`key ${i}`)
  for (let i = 0; i < 1_000; i++) {
    const bytes = Buffer.concat([Buffer.from('..'), key(i), Buffer.from('..')])
    cache.keep(bytes, 2, bytes.length - 2, i)
    expect(cache.find(key(i), 0, key(i).length)).toBe(i)
    const other = random.below(i + 1)
    const found = cache.find(key(other), 0, key(other).length)
    if (found !== null) expect(found).toBe(other)
  }
  const long = Buffer.alloc(2_000)
  cache.keep(long, 0, long.length, 1)
  expect(cache.find(long, 0, long.length)).toBeNull()
})
