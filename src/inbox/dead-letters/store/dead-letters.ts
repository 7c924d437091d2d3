/**
 * The dead letters of an inbox: the messages that a declared group no longer delivers (since 0.5.0), or
 * those of a dead-letter queue. A group's dead letter keeps its sequence number. Since 0.6.0, the
 * group's limits apply to its jobs and to its dead letters separately. Before that, they apply to both together.
 */

import { type GroupContext, orderingKeyIn, putReturned } from '../../groups/store/group-entries.ts'
import type { GroupMember } from '../../groups/store/group-record.ts'
import { FAILURE_CLIENT_LENGTH_MAX, type Failure, type FailureReason } from '../../queue/store/failure-record.ts'
import { withFailure } from '../../queue/store/queue-entry-codec.ts'
import { trackStored } from '../../queue/store/queue-expiry.ts'
import type { QueueState } from '../../queue/store/queue-record.ts'
import {
  isTransientMember,
  PART_DEAD,
  partStart,
  sequenceKey,
  sequenceOf,
  transientClientOf,
} from '../../store/schema.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'
import type { DeadLettersCommand, DeadLettersResponse } from './types.ts'

/** One command retries or deletes at most this many dead letters, and about this many bytes. */
const STEP_ENTRIES_MAX = 1_024
const STEP_BYTES_MAX = 4 * 1024 * 1024
/** Dead letters per read. It is small, because their sizes are unknown. */
const SCAN_ENTRIES = 16

/** An inbox with dead letters. A dead-letter queue has no group, and so never retries them itself. */
export type DeadLetterContext = GroupContext | { inbox: InboxState; queue: QueueState; group?: undefined }

/** Returns the record of a message whose first attempt has failed just now. */
export function newFailure(txn: InboxTxn, member: GroupMember, reason: FailureReason): Failure {
  const clientId = isTransientMember(member) ? transientClientOf(member.connection) : member.inbox
  const client = clientId.slice(0, FAILURE_CLIENT_LENGTH_MAX)
  const nowMs = Math.floor(txn.nowMs)
  return {
    deliveries: 1,
    attempts: 1,
    stalls: 0,
    isSingledOut: false,
    needsNewConnection: false,
    reason,
    client,
    sentAtMs: nowMs,
    failedAtMs: nowMs,
  }
}

/** The entry must exist, and be neither assigned nor returned. */
export function moveToDeadLetters(txn: InboxTxn, opened: GroupContext, sequence: number, failure: Failure): void {
  const { inbox, queue } = opened
  const value = txn.entry(inbox, queue.incarnation, sequence)!
  const deadLetter = withFailure(value, failure)
  if (queue.hasJobRules && !queue.limits.refuses) dropOldestDeadLetters(txn, opened, deadLetter.length)
  putDeadLetter(txn, opened, sequence, deadLetter)
  txn.removeEntry(inbox, queue, sequence, value.length)
  inbox.discarded++
  txn.effects.push({ type: 'dead-letter', key: inbox.key, sequence, failure })
}

/** Makes space for a dead letter of this size. Above a lowered limit, it frees no more than the new one takes. */
function dropOldestDeadLetters(txn: InboxTxn, opened: DeadLetterContext, bytes: number): void {
  const { inbox, queue, group } = opened
  const limits = group?.division ?? queue.limits
  const messagesMax = Math.max(limits.messagesMax, queue.deadLetters ?? 0)
  const bytesMax = Math.max(limits.bytesMax, queue.deadLetterBytes ?? 0)
  const end = deadLetterKey(opened, queue.tail + 1)
  let count = 0
  while (queue.deadLetters && (queue.deadLetters >= messagesMax || queue.deadLetterBytes! + bytes > bytesMax)) {
    const from = group ? (group.deadLettersFrom ?? 0) : queue.head
    const [oldest] = txn.scan({ start: deadLetterKey(opened, from), end }, 1)
    if (oldest === undefined) break
    const sequence = sequenceOf(oldest.key)
    if (group) group.deadLettersFrom = sequence
    else queue.head = sequence
    deleteDeadLetter(txn, opened, sequence)
    count++
  }
  if (count === 0) return
  txn.effects.push({ type: 'dropped', key: inbox.key, reason: 'full-oldest', count })
  txn.count.drops += count
  queue.dropped += count
}

