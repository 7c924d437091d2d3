/** The CRC-32 of LMDB's records. This is on the hot path of reads and writes (benchmark: `bench/micro/rocksdb.ts`). */
import { crc32 } from 'node:zlib'
import { POLYNOMIALS } from '../disk/flipped-bit.ts'

/** From this length on, zlib is faster despite the cost of calling it. */
const NATIVE_FROM_BYTES = 192

const TABLE = crcTables()
/** The top bytes of the first table's entries are distinct, which makes a step reversible. */
const INDEX_BY_TOP_BYTE = new Uint8Array(256)
for (let index = 0; index < 256; index++) INDEX_BY_TOP_BYTE[TABLE[index]! >>> 24] = index

/** Continues the CRC `seed` over `bytes[from, to)`. The result is a signed 32-bit number. */
export function checksum(bytes: Uint8Array, from: number, to: number, seed = 0): number {
  if (to - from >= NATIVE_FROM_BYTES) return crc32(bytes.subarray(from, to), seed >>> 0) | 0
  return updateCrc(seed, bytes, from, to)
}

function updateCrc(seed: number, bytes: Uint8Array, from: number, to: number): number {
  let crc = ~seed
  let at = from
  for (; at + 4 <= to; at += 4) {
    crc ^= bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)
    const low = TABLE[768 + (crc & 255)]! ^ TABLE[512 + ((crc >>> 8) & 255)]!
    crc = low ^ TABLE[256 + ((crc >>> 16) & 255)]! ^ TABLE[crc >>> 24]!
  }
  for (; at < to; at++) crc = (crc >>> 8) ^ TABLE[(crc ^ bytes[at]!) & 255]!
  return ~crc
}

/** Four tables of 256 entries, for the slicing-by-4 algorithm. */
function crcTables(): Int32Array {
  const tables = new Int32Array(4 * 256)
  for (let index = 0; index < tables.length; index++) {
    let crc = index < 256 ? index : tables[index - 256]!
    for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (POLYNOMIALS.crc32 & -(crc & 1))
    tables[index] = crc
  }
  return tables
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
