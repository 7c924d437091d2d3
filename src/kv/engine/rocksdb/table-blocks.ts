/**
 * Finds the blocks of a table file (format version 6) by their shapes and checksums. It needs neither the index nor the
 * footer, which a truncated file lacks.
 *
 *     file     data blocks | filter | index | [dictionary] | [range deletions] | properties | list of these | footer
 *     block    body | compression u8 | checksum u32 LE
 *     body     { shared key bytes varint | other key bytes varint | value bytes varint | key | value }
 *              | restart offsets u32 LE, from 0 | their number u32 LE
 *              or, if it is compressed: length varint | Zstandard frame
 *
 * A checksum is the block's hash plus (its offset xor a salt). The footer has the salt, and any two blocks reveal it.
 */
import { CORRECTED_BYTES_MAX } from '../disk/flipped-bit.ts'
import type { SourceFile } from '../disk/source-file.ts'
import type { Codecs } from './codecs.ts'

export const TRAILER_BYTES = 5
const SALT_FROM_END = 44
const COMPRESSION_PRIME = 0x6b9083d9
const ZSTD = { type: 7, frameMagic: 0xfd2fb528, dictionaryMagic: 0xec30a437 } as const
const DICTIONARY_BYTES_MAX = 16 * 1024
const BLOCK_BYTES_MAX = 256 * 2 ** 20
const KEY_BYTES = { min: 8, max: 2 ** 20 } as const
/** A Bloom filter consists of cache lines, followed by 0xff | 0 | number of probes | 0 | 0. */
const FILTER = { lineBytes: 64, tailBytes: 5 } as const

/** The body is at [at, end). */
export interface Block {
  kind: 'entries' | 'compressed' | 'filter' | 'dictionary'
  at: number
  end: number
}

export function afterBlock({ end }: Block): number {
  return end + TRAILER_BYTES
}

/** Returns the difference between the checksum of a block and its hash. */
function addendOf(block: Buffer, codecs: Codecs): number {
  const end = block.length - TRAILER_BYTES
  const hash = codecs.xxh3(block.subarray(0, end)) ^ Math.imul(block[end]!, COMPRESSION_PRIME)
  return (block.readUInt32LE(end + 1) - hash) >>> 0
}

function foldedOffset(at: number): number {
  return at + Math.floor(at / 2 ** 32)
}

/**
 * Corrects a block in place if one flipped bit explains its checksum. Returns the index of the changed byte, or null.
 * @param addend the block's offset xor the file's salt
 */
export function correctBlock(block: Buffer, addend: number, codecs: Codecs): number | null {
  for (let bit = 0; bit < block.length * 8; bit++) {
    block[bit >> 3]! ^= 1 << (bit & 7)
    if (addendOf(block, codecs) === addend) return bit >> 3
    block[bit >> 3]! ^= 1 << (bit & 7)
  }
  return null
}

export class BlockScanner {
  readonly #file: SourceFile
  readonly #codecs: Codecs
  readonly #salt: number | null
  /** The position of the next varint. */
  #at = 0

  constructor(file: SourceFile, codecs: Codecs) {
    this.#file = file
    this.#codecs = codecs
    this.#salt = this.#findSalt()
  }

