/**
 * An inbox that holds only dead letters (feature gate `dead-letter-queues`). It has a queue state, but no session, group or
 * consumer. The first dead letter creates it. It stays when it is empty, so that no sequence number is used twice.
 */

import type { InboxId } from '../../../domain/ids.ts'
import { NO_LIMIT } from '../../../domain/queue-limits.ts'
import { isRepeated, remember } from '../../queue/store/dedup.ts'
import { failureOf } from '../../queue/store/queue-entry-codec.ts'
import { newQueueState, type QueueState, storedBytes, storedMessages } from '../../queue/store/queue-record.ts'
import type { Keyed, Status } from '../../store/command.ts'
import { partsBounds } from '../../store/schema.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'
import { nextIncarnation } from '../../timers/store/timers.ts'
import { editDeadLetters, putDeadLetter } from './dead-letters.ts'
import type { AddDeadLetterCommand, DeadLettersCommand, DeadLettersResponse } from './types.ts'

/** Returns the state of a dead-letter queue for a change, and creates it if necessary. */
export function openDeadLetterQueue(txn: InboxTxn, inbox: InboxState): QueueState {
  const limits = { messagesMax: NO_LIMIT, bytesMax: NO_LIMIT, dropNewest: true, queueQos0: false }
  const queue = inbox.queue.get() ?? newQueueState(nextIncarnation(txn), limits)
  inbox.queue.set(queue)
  return queue
}

export function addDeadLetter(txn: InboxTxn, { key, value, id }: AddDeadLetterCommand): 'done' {
  const inbox = txn.inbox(key)
  const queue = openDeadLetterQueue(txn, inbox)
  const dedup = id === undefined ? null : ({ publisher: id as InboxId, number: 1, keepsRecent: true } as const)
  if (dedup !== null && isRepeated(txn, inbox, queue, dedup)) return 'done'
  if (dedup !== null) remember(txn, inbox, queue, dedup)
  appendDeadLetter(txn, inbox, queue, value)
  return 'done'
}

/** Ignores an entry without a failure record, which a restore sends in place of a dead letter that is still stored. */
export function appendDeadLetter(txn: InboxTxn, inbox: InboxState, queue: QueueState, value: Uint8Array): void {
  if (failureOf(value) === undefined) return
  // The value may be a view into the buffer of a Raft log entry.
  putDeadLetter(txn, { inbox, queue }, ++queue.tail, Buffer.from(value))
  inbox.queue.set(queue)
}

export function deleteFromQueue(txn: InboxTxn, command: DeadLettersCommand): DeadLettersResponse | 'none' {
  const inbox = txn.inbox(command.key)
  const queue = inbox.queue.get()
  if (queue?.incarnation !== command.incarnation || command.action !== 'delete') return 'none'
  inbox.queue.set(queue)
  return editDeadLetters(txn, { inbox, queue }, command)
}

export function removeDeadLetterQueue(txn: InboxTxn, { key }: Keyed): Status {
  const inbox = txn.inbox(key)
  const queue = inbox.queue.get()
  if (queue === null) return 'none'
  const { start, end } = partsBounds(key, queue.incarnation)
  txn.deleteRange(start, end)
  txn.count.messages -= storedMessages(queue)
  txn.count.bytes -= storedBytes(queue)
  inbox.deleteQueue()
  return 'done'
}
