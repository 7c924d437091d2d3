import { createHash } from 'node:crypto'
import { crc32 } from 'node:zlib'
import {
  BLOCK_BYTES_MAX,
  BLOCK_HEAD_BYTES,
  BLOCK_KINDS,
  FORMAT_VERSION,
  isSealed,
  MAGIC,
  PREAMBLE_BYTES,
} from './blocks.ts'
import { decodeHeader, decodeRecords, decodeTrailer } from './codec.ts'
import { BackupFormatError, damaged } from './errors.ts'
import type { RecordFormat } from './record-format.ts'
import type { BackupHeader, BackupRecord, BackupSummary, RecordCounts } from './records.ts'
import { RecordSequence } from './validation.ts'

export type BackupSource = AsyncIterable<Uint8Array> | Iterable<Uint8Array>

/** The number of bytes and records of a backup that have been read or written so far. */
export interface BackupProgress {
  bytes: number
  counts: Readonly<RecordCounts>
}

export type BackupPart =
  | { type: 'header'; header: BackupHeader }
  | { type: 'records'; records: BackupRecord[]; progress: BackupProgress }
  | { type: 'end'; summary: BackupSummary }

/**
 * Reads a backup, holding one block in memory at a time. A truncated backup is detected only at the end, so call {@link
 * verifyBackup} before acting on any record.
 * @throws BackupFormatError
 */
export async function* readBackup(format: RecordFormat, source: BackupSource): AsyncGenerator<BackupPart> {
  let header!: BackupHeader
  let sequence!: RecordSequence
  for await (const part of readBlocks(source)) {
    if (part.type === 'header') {
      header = part.header
      sequence = new RecordSequence(format, header)
      yield part
      continue
    }
    const { counts } = sequence
    const { bytes } = part
    if (part.type === 'records') {
      const records = decodeRecords(format, part.body)
      for (const record of records) sequence.add(record)
      yield { type: 'records', records, progress: { bytes, counts } }
      continue
    }
    const miscounted = format.types.find(({ name, field }) => (part.counts[field - 1] ?? 0) !== counts[name])
    if (miscounted !== undefined) throw damaged(`the number of ${miscounted.name} records differs from its trailer`)
    yield { type: 'end', summary: { header, counts, bytes, checksum: part.checksum } }
  }
}

/**
 * Reads the records of some types again, one block at a time, from a backup that {@link verifyBackup} has accepted.
 * @throws BackupFormatError
 */
export async function* rereadRecords(
  format: RecordFormat,
  source: BackupSource,
  types: ReadonlySet<string>,
): AsyncGenerator<BackupRecord[]> {
  for await (const block of readBlocks(source)) {
    if (block.type === 'records') yield decodeRecords(format, block.body, undefined, types)
  }
}

/** A block whose checksums are valid. `bytes` is the offset of its end. */
type CheckedBlock =
  | { type: 'header'; header: BackupHeader }
  | { type: 'records'; body: Buffer; bytes: number }
  | { type: 'end'; counts: readonly number[]; checksum: string; bytes: number }

async function* readBlocks(source: BackupSource): AsyncGenerator<CheckedBlock> {
  const input = new Input(source)
  try {
    const hash = createHash('sha256').update(await readPreamble(input))
    let block = await readBlock(input)
    if (block.kind !== BLOCK_KINDS.header) throw damaged('it does not begin with a header')
    yield { type: 'header', header: decodeHeader(block.body) }
    for (;;) {
      hash.update(block.head).update(block.body)
      block = await readBlock(input)
      if (block.kind === BLOCK_KINDS.trailer) break
      if (block.kind !== BLOCK_KINDS.records) throw damaged(`the block at byte ${block.offset} has an unexpected kind`)
      yield { type: 'records', body: block.body, bytes: input.offset }
    }
    const trailer = decodeTrailer(block.body)
    const checksum = hash.digest()
    if (!checksum.equals(Buffer.from(trailer.sha256))) {
      throw damaged('its overall checksum does not match, so blocks are missing, repeated or out of order')
    }
    const bytes = input.offset
    if ((await input.read(1)).length > 0) throw damaged(`other data follows its end at byte ${bytes}`)
    yield { type: 'end', counts: trailer.counts, checksum: checksum.toString('hex'), bytes }
  } finally {
    await input.close()
  }
}

/**
 * Reads a whole backup and checks its checksums, records and counts.
 * @throws BackupFormatError
 */
