import { murmurStep } from '../../base/bytes/hash.ts'
import type { Write } from '../engine/engine.ts'

const KINDS = { put: 1, delete: 2, deleteRange: 3 }
/**
 * Minimum input size in bytes at which the hash first copies its input to a buffer that it can read a word at a time.
 * That is faster for large inputs: 0.22 instead of 0.36 us for 300 bytes.
 */
const COPIED_BYTES_MIN = 64
const copy = new Uint8Array(4_096)
const copyView = new DataView(copy.buffer)

/**
 * Adds a batch of storage writes to a range's running 32-bit checksum. Replicas that applied the same log entries have
 * the same checksum, so a mismatch reveals a diverged replica. The hash is not cryptographic.
 *
 * Hashing costs 1.5 us per KB. Each value is therefore hashed on its own, and the result is reused if the following
 * keys have the same value.
 *
 * Source: Austin Appleby's MurmurHash3 (x86, 32 bit), public domain, without its final mix between writes.
 */
export function hashWrites(hash: number, writes: readonly Write[]): number {
  let h = hash
  let value: Uint8Array | null = null
  let valueHash = 0
  for (const write of writes) {
    h = murmurStep(h, KINDS[write.type])
    if (write.type === 'deleteRange') h = hashBytes(hashBytes(h, write.start), write.end)
    else {
      h = hashBytes(h, write.key)
      if (write.type === 'delete') continue
      if (write.value !== value) {
        value = write.value
        valueHash = hashBytes(0, value)
      }
      h = murmurStep(h, valueHash)
    }
  }
  return h >>> 0
}

/**
 * Each range keeps a checksum of the writes that it has applied. When two ranges are merged, this combines their
 * checksums into one.
 */
export function joinHashes(left: number, right: number): number {
  return murmurStep(left, right) >>> 0
}

export function hashBytes(hash: number, bytes: Uint8Array): number {
  let h = murmurStep(hash, bytes.length)
  const words = bytes.length & ~3
  if (words >= COPIED_BYTES_MIN) {
    const view = viewOf(bytes)
    for (let i = 0; i < words; i += 4) h = murmurStep(h, view.getInt32(i, true))
  } else {
    for (let i = 0; i < words; i += 4) {
      h = murmurStep(h, bytes[i]! | (bytes[i + 1]! << 8) | (bytes[i + 2]! << 16) | (bytes[i + 3]! << 24))
    }
  }
  for (let i = words; i < bytes.length; i++) h = murmurStep(h, bytes[i]!)
  return h
}

/**
 * Returns a DataView of `bytes` for hashing. Small inputs are copied to a reused buffer, so the view is valid only
 * until the next call.
 */
function viewOf(bytes: Uint8Array): DataView {
  if (bytes.length > copy.length) return new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  copy.set(bytes)
  return copyView
}
