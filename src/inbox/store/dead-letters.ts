/**
 * The messages that a declared group no longer delivers (feature gate `declared-groups`). A dead letter keeps its
 * sequence number and counts against the queue's limits, so neither storing nor retrying it needs further space.
 */
import type { DeadLettersCommand, Response } from './command.ts'
import { FAILURE_CLIENT_LENGTH_MAX, type Failure, type FailureReason } from './failure-record.ts'
import { type GroupContext, orderingKeyIn, putReturned } from './group-entries.ts'
import type { GroupMember } from './group-record.ts'
import { withFailure } from './queue-entry-codec.ts'
import { trackStored } from './queue-expiry.ts'
import type { QueueState } from './records.ts'
import { isTransientMember, PART_DEAD, partStart, sequenceKey, sequenceOf, transientClientOf } from './schema.ts'
import type { InboxTxn } from './transaction.ts'

/** One command retries or deletes at most this many dead letters, and about this many bytes. */
const STEP_ENTRIES_MAX = 1_024
const STEP_BYTES_MAX = 4 * 1024 * 1024
/** Dead letters per read. It is small, because their sizes are unknown. */
const SCAN_ENTRIES = 16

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
  putDeadLetter(txn, opened, sequence, withFailure(value, failure))
  txn.removeEntry(inbox, queue, sequence, value.length)
  inbox.discarded++
  txn.effects.push({ type: 'dead-letter', key: inbox.key, sequence, failure })
}

export function putDeadLetter(txn: InboxTxn, opened: GroupContext, sequence: number, value: Uint8Array): void {
  txn.put(deadLetterKey(opened, sequence), value)
  countDeadLetters(txn, opened.queue, 1, value.length)
}

/** Deletes a dead letter, if it exists. */
export function deleteDeadLetter(txn: InboxTxn, opened: GroupContext, sequence: number): void {
  if (!opened.queue.deadLetters) return
  const key = deadLetterKey(opened, sequence)
  const value = txn.get(key)
  if (value === undefined) return
  txn.delete(key)
  countDeadLetters(txn, opened.queue, -1, -value.length)
}

/** Takes one step of an operator's request. The caller assigns the retried entries. */
export function editDeadLetters(txn: InboxTxn, opened: GroupContext, command: DeadLettersCommand): Response {
  const end = deadLetterKey(opened, command.to + 1)
  let next = command.from
  let messages = 0
  for (let bytes = 0; messages < STEP_ENTRIES_MAX && bytes < STEP_BYTES_MAX; ) {
    const rows = next > command.to ? [] : txn.scan({ start: deadLetterKey(opened, next), end }, SCAN_ENTRIES)
    if (rows.length === 0) return { type: 'dead-letters', messages, next: null }
    for (const { key, value } of rows) {
      const sequence = sequenceOf(key)
      txn.delete(key)
      countDeadLetters(txn, opened.queue, -1, -value.length)
      if (command.action === 'return') requeue(txn, opened, sequence, value)
      if (command.action === 'append') requeue(txn, opened, ++opened.queue.tail, value)
      next = sequence + 1
      messages++
      bytes += value.length
    }
  }
  return { type: 'dead-letters', messages, next }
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

function deadLetterKey({ inbox, queue }: GroupContext, sequence: number): Buffer {
  return sequenceKey(partStart(inbox.key, queue.incarnation, PART_DEAD), sequence)
}
