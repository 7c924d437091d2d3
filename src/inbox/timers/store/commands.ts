import { VARINT } from '../../../base/bytes/fields.ts'
import { handoverDue } from '../../groups/store/group.ts'
import { presenceDue } from '../../presence/store/presence.ts'
import { expiryDue } from '../../sessions/store/session.ts'
import type { Status } from '../../store/command.ts'
import { defineCommand } from '../../store/definition.ts'
import { TIMERS } from '../../store/schema.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { storedOneOf } from '../../store/wire.ts'
import { fireAgain, willDue } from '../../wills/store/will.ts'
import { type DueCommand, disarm, indexSlice, isHere, pruneTimers } from './timers.ts'

export const TIMER_COMMANDS = {
  due: defineCommand(18, due, { kind: storedOneOf('the kind of a timer', TIMERS), dueMs: VARINT, number: VARINT }),
  index: defineCommand(19, indexSlice, {}),
  /** Deletes some stale timers of the range that contains `key` (since 0.6.0). */
  'prune-timers': defineCommand(52, pruneTimers, {}),
}

const HANDLERS = { expiry: expiryDue, will: willDue, firing: fireAgain, presence: presenceDue, handover: handoverDue }

function due(txn: InboxTxn, command: DueCommand): Status {
  disarm(txn, { start: command.key, ...command })
  return isHere(txn, command.key) ? HANDLERS[command.kind](txn, txn.inbox(command.key), command) : 'none'
}
