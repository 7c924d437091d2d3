import { createHash } from 'node:crypto'
import { BLOCK_BYTES, BLOCK_BYTES_MAX, BLOCK_KINDS, BLOCK_RECORDS_MAX, encodeBlock, encodePreamble } from './blocks.ts'
import { decodeRecords, encodeHeader, encodeTrailer, RecordEncoder } from './codec.ts'
import { damaged } from './errors.ts'
import type { RecordFormat } from './record-format.ts'
import type { BackupHeader, BackupRecord, BackupSummary, RecordCounts } from './records.ts'
import { RecordSequence } from './validation.ts'

/** The first readers of format 1 require a count for each of the record types that they know, even if it is 0. */
const TRAILER_COUNTS_MIN = 9

/**
 * Produces the bytes of a backup: call {@link start}, then {@link block} for each block, then {@link finish}. It applies
 * the reader's checks, so it cannot write a backup that the reader refuses.
 */
export class BackupWriter {
  readonly #format: RecordFormat
  readonly #header: BackupHeader
  readonly #sequence: RecordSequence
  readonly #hash = createHash('sha256')
  bytes = 0

  constructor(format: RecordFormat, header: BackupHeader) {
    this.#format = format
    this.#header = header
    this.#sequence = new RecordSequence(format, header)
  }

  get counts(): Readonly<RecordCounts> {
    return this.#sequence.counts
  }

  start(): Buffer {
    return this.#emit(Buffer.concat([encodePreamble(), encodeBlock(BLOCK_KINDS.header, encodeHeader(this.#header))]))
  }

  /**
   * Returns the bytes of one backup block.
   * @param body the block's records, already encoded
   */
  block(body: Uint8Array): Buffer {
    if (body.length > BLOCK_BYTES_MAX) throw damaged(`a block has ${body.length} bytes, more than ${BLOCK_BYTES_MAX}`)
    for (const record of decodeRecords(this.#format, body)) this.#sequence.add(record)
    return this.#emit(encodeBlock(BLOCK_KINDS.records, body))
  }

  finish(): { trailer: Buffer; summary: BackupSummary } {
    const { counts } = this.#sequence
    const sha256 = this.#hash.digest()
    const last = this.#format.types.findLast(({ name }) => counts[name] > 0)
    const byField = Array.from({ length: Math.max(TRAILER_COUNTS_MIN, last?.field ?? 0) }, (_, at) => {
      const type = this.#format.typeAt(at + 1)
      return type === undefined ? 0 : counts[type.name]
    })
    const body = encodeTrailer({ counts: byField, sha256 })
    const trailer = encodeBlock(BLOCK_KINDS.trailer, body)
    this.bytes += trailer.length
    return { trailer, summary: { header: this.#header, counts, bytes: this.bytes, checksum: sha256.toString('hex') } }
  }

  #emit(bytes: Buffer): Buffer {
    this.#hash.update(bytes)
    this.bytes += bytes.length
    return bytes
  }
}

/**
 * Encodes `records` as a backup and yields its bytes, about one block at a time. Payloads are not copied until their
 * block is complete, so the caller must not modify a record after supplying it.
 */
export async function* writeBackup(
  format: RecordFormat,
  header: BackupHeader,
  records: Iterable<BackupRecord> | AsyncIterable<BackupRecord>,
): AsyncGenerator<Buffer> {
  const writer = new BackupWriter(format, header)
  yield writer.start()
  let encoder = new RecordEncoder(format)
  for await (const record of records) {
    encoder.add(record)
    if (encoder.bytes < BLOCK_BYTES && encoder.count < BLOCK_RECORDS_MAX) continue
    yield writer.block(encoder.finish())
    encoder = new RecordEncoder(format)
  }
  if (encoder.count > 0) yield writer.block(encoder.finish())
  yield writer.finish().trailer
}
