import { asBuffer, BinaryReader, binaryFormat } from '../../base/binary.ts'
import { BrokerError } from '../../base/errors.ts'

/** Inbox records may hold any varint of up to 8 bytes, even one of 2^53 or more. */
const FORMAT = binaryFormat('a record of an inbox', 'STORAGE_FAILED', 8, Number.POSITIVE_INFINITY)

export type RecordReader = BinaryReader<Buffer>

/** Creates a reader for an inbox's stored record or Raft log entry. Corrupt input throws STORAGE_FAILED. */
export function createRecordReader(bytes: Uint8Array, at = 0): RecordReader {
  return new BinaryReader(asBuffer(bytes), FORMAT, at)
}

export function damaged(reason: string): BrokerError {
  return new BrokerError('STORAGE_FAILED', `Cannot read a record of an inbox: ${reason}`)
}
