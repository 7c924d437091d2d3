import { VARINT } from '../../../base/bytes/fields.ts'
import { FENCED } from '../../store/command.ts'
import { defineCommand } from '../../store/definition.ts'
import { TRIM_LAYOUT } from '../../store/released-encodings.ts'
import { received, trim } from './queue.ts'
import { confirmRefusal } from './refusal.ts'

export const QUEUE_COMMANDS = {
  trim: defineCommand(1, trim, TRIM_LAYOUT),
  /** Stores a client's PUBREC. */
  received: defineCommand(2, received, { ...FENCED, sequence: VARINT }),
  /** Confirms that a node has seen one refusal, and has stopped its publisher (since 0.4.0). */
  'confirm-refusal': defineCommand(38, confirmRefusal, { incarnation: VARINT }),
}
