import { asBuffer } from '../../../base/bytes/binary.ts'

/**
 * Returns a 64-bit hash of a string as two 32-bit words. It is not collision-resistant, which is acceptable because
 * cluster members are trusted.
 * Source: cyrb53 by bryc, public domain, with the MurmurHash3 finalizer.
 */
export function hashText(text: string): readonly [number, number] {
  let a = 0xdeadbeef
  let b = 0x41c6ce57
  for (let at = 0; at < text.length; at++) {
    const code = text.charCodeAt(at)
    a = Math.imul(a ^ code, 2_654_435_761)
    b = Math.imul(b ^ code, 1_597_334_677)
  }
  const x = Math.imul(a ^ (a >>> 16), 2_246_822_507) ^ Math.imul(b ^ (b >>> 13), 3_266_489_909)
  const y = Math.imul(b ^ (b >>> 16), 2_246_822_507) ^ Math.imul(x ^ (x >>> 13), 3_266_489_909)
  return [x >>> 0, y >>> 0]
}

/** Returns a 64-bit, non-cryptographic hash of a byte array. */
export function hashBytes(bytes: Uint8Array): readonly [number, number] {
  return hashText(asBuffer(bytes).toString('latin1'))
}
