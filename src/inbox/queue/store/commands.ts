import { FENCED } from '../../store/command.ts'
import { defineCommand } from '../../store/definition.ts'
import { NULLABLE, VARINT } from '../../store/fields.ts'
import { INSERT_LAYOUT, TRIM_LAYOUT } from '../../store/released-encodings.ts'
import { discard } from './discard.ts'
import { expireEntries, insert, received, reviewLimits, setLimits, trim } from './queue.ts'
import { LIMITS } from './queue-record.ts'
import { confirmRefusal } from './refusal.ts'

export const QUEUE_COMMANDS = {
  insert: defineCommand(0, insert, INSERT_LAYOUT, { grows: true, messageOf: ({ message }) => message }),
  trim: defineCommand(1, trim, TRIM_LAYOUT),
  /** Stores a client's PUBREC. */
  received: defineCommand(2, received, { ...FENCED, sequence: VARINT }),
  /** Changes the limits of a session's or a group's queue (feature gate `queue-limits`). */
  'set-limits': defineCommand(36, setLimits, { ...FENCED, limits: LIMITS }),
  discard: defineCommand(37, discard, { incarnation: VARINT, sequence: NULLABLE }),
  /** Confirms that a node has seen one refusal, and has stopped its publisher (feature gate `queue-limits`). */
  'confirm-refusal': defineCommand(38, confirmRefusal, { incarnation: VARINT }),
  'review-limits': defineCommand(47, reviewLimits, {
    incarnation: VARINT,
    attachment: VARINT,
    tail: VARINT,
    limitsAtMs: VARINT,
    limits: LIMITS,
  }),
  /** Deletes some of a queue's expired entries (feature gate `queue-upkeep`). */
  'drop-expired': defineCommand(48, expireEntries, {}),
}
