/**
 * Decodes the record batches of a fetched partition, one record at a time, so that a batch of millions of records does
 * not fill the heap. A batch that cannot be decoded is reported and passed, because fetching it again would not help.
 *
 *     0 first offset i64 | 8 length i32 | 12 leader epoch i32 | 16 magic i8 | 17 CRC u32 | 21 attributes i16
 *       | 23 last offset delta i32 | 27 timestamps | 43 producer id i64 | 51 epoch, sequence | 57 count i32 | 61 records
 */
import { crc32c, IS_COMPRESSED, IS_CONTROL, IS_TRANSACTIONAL } from '@platformatic/kafka'
import { errorMessage } from '../../base/errors.ts'
import { decompress } from './decompress.ts'
import type { ConsumedRecord } from './placeholders.ts'

/** Maximum size of a batch that is read, before and after decompression. */
export const BATCH_BYTES_MAX = 64 << 20
/** Neither a message nor a dead letter can hold a larger value, so its dead letter must name its place in Kafka. */
const VALUE_BYTES_MAX = 16 << 20
/** Maximum headers of a record, in either direction. A header of 2 bytes takes several hundred on the heap. */
export const RECORD_HEADERS_MAX = 16_384

const AT = { length: 8, counted: 12, magic: 16, crc: 17, attributes: 21, lastDelta: 23, producer: 43, count: 57 }
const HEADER_BYTES = 61
const MAGIC = 2
const HEADER_HEAP_BYTES = 256

/** Something in a partition's log that cannot be published. */
export interface Unreadable {
  topic: string
  reason: string
  /** The value of the record, or the batch as Kafka stores it. Empty if the batch was too large to fetch. */
  payload: Buffer
}

/** A step through a partition's log. It has neither a record nor a problem at the end of a batch. */
export interface LogEntry {
  /** The offset at which reading continues after this entry. */
  nextOffset: bigint
  /**
   * Approximate memory that the entry holds. The first entry of a compressed batch includes the decompressed batch, which
   * one small record can keep alive. That also bounds how much is decompressed without a pause.
   */
  bytes: number
  record: ConsumedRecord | null
  unreadable: Unreadable | null
}

export interface FetchedLog {
  partition: number
  highWatermark: bigint
  abortedTransactions: readonly { producerId: bigint; firstOffset: bigint }[]
  batches: Buffer
}

/** Yields a partition's entries from `offset` on, without transaction markers and the records of aborted transactions. */
export function* readLog(topic: string, log: FetchedLog, offset: bigint): Generator<LogEntry> {
  const { partition, batches, highWatermark } = log
  const aborted = log.abortedTransactions.toSorted((a, b) => Number(b.firstOffset - a.firstOffset))
  /**
   * The Kafka producers whose current transaction was aborted, so that its records must be skipped. A producer is
   * removed at its next control batch, which ends the transaction.
   */
  const aborting = new Set<bigint>()
  let next = offset
  for (let at = 0; at + AT.magic < batches.length;) {
    const size = AT.counted + batches.readUInt32BE(at + AT.length)
    const batch = batches.subarray(at, at + size)
    at += size
    // Kafka cuts the last batch at the size that was requested. The next fetch starts with it.
    if (batch.length < (size > BATCH_BYTES_MAX ? HEADER_BYTES : Math.max(size, AT.magic + 1))) return
    const hasHeader = batch[AT.magic] === MAGIC && size >= HEADER_BYTES
    // In the formats before Kafka 0.11, the first field is the last offset.
    let end = batch.readBigInt64BE(0) + BigInt(hasHeader ? batch.readUInt32BE(AT.lastDelta) : 0) + 1n
    let problem = batchProblem(batch, size)
    // The header of a damaged batch may claim the offsets of later batches. If it is implausible, pass only one offset.
    const following = at + AT.length <= batches.length ? batches.readBigInt64BE(at) : highWatermark
    if (problem !== null && end > following) end = next + 1n
    let isWanted = end > next
    if (hasHeader) {
      const attributes = batch.readInt16BE(AT.attributes)
      const producerId = batch.readBigInt64BE(AT.producer)
      while (aborted.length > 0 && aborted.at(-1)!.firstOffset < end) aborting.add(aborted.pop()!.producerId)
      if (attributes & IS_CONTROL) aborting.delete(producerId)
      if (attributes & IS_CONTROL || (attributes & IS_TRANSACTIONAL && aborting.has(producerId))) isWanted = false
    }
    let decompressedBytes = 0
    try {
      if (isWanted && problem === null && batch.readInt32BE(AT.count) !== 0) {
        const codec = batch.readInt16BE(AT.attributes) & IS_COMPRESSED
        // A failed decompression may have run up to the limit.
        decompressedBytes = BATCH_BYTES_MAX
        const records = decompress(codec, batch.subarray(HEADER_BYTES), BATCH_BYTES_MAX)
        decompressedBytes = codec === 0 ? 0 : records.length
        for (const entry of readRecords(topic, partition, batch, new Cursor(records), next, end)) {
          next = entry.nextOffset
          entry.bytes += decompressedBytes
          decompressedBytes = 0
          yield entry
        }
      }
    } catch (error) {
      problem = errorMessage(error)
    }
    if (end <= next) continue
    const place = `offsets ${next} to ${end - 1n} in partition ${partition} of Kafka topic ${topic}`
    const payload = batch.subarray(0, size > BATCH_BYTES_MAX ? 0 : size)
    const reason = `Cannot read the batch with ${place}: ${problem}`
    next = end
    yield {
      nextOffset: end,
      bytes: size + decompressedBytes,
      record: null,
      unreadable: isWanted && problem ? { topic, reason, payload } : null,
    }
  }
}

