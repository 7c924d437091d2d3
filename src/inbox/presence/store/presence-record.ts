import { BinaryWriter } from '../../../base/bytes/binary.ts'
import { OFFLINE_REASONS, type OfflineReason } from '../../../domain/presence.ts'
import { open, RECORD_VERSION, recordKind } from '../../store/records.ts'
import { KIND_PRESENCE } from '../../store/schema.ts'
import { storedOneOf } from '../../store/wire.ts'

export const OFFLINE_REASON = storedOneOf('the reason of a presence state', OFFLINE_REASONS)

/** A client's latest presence state. It outlives the session, until the state is published (since late 0.2.0). */
export interface PresenceRecord {
  version: number
  timeMs: number
  user: string
  /** Why the client is offline, or null while it is online. */
  reason: OfflineReason | null
  /** How long the retained message of an offline state is kept. */
  retentionSeconds: number
  isPublished: boolean
  /** When an unpublished state is announced, or a published one is deleted. 0 if the record has no timer. */
  dueMs: number
}

export function encodePresenceRecord(record: PresenceRecord): Buffer {
  const writer = new BinaryWriter(64)
  writer.u8(RECORD_VERSION)
  writer.u8((record.isPublished ? 1 : 0) | (record.reason === null ? 0 : 2))
  writer.varint(record.version)
  writer.varint(record.timeMs)
  writer.text(record.user)
  if (record.reason !== null) OFFLINE_REASON.write(writer, record.reason)
  writer.varint(record.retentionSeconds)
  writer.varint(record.dueMs)
  return writer.finish()
}

export function decodePresenceRecord(bytes: Uint8Array): PresenceRecord {
  const reader = open(bytes)
  const flags = reader.u8()
  return {
    version: reader.varint(),
    timeMs: reader.varint(),
    user: reader.text(),
    reason: (flags & 2) === 0 ? null : OFFLINE_REASON.read(reader),
    retentionSeconds: reader.varint(),
    isPublished: (flags & 1) !== 0,
    dueMs: reader.varint(),
  }
}

export const PRESENCE_RECORD = recordKind(KIND_PRESENCE, encodePresenceRecord, decodePresenceRecord)
