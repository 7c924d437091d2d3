import { NULLABLE, VARINT } from '../../../base/bytes/fields.ts'
import { defineCommand } from '../../store/definition.ts'
import { discard } from './discard.ts'

export const BACKLOG_COMMANDS = {
  discard: defineCommand(37, discard, { incarnation: VARINT, sequence: NULLABLE }),
}
