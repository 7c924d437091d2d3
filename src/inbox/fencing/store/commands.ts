import { TEXT, VARINT } from '../../../base/bytes/fields.ts'
import { defineCommand } from '../../store/definition.ts'
import { sweep, sweepInbox, swept } from './fence-cleanup.ts'
import { enter, exit, fence, routed } from './fencing.ts'

const NODE = { node: TEXT, incarnation: VARINT }

export const FENCING_COMMANDS = {
  enter: defineCommand(20, enter, NODE),
  fence: defineCommand(21, fence, NODE),
  exit: defineCommand(22, exit, NODE),
  routed: defineCommand(23, routed, NODE),
  sweep: defineCommand(24, sweep, {}),
  /** This command and the next exist since 0.3.0. */
  'sweep-inbox': defineCommand(34, sweepInbox, {}),
  swept: defineCommand(35, swept, NODE),
}
