import { VARINT } from '../../../base/bytes/fields.ts'
import { LIMITS } from '../../queue/store/queue-record.ts'
import { FENCED } from '../../store/command.ts'
import { defineCommand } from '../../store/definition.ts'
import { INSERT_LAYOUT } from '../../store/released-encodings.ts'
import { expireEntries } from './expiry-pass.ts'
import { insert } from './insert.ts'
import { reviewLimits, setLimits } from './limits.ts'

export const INSERT_COMMANDS = {
  insert: defineCommand(0, insert, INSERT_LAYOUT, { grows: true, messageOf: ({ message }) => message }),
  /** Changes the limits of a session's or a group's queue (since 0.4.0). */
  'set-limits': defineCommand(36, setLimits, { ...FENCED, limits: LIMITS }),
  'review-limits': defineCommand(47, reviewLimits, {
    incarnation: VARINT,
    attachment: VARINT,
    tail: VARINT,
    limitsAtMs: VARINT,
    limits: LIMITS,
  }),
  /** Deletes some of a queue's expired entries (since 0.5.0). */
  'drop-expired': defineCommand(48, expireEntries, {}),
}
