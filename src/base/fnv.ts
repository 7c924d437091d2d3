/** Returns the signed 32-bit FNV-1a hash of `bytes[start, end)`. Source: draft-eastlake-fnv. */
export function hashBytes(bytes: Uint8Array, start: number, end: number): number {
  let hash = 0x811c9dc5
  for (let i = start; i < end; i++) hash = Math.imul(hash ^ bytes[i]!, 0x01000193)
  return hash
}
