/**
 * Makes an offline session follow changed limits (since 0.5.0).
 *
 * Each insert carries the time at which its node last saw the tenant's settings or users change. A queue whose limits
 * are older postpones its drops, and responds with what the node needs to look them up. The node then proposes
 * `review-limits`. A session that gets no message costs nothing, and no node keeps a list of sessions.
 */
import type { InboxLimits, OfflineQueue } from '../../contract.ts'
import { beginUpkeep } from '../../queue/store/queue-expiry.ts'
import type { QueueState } from '../../queue/store/queue-record.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'
import type { Session } from './session-record.ts'

/** A node's clock may be this far ahead. A later time is not stored, because it would hide the changes until then. */
const AHEAD_MS_MAX = 1_000

/** Whether an insert's node may know newer limits than those of this queue. */
export function isOutdated(inbox: InboxState, queue: QueueState, limitsAtMs: number): boolean {
  return !queue.attached && limitsAtMs > queue.upkeep!.limitsAtMs && !inbox.isGroup && !inbox.isConnector
}

export function describeOffline(session: Session, queue: QueueState): OfflineQueue {
  const { incarnation, attachment, user, limitsSource = null, filtersMax } = session
  const { messagesMax, bytesMax, refuses, dropNewest, queueQos0 } = queue.limits
  const dropPolicy = refuses ? 'refuse' : dropNewest ? 'newest' : 'oldest'
  return {
    incarnation,
    attachment,
    user,
    limitsSource,
    limits: { messagesMax, bytesMax, dropPolicy, queueQos0, filtersMax },
    limitsAtMs: queue.upkeep?.limitsAtMs ?? 0,
    messages: queue.messages,
    bytes: queue.bytes,
    tail: queue.tail,
  }
}

/** Stores where the limits of a connection come from. */
export function recordOrigin(txn: InboxTxn, inbox: InboxState, session: Session, { origin }: InboxLimits): void {
  if (origin === undefined && session.limitsSource === undefined) return
  if (origin === undefined) delete session.limitsSource
  else session.limitsSource = origin.source
  inbox.session.set(session)
  recordLimitsTime(txn, inbox, origin?.atMs ?? 0)
}

export function recordLimitsTime(txn: InboxTxn, inbox: InboxState, atMs: number): void {
  beginUpkeep(inbox, inbox.queue.get()!).limitsAtMs = Math.min(atMs, Math.ceil(txn.nowMs) + AHEAD_MS_MAX)
}
