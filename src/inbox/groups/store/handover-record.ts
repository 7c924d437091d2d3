/** The part of an ordered group's record that tracks its moving keys (since 0.5.0). */

import type { BinaryWriter } from '../../../base/bytes/binary.ts'
import { listOf, struct, VARINT, type ValueOf } from '../../../base/bytes/fields.ts'
import type { RecordReader } from '../../store/wire.ts'

export interface Handover {
  /** How long a hold lasts without progress. 0 means no limit. */
  timeoutMs: number
  /** When the group's timer is due, or 0 if it has none. */
  dueMs: number
  /** True if keys may have new owners since the holds and backlogs were last checked. */
  needsReview: boolean
  /** True if a returned entry may have a key that is not held. */
  needsPlacement: boolean
  /** Empty while membership is stable. Replace the array after any change, because its keys are cached. */
  holds: readonly Hold[]
  largeEntries: ValueOf<typeof LARGE_ENTRY>[]
}

/** Unacknowledged entries of one member whose keys now have other owners. The member's credit bounds their number. */
export interface Hold {
  member: string
  /** The member's highest assigned sequence when the hold began. An acknowledgement up to it is progress. */
  cut: number
  progressAtMs: number
  entries: { sequence: number; keyHash: number }[]
}

/** An entry that was too large for its key's owner. For a while, only members that accept its size own its bucket of keys. */
const LARGE_ENTRY = struct({ bucket: VARINT, bytes: VARINT, sequence: VARINT, atMs: VARINT })
const LARGE_ENTRIES = listOf(LARGE_ENTRY)
const NEEDS_REVIEW = 1
const NEEDS_PLACEMENT = 2

export function writeHandover(writer: BinaryWriter, handover: Handover): void {
  writer.u8((handover.needsReview ? NEEDS_REVIEW : 0) | (handover.needsPlacement ? NEEDS_PLACEMENT : 0))
  writer.varint(handover.timeoutMs)
  writer.varint(handover.dueMs)
  writer.varint(handover.holds.length)
  for (const { member, cut, progressAtMs, entries } of handover.holds) {
    writer.text(member)
    writer.varint(cut)
    writer.varint(progressAtMs)
    writer.varint(entries.length)
    for (const { sequence, keyHash } of entries) {
      writer.varint(cut - sequence)
      writer.u32(keyHash)
    }
  }
  LARGE_ENTRIES.write(writer, handover.largeEntries)
}

export function readHandover(reader: RecordReader): Handover {
  const flags = reader.u8()
  return {
    needsReview: (flags & NEEDS_REVIEW) !== 0,
    needsPlacement: (flags & NEEDS_PLACEMENT) !== 0,
    timeoutMs: reader.varint(),
    dueMs: reader.varint(),
    holds: reader.list(readHold),
    largeEntries: LARGE_ENTRIES.read(reader),
  }
}

function readHold(reader: RecordReader): Hold {
  const [member, cut, progressAtMs] = [reader.text(), reader.varint(), reader.varint()]
  const entries = reader.list(() => ({ sequence: cut - reader.varint(), keyHash: reader.u32() }))
  return { member, cut, progressAtMs, entries }
}
