import { BinaryReader, BinaryWriter, binaryFormat } from '../../base/bytes/binary.ts'

const WRITER_OPTIONS = { assertVarints: true }

/**
 * Creates a writer for a frame that one store sends to another. It asserts that each varint is a valid non-negative
 * integer, so that a bug shows at the sender and not at the receiver.
 */
export function createFrameWriter(capacity = 1024): BinaryWriter {
  return new BinaryWriter(capacity, WRITER_OPTIONS)
}

/**
 * Creates a reader for a frame from another store. Malformed input throws INVALID_ARGUMENT.
 * @param name names the data in error messages, for example "a frame of raft messages"
 */
export function createFrameReader(bytes: Uint8Array, name: string): BinaryReader {
  return new BinaryReader(bytes, binaryFormat(name, 'INVALID_ARGUMENT'))
}
