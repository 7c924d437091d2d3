/**
 * Reads RocksDB's log format, which the write-ahead log and the MANIFEST use. No fragment crosses a block of 32 KiB.
 *
 *     fragment  masked CRC-32C of the type and payload u32 LE | payload length u16 LE | type u8 | payload
 */
import { BLOCK_BYTES, FRAGMENT, HEADER_BYTES } from '../rocksdb/manifest.ts'
import { correctBit, POLYNOMIALS } from './flipped-bit.ts'
import type { Codecs } from './rocksdb-codecs.ts'
import { SourceFile } from './source-file.ts'

const CRC_MASK_DELTA = 0xa282ead8
const NOTHING = Buffer.alloc(0)

export interface LogRecord {
  at: number
  /** The bytes of a damaged record are unverified, and may be incomplete. */
  bytes: Buffer
  state: 'intact' | 'corrected' | 'damaged'
}

interface Fragment extends LogRecord {
  /** 0 for bytes that are no fragment. */
  type: number
}

/** Yields the records of a file, and continues after damage. */
export function* readLog(path: string, codecs: Codecs): Generator<LogRecord> {
  const file = new SourceFile(path)
  let pieces: Fragment[] = []
  const take = (): LogRecord => {
    const taken = pieces
    pieces = []
    const has = (state: LogRecord['state']): boolean => taken.some((piece) => piece.state === state)
    const isWhole = begins(taken[0]!) && ends(taken.at(-1)!) && !has('damaged')
    const state = !isWhole ? 'damaged' : has('corrected') ? 'corrected' : 'intact'
    return { at: taken[0]!.at, bytes: Buffer.concat(taken.map(({ bytes }) => bytes)), state }
  }
  try {
    for (let at = 0; at < file.size; at += BLOCK_BYTES) {
      for (const fragment of fragmentsOf(file.read(at, BLOCK_BYTES), at, codecs)) {
        if (begins(fragment) && pieces.length > 0) yield take()
        pieces.push(fragment)
        if (ends(fragment)) yield take()
      }
    }
    if (pieces.length > 0) yield take()
  } finally {
    file.close()
  }
}

function begins({ type }: Fragment): boolean {
  return type === FRAGMENT.full || type === FRAGMENT.first
}

function ends({ type }: Fragment): boolean {
  return type === FRAGMENT.full || type === FRAGMENT.last
}

function* fragmentsOf(block: Buffer, blockAt: number, codecs: Codecs): Generator<Fragment> {
  const limit = Math.min(block.length, BLOCK_BYTES - HEADER_BYTES + 1)
  const hasHeader = (at: number): boolean => block[at + 6]! >= FRAGMENT.full && block[at + 6]! <= FRAGMENT.last
  const endOf = (at: number): number => at + HEADER_BYTES + block.readUInt16LE(at + 4)
  const fits = (at: number): boolean => hasHeader(at) && endOf(at) <= block.length
  const checked = (at: number): Buffer => block.subarray(at + HEADER_BYTES - 1, endOf(at))
  const differenceAt = (at: number): number => {
    const rotated = block.readUInt32LE(at) - CRC_MASK_DELTA
    return ((rotated >>> 17) | (rotated << 15)) ^ codecs.crc32c(checked(at))
  }
  const isIntact = (at: number): boolean => fits(at) && differenceAt(at) === 0
  for (let at = 0, next = 0; at < limit; at = next) {
    let state: Fragment['state'] = isIntact(at) ? 'intact' : 'damaged'
    if (state === 'damaged' && fits(at) && correctBit(checked(at), differenceAt(at), POLYNOMIALS.crc32c)) {
      state = 'corrected'
    }
    // Prefer the stated length to a search, which could take a part of a message's payload for a fragment.
    if (state !== 'damaged' || (fits(at) && (endOf(at) >= limit || isIntact(endOf(at))))) next = endOf(at)
    else for (next = at + 1; next < limit && !isIntact(next); ) next++
    const type = hasHeader(at) ? block[at + 6]! : 0
    yield { at: blockAt + at, type, state, bytes: type === 0 ? NOTHING : block.subarray(at + HEADER_BYTES, next) }
  }
}
