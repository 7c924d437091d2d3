import { Type } from '@sinclair/typebox'
import { choice, field, list, object, orNull, TEXT } from '../../api/schema.ts'
import { OFFLINE_REASONS } from '../../domain/presence.ts'

export const STATE = object({
  clientId: TEXT,
  online: field('boolean'),
  version: field('integer', 'Rises with every change of this client’s state.'),
  timeMs: field('integer', 'Time of the change, in milliseconds since 1970.'),
  user: field('string', 'The user of the latest connection. Empty if it was anonymous.'),
  reason: Type.Optional(
    choice(OFFLINE_REASONS, { type: 'string', description: 'Why the client went offline. Absent while it is online.' }),
  ),
})
export const SCAN = object({
  ageMs: orNull('integer', 'Age of the result. Null until the first scan is complete: repeat the request.'),
  scanned: orNull('integer', 'States that the scan in progress has read. Null if none is in progress.'),
  quotaReached: field('boolean', 'The tenant is at its quota of retained messages, so clients may be missing.'),
})

export const STATES = object({
  clients: list(STATE),
  next: orNull('string', 'Pass as `after` to continue. A page may be short or empty and still have a next one.'),
  scan: Type.Optional(SCAN),
  nowMs: Type.Optional(field('integer', 'The time of the cluster. Subtract a `timeMs` to get a duration.')),
})

export const COUNTS = object({
  online: orNull('integer', 'Null until the first scan is complete.'),
  offline: orNull('integer', 'Null until the first scan is complete.'),
  scan: SCAN,
})
