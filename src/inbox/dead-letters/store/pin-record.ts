import { listOf, struct, TEXT, VARINT, type ValueOf } from '../../../base/bytes/fields.ts'

/** Reserves a suspect for one member: see `suspect-pins.ts`. */
export type Pin = ValueOf<typeof PIN>
const PIN = struct({
  sequence: VARINT,
  keyHash: VARINT,
  /** The member must have connected at this time or later. */
  openedFromMs: VARINT,
  /** Until when the suspect waits for such a member, or 0. */
  dueMs: VARINT,
  /** Empty while it waits. */
  connection: TEXT,
})

export const PINS = listOf(PIN)