  /** Yields the intact blocks, except for an uncompressed index. */
  *blocks(): Generator<Block> {
    if (this.#salt === null) return
    for (let at = 0, expected = -1; at < this.#file.size;) {
      const isIntact = (block: Block): boolean => this.#saltOf(block) === this.#salt
      const block =
        this.#shapesAt(at).find(isIntact) ?? (at === expected ? this.#filterAt(at).find(isIntact) : undefined)
      if (block === undefined) at++
      else {
        yield block
        at = expected = afterBlock(block)
      }
    }
  }

  /** Returns the body of the block that fills [at, to), if one flipped bit explains its checksum. */
  corrected(at: number, to: number): { body: Buffer; isCompressed: boolean } | null {
    if (this.#salt === null || to - at <= TRAILER_BYTES || to - at > CORRECTED_BYTES_MAX || to > this.#file.size)
      return null
    const bytes = this.#file.read(at, to - at)
    if (correctBlock(bytes, (this.#salt ^ foldedOffset(at)) >>> 0, this.#codecs) === null) return null
    return { body: bytes.subarray(0, -TRAILER_BYTES), isCompressed: bytes.at(-TRAILER_BYTES) === ZSTD.type }
  }

  #findSalt(): number | null {
    const seen = new Set([this.#file.uint(this.#file.size - SALT_FROM_END, 4)])
    for (let at = 0; at < this.#file.size; at++) {
      const [block] = this.#shapesAt(at)
      if (block === undefined || block.kind === 'dictionary') continue
      const salt = this.#saltOf(block)
      const agrees = (other: Block): boolean => this.#saltOf(other) === salt
      const next = afterBlock(block)
      if (seen.has(salt) || this.#shapesAt(next).some(agrees) || this.#filterAt(next).some(agrees)) return salt
      seen.add(salt)
    }
    return null
  }

  #saltOf({ at, end }: Block): number {
    return (addendOf(this.#file.read(at, end + TRAILER_BYTES - at), this.#codecs) ^ foldedOffset(at)) >>> 0
  }

  /** Returns the blocks that could start at `at`. */
  #shapesAt(at: number): Block[] {
    const file = this.#file
    const limit = Math.min(file.size - TRAILER_BYTES, at + BLOCK_BYTES_MAX)
    if (file.uint(at, 4) === ZSTD.dictionaryMagic) {
      const blocks: Block[] = []
      for (let end = Math.min(limit, at + DICTIONARY_BYTES_MAX); end > at; end--) {
        if (file.byte(end) === 0) blocks.push({ kind: 'dictionary', at, end })
      }
      return blocks
    }
    const isPlain = file.byte(at) === 0
    const end = isPlain ? this.#entriesEnd(at, limit) : this.#frameEnd(at, limit)
    const fits = end <= limit && file.byte(end) === (isPlain ? 0 : ZSTD.type)
    return fits ? [{ kind: isPlain ? 'entries' : 'compressed', at, end }] : []
  }

  #filterAt(at: number): Block[] {
    const file = this.#file
    const limit = Math.min(file.size - TRAILER_BYTES - FILTER.tailBytes, at + BLOCK_BYTES_MAX)
    for (let tail = at + FILTER.lineBytes; tail <= limit; tail += FILTER.lineBytes) {
      if (file.uint(tail, 2) === 0xff && file.uint(tail + 3, 3) === 0) {
        return [{ kind: 'filter', at, end: tail + FILTER.tailBytes }]
      }
    }
    return []
  }

  /** Returns NaN if the bytes are no list of entries. */
  #entriesEnd(at: number, limit: number): number {
    const file = this.#file
    let entries = 0
    this.#at = at
    for (let keyBytes = 0; file.uint(this.#at, 4) !== 0; entries++) {
      const [shared, unshared, valueBytes] = [this.#varint(), this.#varint(), this.#varint()]
      if (shared > keyBytes) return Number.NaN
      keyBytes = shared + unshared
      this.#at += unshared + valueBytes
      if (!(keyBytes >= KEY_BYTES.min && keyBytes <= KEY_BYTES.max && this.#at < limit)) return Number.NaN
    }
    for (let restarts = 1; restarts <= entries; restarts++) {
      if (file.uint(this.#at + 4 * restarts, 4) === restarts) return this.#at + 4 * restarts + 4
    }
    return Number.NaN
  }

  /** Returns NaN if the bytes are no Zstandard frame (RFC 8878). */
  #frameEnd(at: number, limit: number): number {
    const file = this.#file
    this.#at = at
    if (!(this.#varint() <= BLOCK_BYTES_MAX) || file.uint(this.#at, 4) !== ZSTD.frameMagic) return Number.NaN
    const flags = file.byte(this.#at + 4)
    const isOneSegment = (flags >> 5) & 1
    let end = this.#at + 6 - isOneSegment + [0, 1, 2, 4][flags & 3]! + [isOneSegment, 2, 4, 8][flags >> 6]!
    while (end < limit) {
      const header = file.uint(end, 3)
      const isRun = (header & 6) === 2
      end += 3 + (isRun ? 1 : header >> 3)
      if (header & 1) return end + (flags & 4)
    }
    return Number.NaN
  }

  #varint(): number {
    for (let value = 0, scale = 1; scale < 2 ** 35; scale *= 128) {
      const byte = this.#file.byte(this.#at++)
      value += (byte & 0x7f) * scale
      if (byte < 0x80) return value
    }
    return Number.NaN
  }
}