export function hasDeadLetter(txn: InboxTxn, opened: GroupContext, sequence: number): boolean {
  return Boolean(opened.queue.deadLetters) && txn.get(deadLetterKey(opened, sequence)) !== undefined
}

export function putDeadLetter(txn: InboxTxn, opened: DeadLetterContext, sequence: number, value: Uint8Array): void {
  txn.put(deadLetterKey(opened, sequence), value)
  if (opened.group && sequence < (opened.group.deadLettersFrom ?? 0)) opened.group.deadLettersFrom = sequence
  countDeadLetters(txn, opened.queue, 1, value.length)
}

/** Deletes a dead letter, if it exists. */
export function deleteDeadLetter(txn: InboxTxn, opened: DeadLetterContext, sequence: number): void {
  if (!opened.queue.deadLetters) return
  const key = deadLetterKey(opened, sequence)
  const value = txn.get(key)
  if (value === undefined) return
  txn.delete(key)
  countDeadLetters(txn, opened.queue, -1, -value.length)
}

/** Takes one step of an operator's request. The caller assigns the retried entries. */
export function editDeadLetters(
  txn: InboxTxn,
  opened: DeadLetterContext,
  command: DeadLettersCommand,
): DeadLettersResponse {
  const end = deadLetterKey(opened, command.to + 1)
  let next = command.from
  let messages = 0
  for (let bytes = 0; messages < STEP_ENTRIES_MAX && bytes < STEP_BYTES_MAX;) {
    const rows = next > command.to ? [] : txn.scan({ start: deadLetterKey(opened, next), end }, SCAN_ENTRIES)
    if (rows.length === 0) return { type: 'dead-letters', messages, next: null }
    for (const { key, value } of rows) {
      if (command.action !== 'delete' && !fitsQueue(opened.queue, value))
        return { type: 'dead-letters', messages, next: null, isFull: true }
      const sequence = sequenceOf(key)
      txn.delete(key)
      countDeadLetters(txn, opened.queue, -1, -value.length)
      if (opened.group && command.action === 'return') requeue(txn, opened, sequence, value)
      if (opened.group && command.action === 'append') requeue(txn, opened, ++opened.queue.tail, value)
      next = sequence + 1
      messages++
      bytes += value.length
    }
  }
  return { type: 'dead-letters', messages, next }
}

/** A retry must not overfill the queue, because the next publish would drop the excess. */
function fitsQueue({ hasJobRules, messages, bytes, limits }: QueueState, deadLetter: Uint8Array): boolean {
  if (!hasJobRules || messages === 0) return true
  return messages < limits.messagesMax && bytes + deadLetter.length <= limits.bytesMax
}

function requeue(txn: InboxTxn, opened: GroupContext, sequence: number, deadLetter: Uint8Array): void {
  const { inbox, queue, group } = opened
  const value = withFailure(deadLetter, undefined)
  txn.putEntry(inbox, queue.incarnation, sequence, value)
  txn.addUsage(queue, 1, value.length)
  trackStored(queue, sequence, value)
  queue.head = Math.min(queue.head, sequence)
  inbox.hasRetried = true
  // A restored dead letter can be above the window, also among dropped entries.
  queue.window = Math.max(queue.window, queue.droppedTo)
  if (sequence <= queue.window) putReturned(txn, opened, sequence, orderingKeyIn(group, value))
}

function countDeadLetters(txn: InboxTxn, queue: QueueState, messages: number, bytes: number): void {
  queue.deadLetters = (queue.deadLetters ?? 0) + messages
  queue.deadLetterBytes = (queue.deadLetterBytes ?? 0) + bytes
  txn.count.messages += messages
  txn.count.bytes += bytes
}

function deadLetterKey({ inbox, queue }: DeadLetterContext, sequence: number): Buffer {
  return sequenceKey(partStart(inbox.key, queue.incarnation, PART_DEAD), sequence)
}
