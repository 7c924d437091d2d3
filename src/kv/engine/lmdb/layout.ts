import { viewOf } from '../disk/layout.ts'
import { checksum } from './checksum.ts'

/**
 * The layout of keys and values in LMDB, which has one database per column family.
 *
 * LMDB accepts keys of 1 to 1,978 bytes, but ours range from 0 to a few hundred thousand (a topic can have 64 KiB).
 * Keys therefore form a tree of nodes, each a sorted map. A key shorter than CHUNK_BYTES is stored directly:
 *
 *     root:   0x01 | key                  -> crc u32 | value
 *     others: 0x02 | node u48 BE | key    -> crc u32 | value
 *
 * A longer key is split. Its first CHUNK_BYTES link to a child node, which stores the rest in the same way:
 *
 *     ... | CHUNK_BYTES bytes             -> crc u32 | node u48 BE
 *
 * This preserves the key order, because all keys with the same first chunk are adjacent. Node numbers are never reused,
 * and an empty node is removed together with its link. Almost all keys fit in the root.
 *
 * LMDB has no checksums, so each value starts with a CRC of the LMDB key and the value.
 */
export const CHUNK_BYTES = 1_900
export const ROOT = 0

/**
 * The name of the LMDB database for the storage engine's internal keys, which are stored without a prefix or checksum.
 */
export const INTERNAL_FAMILY = 'own'
/**
 * Keys that are too long for LMDB are stored as a tree with numbered nodes. This internal key holds the next unused
 * node number (u64 BE).
 */
export const NODE_KEY = Buffer.from('node')
/** This internal key holds the LMDB transaction at which the last complete pass began (u64 BE). */
export const SCRUBBED_KEY = Buffer.from('scrubbed')

export const CRC_BYTES = 4
const NODE_BYTES = 6

export type Allocate = (bytes: number) => Buffer

/**
 * Long keys are split into chunks, which are stored in the numbered nodes of a tree. Returns the LMDB key for one chunk
 * in the tree node `node`.
 * @param key the chunk, at most CHUNK_BYTES long
 */
export function lmdbKeyOf(node: number, key: Uint8Array, allocate: Allocate = Buffer.allocUnsafe): Buffer {
  const start = prefixBytes(node)
  const lmdbKey = allocate(start + key.length)
  lmdbKey[0] = node === ROOT ? 1 : 2
  if (node !== ROOT) lmdbKey.writeUIntBE(node, 1, NODE_BYTES)
  lmdbKey.set(key, start)
  return lmdbKey
}

/**
 * Long keys are stored in chunks, as a tree. All LMDB keys of one tree node start with the same prefix. Returns that
 * prefix's length in bytes.
 */
export function prefixBytes(node: number): number {
  return node === ROOT ? 1 : 1 + NODE_BYTES
}

/**
 * Keys too long for LMDB are stored in chunks, in a tree. Returns the exclusive upper bound of the LMDB keys of one
 * tree node.
 */
export function endOf(node: number): Buffer {
  return node === ROOT ? Buffer.from([2]) : lmdbKeyOf(node + 1, NOTHING)
}

export function addChecksum(lmdbKey: Uint8Array, value: Uint8Array, allocate: Allocate = Buffer.allocUnsafe): Buffer {
  const bytes = allocate(CRC_BYTES + value.length)
  bytes.set(value, CRC_BYTES)
  bytes.writeInt32LE(checksum(value, 0, value.length, checksum(lmdbKey, 0, lmdbKey.length)))
  return bytes
}

/**
 * Verifies the checksum of a value read from LMDB, and returns a view of the value without it. Throws on a mismatch.
 */
export function stripChecksum(lmdbKey: Uint8Array, bytes: Uint8Array): Uint8Array {
  const isIntact = bytes.length >= CRC_BYTES && mismatchOf(lmdbKey, bytes) === 0
  if (!isIntact) throw new Error(`the record at ${Buffer.from(lmdbKey).toString('hex')} is damaged: checksum mismatch`)
  return bytes.subarray(CRC_BYTES)
}

/** Returns the checksum at the start of a stored value XOR the computed one. */
export function mismatchOf(lmdbKey: Uint8Array, bytes: Uint8Array): number {
  return (
    viewOf(bytes).getInt32(0, true) ^ checksum(bytes, CRC_BYTES, bytes.length, checksum(lmdbKey, 0, lmdbKey.length))
  )
}

export function encodeNode(node: number): Buffer {
  const bytes = Buffer.alloc(NODE_BYTES)
  bytes.writeUIntBE(node, 0, NODE_BYTES)
  return bytes
}

export function decodeNode(bytes: Uint8Array): number {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).readUIntBE(0, NODE_BYTES)
}

const NOTHING = new Uint8Array(0)
