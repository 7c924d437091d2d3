import { asBuffer, BinaryReader, binaryFormat } from '../../base/bytes/binary.ts'
import { type Field, oneOf } from '../../base/bytes/fields.ts'
import { BrokerError } from '../../base/errors.ts'

/**
 * The binary format of the stored records of persistent sessions. Varints in these records may have up to 8 bytes, and
 * values of 2^53 or more are not rejected.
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

/** One byte: the value's index in `values`. `what` names the value in the error for an unknown code. */
export function storedOneOf<const Value>(what: string, values: readonly Value[]): Field<Value> {
  return oneOf(values, () => damaged(`${what} has an unknown code`))
}
