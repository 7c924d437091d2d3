import { asBuffer, BinaryReader, binaryFormat } from '../../base/binary.ts'
import { BrokerError } from '../../base/errors.ts'

/**
 * The binary format of the persistent session store's records. Its reader accepts every varint of up to 8 bytes, even
 * values of 2^53 or more.
 */
const FORMAT = binaryFormat('a stored record of a persistent session', 'STORAGE_FAILED', 8, Number.POSITIVE_INFINITY)

export type RecordReader = BinaryReader<Buffer>

/**
 * Creates a reader for a stored record or Raft log entry of the persistent session store. Corrupt input throws
 * STORAGE_FAILED.
 */
export function createRecordReader(bytes: Uint8Array, at = 0): RecordReader {
  return new BinaryReader(asBuffer(bytes), FORMAT, at)
}

export function damaged(reason: string): BrokerError {
  return new BrokerError('STORAGE_FAILED', `Cannot read a stored record of a persistent session: ${reason}`)
}
