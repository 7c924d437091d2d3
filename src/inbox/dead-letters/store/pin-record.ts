import { listOf, struct, TEXT, VARINT } from '../../store/fields.ts'

/** Reserves a suspect for one member: see `suspect-pins.ts`. */
export interface Pin {
  sequence: number
  keyHash: number
  /** The member must have connected at this time or later. */
  openedFromMs: number
  /** Until when the suspect waits for such a member, or 0. */
  dueMs: number
  /** Empty while it waits. */
  connection: string
}

export const PINS = listOf(
  struct<Pin>({ sequence: VARINT, keyHash: VARINT, openedFromMs: VARINT, dueMs: VARINT, connection: TEXT }),
)