function batchProblem(batch: Buffer, size: number): string | null {
  if (size > BATCH_BYTES_MAX) return `it has ${size} bytes, and the limit is ${BATCH_BYTES_MAX}`
  if (batch[AT.magic] !== MAGIC) return `its format version is ${batch[AT.magic]}, and only ${MAGIC} is supported`
  if (size < HEADER_BYTES) return 'its header is incomplete'
  return crc32c(batch.subarray(AT.attributes)) === batch.readUInt32BE(AT.crc) ? null : 'its checksum is wrong'
}

/** Yields the batch's records from the offset `from` on. Kafka returns whole batches, so earlier ones may be there. */
function* readRecords(
  topic: string,
  partition: number,
  batch: Buffer,
  records: Cursor,
  from: bigint,
  end: bigint,
): Generator<LogEntry> {
  const count = batch.readInt32BE(AT.count)
  const firstOffset = batch.readBigInt64BE(0)
  for (let index = 0; index < count; index++) {
    const bytes = records.bytes()
    if (bytes === null) throw malformed()
    const fields = new Cursor(bytes, 1) // after the attributes
    fields.varint() // the timestamp
    const offset = firstOffset + BigInt(fields.varint())
    if (offset >= end) throw malformed()
    if (offset < from) continue
    const nextOffset = offset + 1n
    const key = fields.bytes()
    const value = fields.bytes()
    const headerCount = fields.varint()
    const problem = recordProblem(value?.length ?? 0, headerCount)
    if (problem !== null) {
      const place = `offset ${offset} in partition ${partition} of Kafka topic ${topic}`
      const reason = `The record at ${place} ${problem}`
      yield {
        nextOffset,
        bytes: bytes.length,
        record: null,
        unreadable: { topic, reason, payload: value ?? Buffer.alloc(0) },
      }
      continue
    }
    const headers: [Buffer | null, Buffer | null][] = []
    while (headers.length < headerCount) headers.push([fields.bytes(), fields.bytes()])
    const record = { topic, partition, key, value, headers }
    yield { nextOffset, bytes: bytes.length + headers.length * HEADER_HEAP_BYTES, record, unreadable: null }
  }
}

function recordProblem(valueBytes: number, headers: number): string | null {
  if (valueBytes > VALUE_BYTES_MAX) return `has ${valueBytes} bytes, and the limit is ${VALUE_BYTES_MAX}`
  return headers > RECORD_HEADERS_MAX ? `has ${headers} headers, and the limit is ${RECORD_HEADERS_MAX}` : null
}

class Cursor {
  readonly #data: Buffer
  #at: number

  constructor(data: Buffer, at = 0) {
    this.#data = data
    this.#at = at
  }

  /** Reads a zigzag varint of up to 64 bits. It is exact up to 2^52. */
  varint(): number {
    let value = 0
    for (let scale = 1; scale < 2 ** 64 && this.#at < this.#data.length; scale *= 128) {
      const byte = this.#data[this.#at++]!
      value += (byte & 0x7f) * scale
      if (byte < 0x80) return value % 2 === 0 ? value / 2 : -(value + 1) / 2
    }
    throw malformed()
  }

  bytes(): Buffer | null {
    const length = this.varint()
    if (length < 0) return null
    this.#at += length
    if (this.#at > this.#data.length) throw malformed()
    return this.#data.subarray(this.#at - length, this.#at)
  }
}

function malformed(): Error {
  return new Error('a record is malformed')
}
