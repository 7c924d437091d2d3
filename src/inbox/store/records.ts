import { BinaryWriter } from '../../base/bytes/binary.ts'
import type { Field } from '../../base/bytes/fields.ts'
import { NO_BYTES } from '../../domain/message.ts'
import type { Reader } from '../../kv/range/coprocessor.ts'
import { withKind } from './schema.ts'
import { createRecordReader, damaged, type RecordReader } from './wire.ts'

/**
 * Format version of the session store's records. It is the first byte of every value stored under the keys in
 * `schema.ts`.
 */
export const RECORD_VERSION = 1

export function open(bytes: Uint8Array): RecordReader {
  const reader = createRecordReader(bytes.length === 0 ? NO_BYTES : bytes)
  const version = reader.u8()
  if (version !== RECORD_VERSION) throw damaged(`it has version ${version}`)
  return reader
}

/** A record that an inbox has at most one of. `kind` is the last byte of its key. */
export interface RecordKind<Value> {
  kind: number
  encode(value: Value): Uint8Array
  decode(bytes: Uint8Array): Value
}

export function recordKind<Value>(
  kind: number,
  encode: (value: Value) => Uint8Array,
  decode: (bytes: Uint8Array) => Value,
): RecordKind<Value> {
  return { kind, encode, decode }
}

/** Defines a record that consists of the version and one field. */
export function plainRecord<Value>(kind: number, field: Field<Value>): RecordKind<Value> {
  return {
    kind,
    encode(value) {
      const writer = new BinaryWriter(64)
      writer.u8(RECORD_VERSION)
      field.write(writer, value)
      return writer.finish()
    },
    decode(bytes) {
      const reader = open(bytes)
      const value = field.read(reader)
      reader.end()
      return value
    },
  }
}

/** Returns a record of the inbox with the key prefix `start`, or null if it has none. */
export function readRecord<Value>(
  reader: Pick<Reader, 'get'>,
  start: Uint8Array,
  { kind, decode }: RecordKind<Value>,
): Value | null {
  const stored = reader.get(withKind(start, kind))
  return stored === undefined ? null : decode(stored)
}
