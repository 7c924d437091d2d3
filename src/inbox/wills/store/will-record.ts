import { BinaryWriter } from '../../../base/bytes/binary.ts'
import { STORED_MESSAGE } from '../../../domain/message.ts'
import type { Will } from '../../contract.ts'
import { open, RECORD_VERSION, recordKind } from '../../store/records.ts'
import { KIND_WILL } from '../../store/schema.ts'
import { createRecordReader, type RecordReader } from '../../store/wire.ts'

/** A stored will. `dueMs` is the time at which it is published, or 0 while its connection is open. */
export interface StoredWill extends Will {
  dueMs: number
}

/** The version of a will's record that begins with the name of its listener (since late 0.2.0). */
const WILL_LISTENER_VERSION = 2
/** The version of a will's record that begins with its user and its listener, which may be empty (since 0.3.0). */
const WILL_SENDER_VERSION = 3

export function encodeWill(will: StoredWill): Buffer {
  const writer = new BinaryWriter()
  if (will.sender !== undefined) {
    writer.u8(WILL_SENDER_VERSION)
    writer.text(will.sender)
    writer.text(will.listener ?? '')
  } else if (will.listener !== undefined) {
    writer.u8(WILL_LISTENER_VERSION)
    writer.text(will.listener)
  } else writer.u8(RECORD_VERSION)
  writer.varint(will.delaySeconds)
  writer.varint(will.dueMs)
  writer.nested(STORED_MESSAGE, will.message)
  return writer.finish()
}

export function decodeWill(bytes: Uint8Array): StoredWill {
  if (bytes[0] !== WILL_LISTENER_VERSION && bytes[0] !== WILL_SENDER_VERSION) return readWill(open(bytes))
  const reader = createRecordReader(bytes, 1)
  if (bytes[0] === WILL_LISTENER_VERSION) return { listener: reader.text(), ...readWill(reader) }
  const [sender, listener] = [reader.text(), reader.text()]
  return { sender, ...(listener !== '' && { listener }), ...readWill(reader) }
}

function readWill(reader: RecordReader): StoredWill {
  return { delaySeconds: reader.varint(), dueMs: reader.varint(), message: reader.nested(STORED_MESSAGE) }
}

export const WILL_RECORD = recordKind(KIND_WILL, encodeWill, decodeWill)
