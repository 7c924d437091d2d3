import { U8, VARINT } from '../../../base/bytes/fields.ts'
import { openGroup } from '../../groups/store/group.ts'
import { assignAll } from '../../groups/store/group-assign.ts'
import type { Keyed, Status } from '../../store/command.ts'
import { defineCommand } from '../../store/definition.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { storedOneOf } from '../../store/wire.ts'
import { applyShare, type DivideCommand, divide, type PlannedResponse } from './group-division.ts'

export const PARTITION_COMMANDS = {
  divide: defineCommand(40, divideGroup, { step: storedOneOf('the step of a division', ['plan', 'cut']), depth: U8 }),
  /** Sets the part of a group's limits that one partition may use (since 0.4.0). */
  'set-share': defineCommand(41, setShare, { share: VARINT }),
}

/** Takes one step of a division, and releases the child if it is due. */
function divideGroup(txn: InboxTxn, command: DivideCommand): Status | PlannedResponse {
  const opened = openGroup(txn, command.key)
  if (opened === null) return 'none'
  const response = divide(opened, command)
  assignAll(txn, opened)
  return response
}

function setShare(txn: InboxTxn, { key, share }: Keyed & { share: number }): Status {
  const opened = openGroup(txn, key)
  if (opened?.group.division === undefined) return 'none'
  applyShare(opened, share)
  return 'done'
}
