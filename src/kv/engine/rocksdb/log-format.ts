/**
 * Verifies files in RocksDB's log format: the write-ahead log and the MANIFEST. No fragment crosses a block.
 *
 *     fragment  masked checksum of the type and payload u32 LE | payload length u16 LE | type u8 | payload
 */
import { open } from 'node:fs/promises'
import { crc32c } from '../../../base/crc32c.ts'
import { BLOCK_BYTES, FRAGMENT, HEADER_BYTES } from './manifest.ts'

/** RocksDB stores a checksum rotated and with this number added. Source: util/crc32c.h. */
const CRC_MASK_DELTA = 0xa282ead8
const READ_BYTES = 8 * BLOCK_BYTES

export function maskedChecksum(bytes: Uint8Array): number {
  const crc = crc32c(bytes)
  return (((crc >>> 15) | (crc << 17)) + CRC_MASK_DELTA) >>> 0
}

/** Yields a file in pieces of whole blocks, up to the size that it had at first. */
export async function* piecesOf(path: string): AsyncGenerator<Buffer> {
  const file = await open(path, 'r')
  try {
    const { size } = await file.stat()
    for (let at = 0; at < size; at += READ_BYTES) {
      const bytes = Buffer.allocUnsafe(Math.min(READ_BYTES, size - at))
      yield bytes.subarray(0, (await file.read(bytes, 0, bytes.length, at)).bytesRead)
    }
  } finally {
    await file.close()
  }
}

export interface LogListener {
  /** `end` is the position in the file after the record. */
  record(fragments: Buffer[], end: number): void
  /** Bytes that are no complete record were skipped. */
  gap(): void
}

/** Reads all records of a file, and yields the number of bytes after each piece. */
export async function* scanLog(path: string, listener: LogListener): AsyncGenerator<number> {
  let offset = 0
  let fragments: Buffer[] = []
  const skip = () => {
    fragments = []
    listener.gap()
  }
  for await (const piece of piecesOf(path)) {
    for (let blockAt = 0; blockAt < piece.length; blockAt += BLOCK_BYTES) {
      const block = piece.subarray(blockAt, blockAt + BLOCK_BYTES)
      for (let at = 0; at < block.length && at <= BLOCK_BYTES - HEADER_BYTES; ) {
        const type = block[at + HEADER_BYTES - 1] ?? 0
        const end = type >= FRAGMENT.full && type <= FRAGMENT.last ? at + HEADER_BYTES + block.readUInt16LE(at + 4) : 0
        const fits = end > 0 && end <= block.length
        if (!fits || block.readUInt32LE(at) !== maskedChecksum(block.subarray(at + HEADER_BYTES - 1, end))) {
          skip()
          at = fits ? end : at + 1
          continue
        }
        const begins = type === FRAGMENT.full || type === FRAGMENT.first
        if (begins !== (fragments.length === 0)) skip()
        if (begins || fragments.length > 0) fragments.push(block.subarray(at + HEADER_BYTES, end))
        at = end
        if (fragments.length > 0 && (type === FRAGMENT.full || type === FRAGMENT.last))
          listener.record(fragments.splice(0), offset + blockAt + end)
      }
    }
    offset += piece.length
    yield piece.length
  }
  if (fragments.length > 0) skip()
}
