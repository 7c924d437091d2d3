/** The CRC-32 of LMDB's records. This is on the hot path of reads and writes (benchmark: `bench/micro/rocksdb.ts`). */
import { crc32 } from 'node:zlib'
import { crcTables, updateCrc } from '../../../base/bytes/crc32c.ts'

/** From this length on, zlib is faster despite the cost of calling it. */
const NATIVE_FROM_BYTES = 192

const TABLE = crcTables(0xedb88320)
/** The top bytes of the first table's entries are distinct, which makes a step reversible. */
const INDEX_BY_TOP_BYTE = new Uint8Array(256)
for (let index = 0; index < 256; index++) INDEX_BY_TOP_BYTE[TABLE[index]! >>> 24] = index

/** Continues the CRC `seed` over `bytes[from, to)`. The result is a signed 32-bit number. */
export function checksum(bytes: Uint8Array, from: number, to: number, seed = 0): number {
  if (to - from >= NATIVE_FROM_BYTES) return crc32(bytes.subarray(from, to), seed >>> 0) | 0
  return updateCrc(TABLE, seed, bytes, from, to)
}

/**
 * Returns the key that a record had before one of its bytes was damaged, or null if no single byte explains the mismatch.
 * A CRC is linear, so running the difference backwards leaves just the error at the position where it entered.
 * @param difference the stored checksum XOR the computed one
 */
export function originalKey(key: Uint8Array, valueBytes: number, difference: number): Buffer | null {
  const original = Buffer.from(key)
  let isExplained = [0, 8, 16, 24].some((shift) => (difference & ~(255 << shift)) === 0)
  let error = difference
  for (let at = key.length + valueBytes - 1; at >= 0; at--) {
    const index = INDEX_BY_TOP_BYTE[error >>> 24]!
    error = ((error ^ TABLE[index]!) << 8) | index
    if (error >>> 8 !== 0) continue
    isExplained = true
    if (at >= key.length) continue
    original[at]! ^= error
    break
  }
  return isExplained ? original : null
}