export async function verifyBackup(
  format: RecordFormat,
  source: BackupSource,
  onProgress?: (progress: BackupProgress, records: readonly BackupRecord[]) => void,
): Promise<BackupSummary> {
  let summary: BackupSummary | undefined
  for await (const part of readBackup(format, source)) {
    if (part.type === 'records') onProgress?.(part.progress, part.records)
    else if (part.type === 'end') summary = part.summary
  }
  return summary!
}

/**
 * Checks that a backup still has the bytes that were written. It decodes no records, because the writer has checked them.
 * @throws BackupFormatError
 */
export async function verifyChecksums(source: BackupSource): Promise<void> {
  for await (const _block of readBlocks(source));
}

/**
 * Reads only the header of a backup.
 * @throws BackupFormatError
 */
export async function readHeader(source: BackupSource): Promise<BackupHeader> {
  const blocks = readBlocks(source)
  const { value } = await blocks.next()
  await blocks.return(undefined)
  return value.header
}

async function readPreamble(input: Input): Promise<Buffer> {
  const bytes = await input.read(PREAMBLE_BYTES)
  if (bytes.length === 0) throw new BackupFormatError('not-a-backup', 'This is not a FlockMQ backup: it is empty')
  if (!bytes.subarray(0, MAGIC.length).equals(MAGIC.subarray(0, bytes.length))) {
    const isGzip = bytes[0] === 0x1f && bytes[1] === 0x8b
    const reason = isGzip ? 'it is compressed with gzip. Decompress it first' : `it does not begin with "${MAGIC}"`
    throw new BackupFormatError('not-a-backup', `This is not a FlockMQ backup: ${reason}`)
  }
  if (bytes.length < PREAMBLE_BYTES) throw truncated(input)
  const version = bytes.readUInt32BE(MAGIC.length)
  if (!isSealed(bytes) || version === 0) throw damaged('its format version is corrupt')
  if (version > FORMAT_VERSION) {
    throw new BackupFormatError(
      'newer',
      `The backup has format version ${version}, but this FlockMQ reads only version ${FORMAT_VERSION}. Use a newer version of FlockMQ`,
    )
  }
  return bytes
}

async function readBlock(input: Input): Promise<{ kind: number; offset: number; head: Buffer; body: Buffer }> {
  const { offset } = input
  const head = await input.read(BLOCK_HEAD_BYTES)
  if (head.length < BLOCK_HEAD_BYTES) throw truncated(input)
  if (!isSealed(head)) throw damaged(`the head of the block at byte ${offset} fails its checksum`)
  const length = head.readUInt32BE(1)
  if (length > BLOCK_BYTES_MAX) {
    throw damaged(`the block at byte ${offset} has ${length} bytes, more than the limit of ${BLOCK_BYTES_MAX}`)
  }
  const body = await input.read(length)
  if (body.length < length) throw truncated(input)
  if (crc32(body) !== head.readUInt32BE(5)) throw damaged(`the block at byte ${offset} fails its checksum`)
  return { kind: head[0]!, offset, head, body }
}

function truncated({ offset }: Input): BackupFormatError {
  return new BackupFormatError('truncated', `The backup is truncated: it ends after ${offset} bytes, without a trailer`)
}

/** Reads exact numbers of bytes from chunks of any size. */
class Input {
  readonly #chunks: AsyncIterator<Uint8Array> | Iterator<Uint8Array>
  #chunk: Uint8Array = new Uint8Array(0)
  offset = 0

  constructor(source: BackupSource) {
    this.#chunks = Symbol.asyncIterator in source ? source[Symbol.asyncIterator]() : source[Symbol.iterator]()
  }

  /** Returns a copy of the next `length` bytes, or fewer at the end of the input. */
  async read(length: number): Promise<Buffer> {
    const bytes = Buffer.allocUnsafe(length)
    let filled = 0
    while (filled < length) {
      if (this.#chunk.length === 0) {
        const next = await this.#chunks.next()
        if (next.done) break
        this.#chunk = next.value
      }
      const part = this.#chunk.subarray(0, length - filled)
      bytes.set(part, filled)
      filled += part.length
      this.#chunk = this.#chunk.subarray(part.length)
    }
    this.offset += filled
    return bytes.subarray(0, filled)
  }

  async close(): Promise<void> {
    await this.#chunks.return?.()
  }
}
