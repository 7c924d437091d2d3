/** Four tables of 256 entries, for the slicing-by-4 algorithm. */
export function crcTables(polynomial: number): Int32Array {
  const tables = new Int32Array(4 * 256)
  for (let index = 0; index < tables.length; index++) {
    let crc = index < 256 ? index : tables[index - 256]!
    for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (polynomial & -(crc & 1))
    tables[index] = crc
  }
  return tables
}

/** Continues the CRC `seed` over `bytes[from, to)`. The result is a signed 32-bit number. */
export function updateCrc(tables: Int32Array, seed: number, bytes: Uint8Array, from: number, to: number): number {
  let crc = ~seed
  let at = from
  for (; at + 4 <= to; at += 4) {
    crc ^= bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)
    const low = tables[768 + (crc & 255)]! ^ tables[512 + ((crc >>> 8) & 255)]!
    crc = low ^ tables[256 + ((crc >>> 16) & 255)]! ^ tables[crc >>> 24]!
  }
  for (; at < to; at++) crc = (crc >>> 8) ^ tables[(crc ^ bytes[at]!) & 255]!
  return ~crc
}

const CASTAGNOLI = crcTables(0x82f63b78)

/** Computes the CRC-32C (Castagnoli) of `bytes`. */
export function crc32c(bytes: Uint8Array): number {
  return updateCrc(CASTAGNOLI, 0, bytes, 0, bytes.length) >>> 0
}
