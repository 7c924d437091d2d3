/**
 * RocksDB's log format, which the write-ahead log and the MANIFEST use. A record has one or more fragments, and no
 * fragment crosses a block of 32 KiB. Source: db/log_writer.cc.
 *
 *     fragment  masked CRC-32C of the type and payload u32 LE | payload length u16 LE | type u8 | payload
 */
import { open } from 'node:fs/promises'
import { crc32c } from '../../../base/io/crc32c.ts'
import { correctBit, POLYNOMIALS } from '../disk/flipped-bit.ts'
import { SourceFile } from '../disk/source-file.ts'

const BLOCK_BYTES = 32 * 1024
const HEADER_BYTES = 7
const FRAGMENT = { full: 1, first: 2, last: 4 } as const
/** RocksDB stores a checksum rotated and with this number added. Source: util/crc32c.h. */
const CRC_MASK_DELTA = 0xa282ead8
const READ_BYTES = 8 * BLOCK_BYTES

/** A record, or bytes that are none, at [at, end) of the file. */
export interface LogRecord {
  at: number
  end: number
  /** The payloads of a damaged record are unverified, and may be incomplete. */
  payloads: Buffer[]
  state: 'intact' | 'corrected' | 'damaged'
}

/** Reads the records from position `from` on, and yields the number of bytes after each piece of the file. */
export async function* scanLog(path: string, onRecord: (record: LogRecord) => void, from = 0): AsyncGenerator<number> {
  const parser = new LogParser(false)
  let at = from
  for await (const piece of piecesOf(path, from)) {
    for (const record of parser.push(piece, at)) onRecord(record)
    at += piece.length
    yield piece.length
  }
  for (const record of parser.flush()) onRecord(record)
}

/** Yields the records of a file on a failing disk, and corrects single flipped bits. */
export function* salvageLog(path: string): Generator<LogRecord> {
  const parser = new LogParser(true)
  using file = new SourceFile(path)
  for (let at = 0; at < file.size; at += READ_BYTES) yield* parser.push(file.read(at, READ_BYTES), at)
  yield* parser.flush()
}

/** Yields a file in pieces that end with a block, up to the size that it had at first. */
export async function* piecesOf(path: string, from = 0): AsyncGenerator<Buffer> {
  await using file = await open(path, 'r')
  const { size } = await file.stat()
  for (let at = from; at < size; at += READ_BYTES - (at % READ_BYTES)) {
    const bytes = Buffer.allocUnsafe(Math.min(READ_BYTES - (at % READ_BYTES), size - at))
    yield bytes.subarray(0, (await file.read(bytes, 0, bytes.length, at)).bytesRead)
  }
}

/** Joins fragments to records, and continues after damage. */
class LogParser {
  readonly #corrects: boolean
  /** The record whose last fragment is still to come. */
  #open: LogRecord | null = null

  constructor(corrects: boolean) {
    this.#corrects = corrects
  }

  /** @param piece begins with a fragment at position `pieceAt` of the file, and ends with a block or the file */
  *push(piece: Buffer, pieceAt: number): Generator<LogRecord> {
    for (let at = 0, end = BLOCK_BYTES - (pieceAt % BLOCK_BYTES); at < piece.length; at = end, end += BLOCK_BYTES) {
      // The rest of a block is padding if it is too short for a header.
      yield* this.#pushBlock(piece.subarray(at, end), pieceAt + at, end - at - HEADER_BYTES + 1)
    }
  }

  /** Yields the record that lacks its last fragment, if there is one. */
  *flush(): Generator<LogRecord> {
    if (this.#open !== null) yield { ...this.#open, state: 'damaged' }
    this.#open = null
  }

  *#pushBlock(block: Buffer, blockAt: number, paddingAt: number): Generator<LogRecord> {
    const limit = Math.min(block.length, paddingAt)
    const hasHeader = (at: number): boolean => block[at + 6]! >= FRAGMENT.full && block[at + 6]! <= FRAGMENT.last
    const endOf = (at: number): number => at + HEADER_BYTES + block.readUInt16LE(at + 4)
    const fits = (at: number): boolean => hasHeader(at) && endOf(at) <= block.length
    const checked = (at: number): Buffer => block.subarray(at + HEADER_BYTES - 1, endOf(at))
    const differenceAt = (at: number): number => unmask(block.readUInt32LE(at)) ^ crc32c(checked(at))
    const isIntact = (at: number): boolean => fits(at) && differenceAt(at) === 0
    const correct = (at: number): boolean =>
      this.#corrects && fits(at) && correctBit(checked(at), differenceAt(at), POLYNOMIALS.crc32c)
    for (let at = 0, next = 0; at < limit; at = next) {
      const state = isIntact(at) ? 'intact' : correct(at) ? 'corrected' : 'damaged'
      // Prefer the stated length to a search, which could take a part of a message's payload for a fragment.
      if (state !== 'damaged' || (fits(at) && (endOf(at) >= limit || isIntact(endOf(at))))) next = endOf(at)
      else for (next = at + 1; next < limit && !isIntact(next);) next++
      const type = block[at + 6]
      const begins = type === FRAGMENT.full || type === FRAGMENT.first
      if (begins && this.#open !== null) yield* this.flush()
      const record = (this.#open ??= { at: blockAt + at, end: 0, payloads: [], state: begins ? state : 'damaged' })
      record.end = blockAt + next
      if (hasHeader(at)) record.payloads.push(block.subarray(at + HEADER_BYTES, next))
      if (state !== 'intact' && record.state !== 'damaged') record.state = state
      if (type !== FRAGMENT.full && type !== FRAGMENT.last) continue
      this.#open = null
      yield record
    }
  }
}

/** Frames a record that is shorter than a block, for the file position `offset`. */
export function frameRecord(record: Uint8Array, offset: number): Buffer {
  const left = BLOCK_BYTES - (offset % BLOCK_BYTES)
  if (left < HEADER_BYTES) return Buffer.concat([Buffer.alloc(left), fragment(FRAGMENT.full, record)])
  const fitting = left - HEADER_BYTES
  if (record.length <= fitting) return fragment(FRAGMENT.full, record)
  return Buffer.concat([
    fragment(FRAGMENT.first, record.subarray(0, fitting)),
    fragment(FRAGMENT.last, record.subarray(fitting)),
  ])
}

function fragment(type: number, payload: Uint8Array): Buffer {
  const bytes = Buffer.concat([Buffer.alloc(HEADER_BYTES - 1), Uint8Array.of(type), payload])
  bytes.writeUInt32LE(mask(crc32c(bytes.subarray(HEADER_BYTES - 1))), 0)
  bytes.writeUInt16LE(payload.length, 4)
  return bytes
}

function mask(crc: number): number {
  return (((crc >>> 15) | (crc << 17)) + CRC_MASK_DELTA) >>> 0
}

function unmask(stored: number): number {
  const rotated = stored - CRC_MASK_DELTA
  return (rotated >>> 17) | (rotated << 15)
}
