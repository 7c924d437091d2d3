/**
 * Backpressure by a full queue: a connector's, or one with the drop policy `refuse`. Such a queue decides before it
 * appends a message and its copies, and never drops an entry. It ignores the size of the new message, so that one larger
 * than the byte limit is not refused permanently.
 */
import type { InsertCommand } from './command.ts'
import type { ConnectorRecord, QueueState } from './records.ts'
import type { InboxState, InboxTxn } from './transaction.ts'

/**
 * After a queue refuses a message, it keeps refusing for this many ms, even if it has space again. Otherwise later
 * messages from the same publisher could overtake the refused one. A short time is enough, and retries do not extend it,
 * because the publisher's node stops sending when it sees the refusal.
 */
const REFUSING_MS = 250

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
  const record = connector ?? queue
  record.refusingUntilMs = Math.ceil(txn.nowMs) + REFUSING_MS
  if (connector === null) inbox.queue.set(queue)
  else inbox.connector.set(connector)
  return 'full'
}

function isFull({ messages, bytes, limits }: QueueState, extraMessages: number, extraBytes: number): boolean {
  return messages >= limits.messagesMax + extraMessages || bytes >= limits.bytesMax + extraBytes
}
