/** The reflected generator polynomials. */
export const POLYNOMIALS = { crc32: 0xedb88320, crc32c: 0x82f63b78 } as const
/** Each bit is a chance of 2^-32 to mistake other damage for one flipped bit, so longer data is not corrected. */
export const CORRECTED_BYTES_MAX = 32 * 1024

/**
 * Corrects `bytes` in place if one flipped bit explains their CRC. A CRC is linear, so running it backwards from the
 * difference arrives at that bit.
 * @param difference the stored CRC xor the computed one
 */
export function correctBit(bytes: Uint8Array, difference: number, polynomial: number): boolean {
  if (bytes.length > CORRECTED_BYTES_MAX) return false
  let state = difference | 0
  for (let bit = bytes.length * 8 - 1; bit >= 0; bit--) {
    state = state < 0 ? ((state ^ polynomial) << 1) | 1 : state << 1
    if (state !== 1) continue
    bytes[bit >> 3]! ^= 1 << (bit & 7)
    return true
  }
  return false
}
