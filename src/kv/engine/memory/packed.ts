/**
 * Binary search among sorted keys that are packed into one byte array, `bytes`. `slots[i * stride]` is the offset of
 * key i, and `slots[i * stride + 1]` is its length.
 *
 * Hot path: each read does three or four searches. Neighbouring keys share long prefixes (tenant, topic). The search
 * therefore skips the prefix that `key` is known to share with the keys at both ends of the remaining interval.
 * Source: Manber and Myers, "Suffix arrays", 1993, 2.1 (binary search with the lesser of two common prefixes).
 *
 * @returns `~index` if `key` is found. Otherwise the index of the first greater key, or `count` if there is none.
 */
export function searchPacked(
  packed: { readonly bytes: Uint8Array; readonly slots: Uint32Array; readonly count: number },
  stride: number,
  key: Uint8Array,
): number {
  const { bytes, slots } = packed
  const keyLength = key.length
  let low = 0
  let high = packed.count
  let sharedLow = 0
  let sharedHigh = 0
  while (low < high) {
    const middle = (low + high) >>> 1
    const offset = slots[middle * stride]!
    const length = slots[middle * stride + 1]!
    const end = Math.min(length, keyLength)
    let at = Math.min(sharedLow, sharedHigh)
    while (at < end && bytes[offset + at] === key[at]) at++
    let order: number
    if (at < end) order = bytes[offset + at]! - key[at]!
    else if (length === keyLength) return ~middle
    else order = length - keyLength
    if (order < 0) {
      low = middle + 1
      sharedLow = at
    } else {
      high = middle
      sharedHigh = at
    }
  }
  return low
}
