import { BinaryReader, BinaryWriter, binaryFormat } from '../../base/bytes/binary.ts'
import type { Field } from '../../base/bytes/fields.ts'
import { shortLived } from '../../base/bytes/slab.ts'

const WRITER_OPTIONS = { slab: shortLived }
const FORMAT = binaryFormat('a corrupt range entry or record', 'STORAGE_FAILED')

/**
 * Creates a writer that encodes a Raft log entry or a range's stored record. The result is allocated from a shared
 * buffer ({@link shortLived}), so copy it to keep it for long.
 */
export function createEntryWriter(capacity = 128): BinaryWriter {
  return new BinaryWriter(capacity, WRITER_OPTIONS)
}

/** Creates a reader for a Raft log entry or a range's stored record. Corrupt input throws STORAGE_FAILED. */
export function createEntryReader(bytes: Uint8Array): BinaryReader {
  return new BinaryReader(bytes, FORMAT)
}

/** Returns the encoder and the decoder for a record with this layout. They use the writer and the reader above. */
export function entryCodec<Value>(layout: Field<Value>) {
  return {
    encode(value: Value): Uint8Array {
      const writer = createEntryWriter()
      layout.write(writer, value)
      return writer.view()
    },
    decode: (bytes: Uint8Array): Value => layout.read(createEntryReader(bytes)),
  }
}

/**
 * Builds a key from `prefix` and `number` (below 2^53). The number is a big-endian u64, so that keys sort numerically.
 * The key is allocated from a shared buffer ({@link shortLived}), so copy it to keep it for long.
 */
export function numberedKey(prefix: Uint8Array, number: number): Uint8Array {
  const key = shortLived.allocate(prefix.length + 8)
  key.set(prefix)
  for (let at = key.length - 1, rest = number; rest > 0; at--, rest = Math.floor(rest / 256)) key[at] = rest % 256
  return key
}
