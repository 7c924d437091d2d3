/**
 * Backpressure by a full queue: a connector's, or one with the drop policy `refuse`. Such a queue decides before it
 * appends a message and its copies, and never drops an entry. It ignores the size of the new message, so that one larger
 * than the byte limit is not refused permanently.
 *
 * After a refusal, the queue keeps refusing even if it has space, or the publisher's later messages that are in flight
 * would overtake the refused one. The publisher's node stops sending when it sees a refusal, and confirms it. A range
 * applies one node's commands in order, so no such message is left once every refusal is confirmed.
 */
import type { InboxLimits } from '../contract.ts'
import type { InsertCommand } from './command.ts'
import { type ConnectorRecord, type QueueState, storedBytes, storedMessages, toQueueLimits } from './records.ts'
import type { InboxState, InboxTxn } from './transaction.ts'

/** How long a queue waits for confirmations after its last refusal. A node that has died sends none. */
const CONFIRMATION_MS = 5_000
/** A connector's queue gets no confirmations, and keeps refusing for this long. */
const CONNECTOR_REFUSING_MS = 250

/** The space above a queue's limits for messages with the allowance `reserve`. It holds the wills of a large fleet. */
const RESERVE_MESSAGES = 100_000
const RESERVE_BYTES = 64 * 1024 * 1024

export function hasBackpressure({ limits }: QueueState, isConnector: boolean): boolean {
  return isConnector ? limits.dropNewest : limits.refuses === true
}

/** True if a queue refuses publishers because it is, or recently was, full. */
export function refusesMessages(queue: QueueState, connector: ConnectorRecord | null, nowMs: number): boolean {
  if (!hasBackpressure(queue, connector !== null)) return false
  return isFull(queue, 0, 0) || nowMs < ((connector ?? queue).refusingUntilMs ?? 0)
}

/** Decides whether a queue takes a message. With `ok` and `overfull`, the caller appends it. */
export function admitMessage(
  txn: InboxTxn,
  inbox: InboxState,
  queue: QueueState,
  { qos, allowance }: InsertCommand,
): 'ok' | 'overfull' | 'full' | 'dropped' {
  if (allowance === 'none') return queue.limits.refuses ? 'full' : 'dropped'
  const connector = inbox.isConnector ? inbox.connector.get() : null
  if (!refusesMessages(queue, connector, txn.nowMs)) return 'ok'
  if (qos === 0 && connector === null) return isFull(queue, 0, 0) ? 'dropped' : 'ok'
  if (allowance === 'any') return 'overfull'
  if (allowance === 'reserve') return isFull(queue, RESERVE_MESSAGES, RESERVE_BYTES) ? 'full' : 'ok'
  if (connector === null) {
    queue.unconfirmedRefusals = txn.nowMs < (queue.refusingUntilMs ?? 0) ? queue.unconfirmedRefusals! + 1 : 1
    queue.refusingUntilMs = Math.ceil(txn.nowMs) + CONFIRMATION_MS
    inbox.queue.set(queue)
  } else inbox.connector.set({ ...connector, refusingUntilMs: Math.ceil(txn.nowMs) + CONNECTOR_REFUSING_MS })
  return 'full'
}

export function confirmRefusal(txn: InboxTxn, key: Uint8Array, incarnation: number): 'done' | 'none' {
  const inbox = txn.inbox(key)
  const queue = inbox.queueOf(incarnation)
  if (!queue?.limits.refuses || !queue.unconfirmedRefusals) return 'none'
  if (--queue.unconfirmedRefusals === 0) queue.refusingUntilMs = 0
  inbox.queue.set(queue)
  return 'done'
}

/**
 * Replaces a queue's limits. Only a refusing queue stores its refusals, so any other must forget them now. Otherwise the
 * result would depend on whether a replica reads the record again before the next command.
 */
export function applyLimits(queue: QueueState, limits: InboxLimits): void {
  queue.limits = toQueueLimits(limits)
  if (!queue.limits.refuses && queue.refusingUntilMs) queue.refusingUntilMs = queue.unconfirmedRefusals = 0
}

function isFull(queue: QueueState, extraMessages: number, extraBytes: number): boolean {
  const { messagesMax, bytesMax } = queue.limits
  return storedMessages(queue) >= messagesMax + extraMessages || storedBytes(queue) >= bytesMax + extraBytes
}
