/**
 * Backpressure by a full queue: a connector's, or one with the drop policy `refuse`. Such a queue decides before it
 * appends a message and its copies, and never drops an entry. It ignores the size of the new message, so that one larger
 * than the byte limit is not refused permanently.
 *
 * Nodes hold or refuse publishes before they route them, by the space that the queue reports (`../full-queues.ts`). An
 * *admitted* message has passed that check and has reached other subscribers, so it is refused only beyond a reserve.
 *
 * After a refusal, the queue keeps refusing even if it has space, or the publisher's later messages that are in flight
 * would overtake the refused one. The publisher's node stops sending when it sees a refusal, and confirms it. A range
 * applies one node's commands in order, so no such message is left once every refusal is confirmed.
 */

import type { InboxLimits, QueueSpace } from '../../contract.ts'
import type { InboxRef } from '../../store/command.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'
import { limitedBytes, limitedMessages, type QueueState, toQueueLimits } from './queue-record.ts'
import type { InsertCommand } from './types.ts'

/** How long a queue waits for confirmations after its last refusal. A node that has died sends none. */
const CONFIRMATION_MS = 5_000
/** A connector's queue gets no confirmations, and keeps refusing for this long. */
const CONNECTOR_REFUSING_MS = 250

/**
 * The space above a queue's limits for admitted messages. Those with the allowance `reserve` get as much on top, which
 * holds the wills of a large fleet.
 */
const RESERVE_MESSAGES = 100_000
const RESERVE_BYTES = 64 * 1024 * 1024
/** A queue reports its space when that is below one of these, which exceed what one publisher has in flight. */
const REPORTED_MESSAGES = 5_000
export const REPORTED_BYTES = 4 * 1024 * 1024

export function hasBackpressure({ limits }: QueueState, isConnector: boolean): boolean {
  return isConnector ? limits.dropNewest : limits.refuses === true
}

/**
 * True if a queue refuses publishers because it is, or recently was, full.
 * @param connector the record in which a connector's queue stores the end of its refusals, or null for another queue
 */
export function refusesMessages(
  queue: QueueState,
  connector: { refusingUntilMs: number } | null,
  nowMs: number,
): boolean {
  if (!hasBackpressure(queue, connector !== null)) return false
  return isFull(queue) || nowMs < ((connector ?? queue).refusingUntilMs ?? 0)
}

/** Decides whether a queue takes a message. With `ok` and `overfull`, the caller appends it. */
export function admitMessage(
  txn: InboxTxn,
  inbox: InboxState,
  queue: QueueState,
  { qos, allowance, limitsAtMs }: InsertCommand,
): 'ok' | 'overfull' | 'full' | 'dropped' {
  if (allowance === 'none') return queue.limits.refuses ? 'full' : 'dropped'
  const connector = inbox.isConnector ? inbox.connector.get() : null
  if (!refusesMessages(queue, connector, txn.nowMs)) return 'ok'
  if (qos === 0 && connector === null) return isFull(queue) ? 'dropped' : 'ok'
  const isAdmitted = limitsAtMs !== undefined
  if (allowance === 'any') return isAdmitted ? 'ok' : 'overfull'
  if (allowance === 'reserve') return isFull(queue, isAdmitted ? 2 : 1) ? 'full' : 'ok'
  if (isAdmitted) {
    // A connector's queue also refuses QoS 0 at its limits, which need not stop an admitted message.
    const mayOvertake =
      txn.nowMs < ((connector ?? queue).refusingUntilMs ?? 0) && (connector === null || isFull(queue, 0.5))
    if (!mayOvertake && !isFull(queue, 1)) return 'ok'
  }
  if (connector === null) {
    queue.unconfirmedRefusals = txn.nowMs < (queue.refusingUntilMs ?? 0) ? queue.unconfirmedRefusals! + 1 : 1
    queue.refusingUntilMs = Math.ceil(txn.nowMs) + CONFIRMATION_MS
    inbox.queue.set(queue)
  } else inbox.connector.set({ ...connector, refusingUntilMs: Math.ceil(txn.nowMs) + CONNECTOR_REFUSING_MS })
  return 'full'
}

export function confirmRefusal(txn: InboxTxn, { key, incarnation }: InboxRef): 'done' | 'none' {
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

/** @param reserves the number of reserves by which the limits are raised */
export function isFull(queue: QueueState, reserves = 0): boolean {
  const { messagesMax, bytesMax } = queue.limits
  return (
    limitedMessages(queue) >= messagesMax + reserves * RESERVE_MESSAGES ||
    limitedBytes(queue) >= bytesMax + reserves * RESERVE_BYTES
  )
}

/** Returns the free space of a queue, or null if it has plenty or no backpressure. */
export function spaceOf(queue: QueueState, isConnector: boolean): QueueSpace | null {
  if (!hasBackpressure(queue, isConnector)) return null
  const messages = queue.limits.messagesMax - limitedMessages(queue)
  const bytes = queue.limits.bytesMax - limitedBytes(queue)
  if (messages >= REPORTED_MESSAGES && bytes >= REPORTED_BYTES) return null
  return { messages, bytes, removed: queue.tail - limitedMessages(queue), mayDrain: queue.attached }
}
