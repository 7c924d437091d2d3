import { isUtf8 } from 'node:buffer'
import { asBuffer, type BinaryReader } from '../../../base/bytes/binary.ts'

/** Reads a string of `min` to `max` bytes of valid UTF-8, with a varint length. Any other string sets `reader.bad`. */
export function readText(reader: BinaryReader, min: number, max: number): string {
  const bytes = reader.raw(reader.varintUpTo(max))
  if (bytes.length < min || !isUtf8(bytes)) reader.bad = true
  return asBuffer(bytes).toString('utf8')
}

/** Reads a byte string of at most `max` bytes, with a varint length, and returns a copy of it. */
export function readBlob(reader: BinaryReader, max: number): Uint8Array {
  return new Uint8Array(reader.raw(reader.varintUpTo(max)))
}
