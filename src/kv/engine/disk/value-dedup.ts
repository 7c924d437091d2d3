import type { Write } from '../engine.ts'
import { viewOf } from './layout.ts'

/**
 * Value deduplication. If one write batch puts the same value under many keys, the value is stored once, and the keys
 * store references to it.
 *
 * For example, a publish to ten thousand session queues writes ten thousand equal values. Without deduplication, a 1 KB
 * payload causes 5 KB of disk writes per queue (log, SST files and compaction). References cost a tenth of that
 * (benchmark: `offline-fan-out`).
 *
 * The value is stored in the internal column family. A reference is stored in its key's own column family, and starts
 * with the constant MARK:
 *
 *     value:      "shared" id u64 BE | length u32 BE | column family index u8 -> the value
 *     reference:  key -> MARK 8 bytes | id u64 BE | length u32 BE | column family index u8
 *
 * A value and its references are written atomically. Reads return the value and never the reference, so no new
 * reference to it can appear later. Once a value has no references, it can therefore be deleted at any time: see
 * `rocksdb/value-gc.ts`.
 */
export const SHARED_PREFIX: Uint8Array = Buffer.from('shared')
const MARK = Buffer.from([0xf1, 0x0c, 0x6b, 0x5a, 0xe2, 0x94, 0x01, 0xdd])
const NUMBER_BYTES = 13
const REFERENCE_BYTES = MARK.length + NUMBER_BYTES
/**
 * A value is stored once and shared (deduplicated) only if at least this many keys have it and it has at least this
 * many bytes. Below that, the saving is not worth an extra lookup on every read.
 */
export const SHARING_KEYS_MIN = 8
const VALUE_BYTES_MIN = 256

/** Allocates the id of a deduplicated value, which several keys of one column family will refer to. */
export type Share = (familyIndex: number, bytes: number) => number

/**
 * True if a stored value is a reference to data that is stored once for many keys. References are recognized by their
 * length and prefix, so real data that looks like one is always stored behind a reference.
 */
export function isReference(value: Uint8Array): boolean {
  if (value.length !== REFERENCE_BYTES || value[0] !== MARK[0]) return false
  for (let i = 1; i < MARK.length; i++) if (value[i] !== MARK[i]) return false
  return true
}

/** Returns the internal database key of the deduplicated value that a reference points to. */
export function sharedKeyOf(reference: Uint8Array): Uint8Array {
  const key = Buffer.allocUnsafe(SHARED_PREFIX.length + NUMBER_BYTES)
  key.set(SHARED_PREFIX)
  key.set(reference.subarray(MARK.length), SHARED_PREFIX.length)
  return key
}

export function sharedIdOf(key: Uint8Array): number {
  return viewOf(key).getUint32(SHARED_PREFIX.length) * 0x1_0000_0000 + viewOf(key).getUint32(SHARED_PREFIX.length + 4)
}

export function idOfReference(reference: Uint8Array): number {
  return viewOf(reference).getUint32(MARK.length) * 0x1_0000_0000 + viewOf(reference).getUint32(MARK.length + 4)
}

export function sharedBytesOf(key: Uint8Array): number {
  return viewOf(key).getUint32(SHARED_PREFIX.length + 8)
}

export function sharedFamilyIndexOf(key: Uint8Array): number {
  return key[SHARED_PREFIX.length + 12]!
}

export function referenceTo(id: number, bytes: number, familyIndex: number): Uint8Array {
  const reference = Buffer.allocUnsafe(REFERENCE_BYTES)
  reference.set(MARK)
  reference.writeUInt32BE(Math.floor(id / 0x1_0000_0000), 8)
  reference.writeUInt32BE(id % 0x1_0000_0000, 12)
  reference.writeUInt32BE(bytes, 16)
  reference[20] = familyIndex
  return reference
}

/**
 * Finds the values in a write batch that are written under many keys, and so should be stored only once. Returns null
 * if there are none, which is the usual case.
 */
export function findShared(writes: readonly { write: Write }[]): Set<Uint8Array> | null {
  let found: Set<Uint8Array> | null = null
  let counts: Map<Uint8Array, number> | null = null
  for (const { write } of writes) {
    if (write.type !== 'put') continue
    const { value } = write
    if (value.length < VALUE_BYTES_MIN) {
      if (isReference(value)) (found ??= new Set()).add(value)
      continue
    }
    counts ??= new Map()
    const count = (counts.get(value) ?? 0) + 1
    counts.set(value, count)
    if (count === SHARING_KEYS_MIN) (found ??= new Set()).add(value)
  }
  return found
}

/** The exclusive upper bound of the database keys under which deduplicated values are stored. */
export const SHARED_END = Uint8Array.of(...SHARED_PREFIX.subarray(0, -1), SHARED_PREFIX.at(-1)! + 1)
