import { BinaryWriter } from '../../../base/bytes/binary.ts'
import { OFFLINE_REASONS, type OfflineReason } from '../../../model/presence.ts'
import { open } from '../../store/records.ts'
import { damaged, type RecordReader } from '../../store/wire.ts'

const VERSION = 1

/** A client's latest presence state. It outlives the session, until the state is published (feature gate `presence`). */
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
  writer.u8(VERSION)
  writer.u8((record.isPublished ? 1 : 0) | (record.reason === null ? 0 : 2))
  writer.varint(record.version)
  writer.varint(record.timeMs)
  writer.text(record.user)
  if (record.reason !== null) writeReason(writer, record.reason)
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
    reason: (flags & 2) === 0 ? null : readReason(reader),
    retentionSeconds: reader.varint(),
    isPublished: (flags & 1) !== 0,
    dueMs: reader.varint(),
  }
}

export function writeReason(writer: BinaryWriter, reason: OfflineReason): void {
  writer.u8(OFFLINE_REASONS.indexOf(reason))
}

export function readReason(reader: RecordReader): OfflineReason {
  const reason = OFFLINE_REASONS[reader.u8()]
  if (reason === undefined) throw damaged('a presence state has an unknown reason code')
  return reason
}
