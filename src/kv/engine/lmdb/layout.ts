import { crc32 } from 'node:zlib'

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

/** The LMDB database for the engine's internal keys, which are stored as they are. */
export const OWN_FAMILY = 'own'
/** The key of the next free node number (u64 BE). */
export const NODE_KEY = Buffer.from('node')

const CRC_BYTES = 4
const NODE_BYTES = 6

/**
 * Returns the LMDB key for a key within a node.
 * @param key at most CHUNK_BYTES long
 */
export function placeOf(node: number, key: Uint8Array): Buffer {
  const start = prefixBytes(node)
  const place = Buffer.allocUnsafe(start + key.length)
  place[0] = node === ROOT ? 1 : 2
  if (node !== ROOT) place.writeUIntBE(node, 1, NODE_BYTES)
  place.set(key, start)
  return place
}

/** Returns the length of the prefix that a node's LMDB keys start with. */
export function prefixBytes(node: number): number {
  return node === ROOT ? 1 : 1 + NODE_BYTES
}

/** Returns the exclusive upper bound of a node's LMDB keys. */
export function endOf(node: number): Buffer {
  return node === ROOT ? Buffer.from([2]) : placeOf(node + 1, NOTHING)
}

export function seal(place: Uint8Array, value: Uint8Array): Buffer {
  const bytes = Buffer.allocUnsafe(CRC_BYTES + value.length)
  bytes.set(value, CRC_BYTES)
  bytes.writeUInt32LE(crc32(value, crc32(place)))
  return bytes
}

/**
 * Verifies and strips a value's checksum. Throws on a mismatch.
 * @param place the LMDB key
 * @returns a view of the value
 */
export function unseal(place: Uint8Array, bytes: Uint8Array): Uint8Array {
  const value = bytes.subarray(CRC_BYTES)
  const isWhole = bytes.length >= CRC_BYTES && viewOf(bytes).getUint32(0, true) === crc32(value, crc32(place))
  if (!isWhole) throw new Error(`the record at ${Buffer.from(place).toString('hex')} is damaged: checksum mismatch`)
  return value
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

function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
}
