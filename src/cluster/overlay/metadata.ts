import { asBuffer, BinaryReader, BinaryWriter, NON_THROWING } from '../../base/bytes/binary.ts'
import type { Metadata } from '../underlay/index.ts'
import { VALUE_BYTES_MAX } from './core/options.ts'
import { readText } from './core/wire.ts'

/** Encodes metadata as alternating length-prefixed keys and values. */
export function encodeMetadata(metadata: Metadata): Uint8Array {
  const writer = new BinaryWriter()
  for (const [key, value] of metadata) {
    writer.text(key)
    writer.text(value)
  }
  return writer.copy()
}

/** Decodes key-value metadata from alternating length-prefixed keys and values. Returns null if it is malformed. */
export function decodeMetadata(bytes: Uint8Array): Metadata | null {
  const reader = new BinaryReader(asBuffer(bytes), NON_THROWING)
  const metadata = new Map<string, string>()
  while (reader.left > 0) metadata.set(readText(reader, 0, VALUE_BYTES_MAX), readText(reader, 0, VALUE_BYTES_MAX))
  return reader.bad ? null : metadata
}
