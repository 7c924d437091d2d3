import { zstdCompressSync } from 'node:zlib'
import { compressionsAlgorithms, crc32c, createRecordsBatch, type MessageRecord } from '@platformatic/kafka'
import { describe, expect, test } from 'vitest'
import { seededRandom } from '../../../../src/base/time/clock.ts'
import { readLog } from '../../../../src/connectors/kafka/batches.ts'
import { decompress } from '../../../../src/connectors/kafka/decompress.ts'

const CODECS = ['gzip', 'snappy', 'lz4'] as const

function batchOf(offset: number, values: string[], compression = 'none', headers?: Map<Buffer, Buffer>): Buffer {
  const records = values.map((value) => ({ topic: 't', value: Buffer.from(value), timestamp: 1n, headers }))
  const { buffer } = createRecordsBatch(records as MessageRecord[], { compression: compression as 'none' })
  buffer.writeBigInt64BE(BigInt(offset))
  return buffer
}

/** Corrects the length and checksum of a batch that was changed. */
function sealed(batch: Buffer): Buffer {
  batch.writeInt32BE(batch.length - 12, 8)
  batch.writeUInt32BE(crc32c(batch.subarray(21)), 17)
  return batch
}

/** Returns the value of each record or the reason why it is unreadable, and the offset of the next fetch. */
function read(batches: Buffer[], offset = 0n, highWatermark = 100n) {
  const log = { partition: 0, highWatermark, abortedTransactions: [], batches: Buffer.concat(batches) }
  const entries = [...readLog('t', log, offset)]
  const seen = entries.flatMap(({ record, unreadable }) => record?.value?.toString() ?? unreadable?.reason ?? [])
  return { seen, next: entries.at(-1)?.nextOffset ?? offset }
}

test('reading starts within a batch, and stops before an incomplete one', () => {
  const last = batchOf(3, ['d'])
  for (let length = 0; length < last.length; length++) {
    expect(read([batchOf(0, ['a', 'b', 'c']), last.subarray(0, length)], 1n)).toEqual({ seen: ['b', 'c'], next: 3n })
  }
})

test('a batch that compaction has emptied is passed silently', () => {
  expect(read([sealed(batchOf(0, ['a', 'b']).subarray(0, 61).fill(0, 57))])).toEqual({ seen: [], next: 2n })
})

test.each<[string, (batch: Buffer) => Buffer]>([
  ['its checksum is wrong', (batch) => batch.fill(0xff, 70, 71)],
  ['its compression type 7 is unknown', (batch) => sealed(batch.fill(7, 22, 23))],
  ['incorrect header check', (batch) => sealed(batch.fill(1, 22, 23))],
  ['its compressed data is invalid', (batch) => sealed(batch.fill(2, 22, 23))],
  ['its compressed data is invalid', (batch) => sealed(batch.fill(3, 22, 23))],
  ['Unknown frame descriptor', (batch) => sealed(batch.fill(4, 22, 23))],
  ['a record is malformed', (batch) => sealed(batch.fill(0xff, 61))],
  ['its format version is 1', (batch) => batch.fill(1, 16, 17).fill(2, 7, 8)],
])('an unreadable batch is reported, and the next is read: %s', (cause, damage) => {
  expect(read([batchOf(0, ['a']), damage(batchOf(1, ['b', 'c'])), batchOf(3, ['d'])])).toEqual({
    seen: ['a', expect.stringContaining(`offsets 1 to 2 in partition 0 of Kafka topic t: ${cause}`), 'd'],
    next: 4n,
  })
})

test('a small record counts the decompressed batch that it keeps alive', () => {
  const batches = batchOf(0, ['x'.repeat(5 << 20), 'small'], 'gzip')
  const [entry] = readLog('t', { partition: 0, highWatermark: 2n, abortedTransactions: [], batches }, 1n)
  expect(String(entry!.record!.value)).toBe('small')
  expect(entry!.bytes).toBeGreaterThan(5 << 20)
})

test('a zstd batch is read within the size limit', () => {
  const plain = batchOf(0, ['a', 'b'])
  const batch = Buffer.concat([plain.subarray(0, 61), zstdCompressSync(plain.subarray(61))])
  expect(read([sealed(batch.fill(4, 22, 23))])).toEqual({ seen: ['a', 'b'], next: 2n })
  expect(() => decompress(4, zstdCompressSync(Buffer.alloc(100_001)), 100_000)).toThrow('more than 100000 bytes')
})

test('a damaged offset range does not skip the batches after it', () => {
  const damaged = batchOf(0, ['a']).fill(0x7f, 23, 24)
  expect(read([damaged, batchOf(1, ['b'])]).seen).toEqual([expect.stringContaining('offsets 0 to 0'), 'b'])
  expect(read([damaged]).next).toBe(1n)
})

test('a record with too many headers is reported alone', () => {
  const headers = new Map(Array.from({ length: 16_385 }, () => [Buffer.alloc(0), Buffer.alloc(0)]))
  expect(read([batchOf(0, ['a'], 'none', headers), batchOf(1, ['b'])]).seen).toEqual([
    'The record at offset 0 in partition 0 of Kafka topic t has 16385 headers, and the limit is 16384',
    'b',
  ])
})

test('a record that no dead letter can hold is reported with its offset', () => {
  expect(read([batchOf(7, ['a'.repeat((16 << 20) + 1), 'b'])]).seen).toEqual([
    'The record at offset 7 in partition 0 of Kafka topic t has 16777217 bytes, and the limit is 16777216',
    'b',
  ])
})

test('any damage to the records of a batch is passed', () => {
  const random = seededRandom(1)
  for (let run = 0; run < 1500; run++) {
    const batch = batchOf(0, ['abcd'.repeat(30), 'x', 'abc'.repeat(50)], ['none', ...CODECS][run % 4])
    for (let count = 1 + random.below(3); count > 0; count--)
      batch[57 + random.below(batch.length - 57)] = random.below(256)
    const { seen, next } = read([sealed(batch), batchOf(3, ['after'], 'snappy')])
    expect([seen.at(-1), next]).toEqual(['after', 4n])
  }
})

describe.each(CODECS)('%s', (name) => {
  const { bitmask, compressSync } = compressionsAlgorithms[name]

  test('restores what the library has compressed', () => {
    const random = seededRandom(2)
    for (let run = 0; run < 60; run++) {
      const noise = (length: number): Buffer => Buffer.from(Array.from({ length }, () => random.below(256)))
      const words = Array.from({ length: 8 }, () => noise(1 + random.below(2 ** random.below(13))))
      const parts = Array.from({ length: random.below(60) }, () => {
        const word = words[random.below(words.length)]!
        return Buffer.alloc(word.length * (1 + random.below(2 ** random.below(7))), word)
      })
      const data = Buffer.concat([noise(run === 0 ? 200_000 : 1), ...parts])
      expect(decompress(bitmask, compressSync(data), data.length).equals(data)).toBe(true)
    }
  })

  test('stops at the limit', () => {
    const compressed = compressSync(Buffer.alloc(1_000_001))
    expect(() => decompress(bitmask, compressed, 1_000_000)).toThrow('more than 1000000 bytes after decompression')
  })
})
