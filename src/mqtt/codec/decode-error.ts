import type { ByteReader } from './byte-reader.ts'
import type { DecodeError } from './packet.ts'
import type { ProtocolVersion } from './packet-type.ts'

export function refusal(reasonCode: number, message: string, connackVersion: ProtocolVersion | 0 = 0): DecodeError {
  return { type: 'error', reasonCode, message, connackVersion }
}

/** Converts the failure that a packet's byte reader has recorded into an MQTT decode error. */
export function refusalOf(reader: ByteReader, connackVersion: ProtocolVersion | 0 = 0): DecodeError {
  return refusal(reader.failure, reader.message, connackVersion)
}

/** The final check of a packet. Returns an error if a read failed or bytes are left over, and null otherwise. */
export function finish(reader: ByteReader): DecodeError | null {
  if (reader.left > 0) reader.malformed('bytes follow the last field')
  return reader.failure === 0 ? null : refusalOf(reader)
}
