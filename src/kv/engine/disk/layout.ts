/**
 * The binary format in which an engine sends writes to its storage worker.
 *
 * A group is a sequence of batches. Numbers are little endian.
 *
 *   batch:  length u32, including the header | number of deleteRanges u32 | writes
 *   write:  type u8 | index of the family in FAMILIES u8 | key length u32 | value length u32 | key | value
 *
 * The family index INTERNAL_FAMILY_INDEX selects the engine's internal keys. For a deleteRange, the value is the end key.
 */

export const BATCH_HEADER_BYTES = 8
export const WRITE_HEADER_BYTES = 10
export const PUT = 0
export const DELETE = 1
export const DELETE_RANGE = 2

/** The column family index that marks a write to one of the storage engine's internal keys. */
export const INTERNAL_FAMILY_INDEX = 255
/** The version of the engine's on-disk format (u32 BE). A newer one is refused. Version 2 added deduplicated values. */
export const FORMAT = 2
export const FORMAT_KEY = Buffer.from('format')
/**
 * The internal database key that stores the sequence number of the last write batch (u64 BE). Every write updates it.
 */
export const LAST_BATCH_KEY = Buffer.from('number')

export interface Write {
  type: number
  family: number
  key: Uint8Array
  value: Uint8Array
}

/** Encodes a whole number of at most 2^53 as a big-endian u64. */
export function encodeNumber(number: number): Buffer {
  const bytes = Buffer.allocUnsafe(8)
  bytes.writeBigUInt64BE(BigInt(number))
  return bytes
}

/** Decodes a big-endian u64. Returns 0 if `bytes` is undefined. */
export function decodeNumber(bytes: Uint8Array | undefined): number {
  if (bytes === undefined) return 0
  return Number(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).readBigUInt64BE())
}

export function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
}

export function* writesOf(bytes: Uint8Array, from: number, to: number): Generator<Write> {
  const view = viewOf(bytes)
  for (let at = from; at < to;) {
    const write = readWrite(bytes, view, at)
    at += WRITE_HEADER_BYTES + write.key.length + write.value.length
    yield write
  }
}

/**
 * Decodes the serialized put, delete or deleteRange at offset `at`. `view` must cover the same bytes as the array. The
 * returned key and value are views, not copies.
 */
export function readWrite({ buffer, byteOffset }: Uint8Array, view: DataView, at: number): Write {
  const keyAt = at + WRITE_HEADER_BYTES
  const keyBytes = view.getUint32(at + 2, true)
  const valueBytes = view.getUint32(at + 6, true)
  return {
    type: view.getUint8(at),
    family: view.getUint8(at + 1),
    key: new Uint8Array(buffer, byteOffset + keyAt, keyBytes),
    value: new Uint8Array(buffer, byteOffset + keyAt + keyBytes, valueBytes),
  }
}
