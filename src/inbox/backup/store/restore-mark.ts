import { BinaryWriter } from '../../../base/bytes/binary.ts'
import { BOOLEAN, struct, TEXT, trailing, VARINT } from '../../../base/bytes/fields.ts'
import { open, RECORD_VERSION, recordKind } from '../../store/records.ts'
import { KIND_RESTORE } from '../../store/schema.ts'

/** Records how much of a session or queue has been restored from a backup. It is deleted with the queue. */
export interface RestoreMark {
  /** The id of the backup from which this session or queue is being restored. */
  backup: string
  /** The sequence number, in the backup, of the last queued message that has been restored. */
  sequence: number
  /**
   * A client cannot connect to its session while the session is being restored from a backup. That block ends at this
   * time, even if the restore has not finished.
   */
  heldUntilMs: number
  isComplete: boolean
  /** The sequence number, in a group's queue, of the last restored job. See `restore-place.ts`. */
  placedTo?: number | undefined
}

const MARK = struct<RestoreMark>({
  backup: TEXT,
  sequence: VARINT,
  heldUntilMs: VARINT,
  isComplete: BOOLEAN,
  placedTo: trailing(VARINT, undefined),
})

export function encodeRestoreMark(mark: RestoreMark): Buffer {
  const writer = new BinaryWriter()
  writer.u8(RECORD_VERSION)
  MARK.write(writer, mark)
  return writer.finish()
}

export function decodeRestoreMark(bytes: Uint8Array): RestoreMark {
  return MARK.read(open(bytes))
}

export const RESTORE_RECORD = recordKind(KIND_RESTORE, encodeRestoreMark, decodeRestoreMark)
