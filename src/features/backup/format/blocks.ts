/**
 * The framing of a backup. Integers are big-endian.
 *
 *     backup    preamble | header block | record block ... | trailer block
 *     preamble  "FLOCKMQB" | format version u32 | CRC-32 of these 12 bytes u32
 *     block     kind u8 | length of the body u32 | CRC-32 of the body u32 | CRC-32 of these 9 bytes u32 | body
 *
 * A block's head has its own checksum, so that a damaged length is not mistaken for a truncated file.
 */
import { crc32 } from 'node:zlib'

export const MAGIC = Buffer.from('FLOCKMQB')
export const FORMAT_VERSION = 1
export const PREAMBLE_BYTES = 16
export const BLOCK_HEAD_BYTES = 13

export const BLOCK_KINDS = { header: 1, records: 2, trailer: 3 } as const

/** A block of a backup file is ended once it reaches this many bytes. */
export const BLOCK_BYTES = 2 ** 20
/**
 * Maximum size of the body of a backup file's block. It is large enough for an almost full block to take one more
 * message of the maximum packet size, 16 MiB.
 */
export const BLOCK_BYTES_MAX = 20 * 2 ** 20
/** Maximum records in a block, which bounds the memory that decoding it takes. */
export const BLOCK_RECORDS_MAX = 65_536

export function encodePreamble(version = FORMAT_VERSION): Buffer {
  const bytes = Buffer.alloc(PREAMBLE_BYTES)
  bytes.set(MAGIC)
  bytes.writeUInt32BE(version, MAGIC.length)
  return seal(bytes, PREAMBLE_BYTES)
}

export function encodeBlock(kind: number, body: Uint8Array): Buffer {
  const bytes = Buffer.allocUnsafe(BLOCK_HEAD_BYTES + body.length)
  bytes[0] = kind
  bytes.writeUInt32BE(body.length, 1)
  bytes.writeUInt32BE(crc32(body), 5)
  bytes.set(body, BLOCK_HEAD_BYTES)
  return seal(bytes, BLOCK_HEAD_BYTES)
}

/**
 * Verifies the header of a backup file or of one of its blocks. True if the last four bytes are the CRC-32 of the
 * preceding bytes.
 */
export function isSealed(head: Buffer): boolean {
  return crc32(head.subarray(0, -4)) === head.readUInt32BE(head.length - 4)
}

function seal(bytes: Buffer, headBytes: number): Buffer {
  bytes.writeUInt32BE(crc32(bytes.subarray(0, headBytes - 4)), headBytes - 4)
  return bytes
}
