import type { BinaryWriter } from '../../../base/bytes/binary.ts'
import { BOOLEAN, listOf, struct, VARINT } from '../../../base/bytes/fields.ts'
import { NO_BYTES } from '../../../domain/message.ts'
import { findMember, openGroup } from '../../groups/store/group.ts'
import { assignAll } from '../../groups/store/group-assign.ts'
import { onlineMembers } from '../../groups/store/group-entries.ts'
import { MEMBER } from '../../groups/store/types.ts'
import { FAILURE_REASON } from '../../queue/store/failure-record.ts'
import type { Status } from '../../store/command.ts'
import { defineCommand } from '../../store/definition.ts'
import { readExtension, writeExtension } from '../../store/extensions.ts'
import { isDeadLetterStart } from '../../store/schema.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { type RecordReader, storedOneOf } from '../../store/wire.ts'
import { awaitsSuccess, releaseAfterSuccess } from './aside-jobs.ts'
import { changePause } from './dead-letter-pause.ts'
import { addDeadLetter, deleteFromQueue, removeDeadLetterQueue } from './dead-letter-queue.ts'
import { editDeadLetters } from './dead-letters.ts'
import { recordFailures } from './group-attempts.ts'
import type {
  AddDeadLetterCommand,
  DeadLetterPauseCommand,
  DeadLettersCommand,
  DeadLettersResponse,
  FailedDelivery,
  FailResponse,
  MemberFailCommand,
} from './types.ts'

const ACTION = storedOneOf('an action on dead letters', ['delete', 'return', 'append'])
const DELIVERY = struct<FailedDelivery>({
  sequence: VARINT,
  earlier: VARINT,
  ageMs: VARINT,
  wasIsolated: BOOLEAN,
  hasStalled: BOOLEAN,
  isSingledOut: BOOLEAN,
})

export const DEAD_LETTER_COMMANDS = {
  'member-fail': defineCommand(46, failEntries, { ...MEMBER, reason: FAILURE_REASON, deliveries: listOf(DELIVERY) }),
  'dead-letters': defineCommand(42, edit, { action: ACTION, incarnation: VARINT, from: VARINT, to: VARINT }),
  'begin-pause': defineCommand(49, changePause, {}),
  'end-pause': defineCommand(50, recordSuccess, {}),
  /** These two need the feature gate `dead-letter-queues`. */
  'add-dead-letter': defineCommand(
    69,
    addDeadLetter,
    { write: writeAdd, read: readAdd },
    { grows: true, bytesOf: ({ value }) => value.length },
  ),
  'remove-dead-letters': defineCommand(70, removeDeadLetterQueue, {}),
}

function writeAdd(writer: BinaryWriter, command: AddDeadLetterCommand): void {
  writeExtension(writer, 'AddDeadLetter', command)
}

function readAdd(reader: RecordReader, key: Uint8Array): AddDeadLetterCommand {
  return { type: 'add-dead-letter', key, value: NO_BYTES, ...readExtension(reader, 'AddDeadLetter') }
}

function failEntries(txn: InboxTxn, command: MemberFailCommand): FailResponse {
  const found = findMember(txn, command)
  if (found === null) return 'conflict'
  const response = recordFailures(txn, found.opened, found.member, command)
  assignAll(txn, found.opened)
  return response
}

function recordSuccess(txn: InboxTxn, command: DeadLetterPauseCommand): Status {
  const status = changePause(txn, command)
  const group = txn.inbox(command.key).group.get()
  if (group === null || !awaitsSuccess(group)) return status
  const opened = openGroup(txn, command.key)!
  releaseAfterSuccess(txn, opened, onlineMembers(opened.group))
  assignAll(txn, opened)
  return 'done'
}

function edit(txn: InboxTxn, command: DeadLettersCommand): DeadLettersResponse | 'none' {
  if (isDeadLetterStart(command.key)) return deleteFromQueue(txn, command)
  const opened = openGroup(txn, command.key)
  if (opened?.queue.incarnation !== command.incarnation) return 'none'
  const response = editDeadLetters(txn, opened, command)
  assignAll(txn, opened)
  return response
}
