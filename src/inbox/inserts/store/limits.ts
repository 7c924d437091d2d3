/** Changes the limits that inserts into a queue must observe. */

import type { InboxLimits } from '../../contract.ts'
import { setGroupLimits } from '../../groups/store/group.ts'
import { dropOldest } from '../../queue/store/queue.ts'
import { beginUpkeep, isPassRunning } from '../../queue/store/queue-expiry.ts'
import type { QueueState } from '../../queue/store/queue-record.ts'
import { applyLimits, isFull } from '../../queue/store/refusal.ts'
import { endGrace, messagesMaxOf } from '../../queue/store/released-grace.ts'
import type { ReviewLimitsCommand } from '../../queue/store/types.ts'
import { recordLimitsTime, recordOrigin } from '../../sessions/store/limit-review.ts'
import type { Fenced, HasChildren, Status } from '../../store/command.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'
import { dropExpired } from './expiry-pass.ts'

/** Maximum postponed drops that a review of the limits makes, and about their maximum size. */
const REVIEW_DROPS_MAX = 8_192
const REVIEW_BYTES_MAX = 16 * 1024 * 1024

/** Replaces a queue's limits. A queue that exceeds the new ones shrinks, or refuses, from the next insert. */
export function setLimits(
  txn: InboxTxn,
  command: Fenced & { limits: InboxLimits },
): Status | (HasChildren & { type: 'limited' }) {
  const inbox = txn.inbox(command.key)
  const queue = inbox.queueOf(command.incarnation)
  if (queue === null) return 'none'
  if (inbox.isGroup) return setGroupLimits(txn, command)
  if (inbox.session.get()!.connection !== command.connection) return 'conflict'
  applyLimits(queue, command.limits)
  recordOrigin(txn, inbox, inbox.session.get()!, command.limits)
  endGrace(queue, false)
  inbox.queue.set(queue)
  return 'done'
}

/** Gives an offline session its current limits, and makes the drops that it has postponed. See `limit-review.ts`. */
export function reviewLimits(txn: InboxTxn, command: ReviewLimitsCommand): Status {
  const inbox = txn.inbox(command.key)
  const queue = inbox.queueOf(command.incarnation)
  if (queue === null || queue.attached || inbox.session.get()?.attachment !== command.attachment) return 'none'
  if (command.limitsAtMs > beginUpkeep(inbox, queue).limitsAtMs) {
    applyLimits(queue, command.limits)
    recordLimitsTime(txn, inbox, command.limitsAtMs)
  }
  inbox.queue.set(queue)
  if (isFull(queue)) dropExpired(txn, inbox, queue)
  if (!queue.limits.refuses && !isPassRunning(queue)) dropExcess(txn, inbox, queue, command.tail)
  return 'done'
}

/** @param keptUpTo the policy `newest` drops no entry up to this sequence number */
function dropExcess(txn: InboxTxn, inbox: InboxState, queue: QueueState, keptUpTo: number): void {
  const { messages, bytes, limits } = queue
  for (let i = 0; i < REVIEW_DROPS_MAX && bytes - queue.bytes < REVIEW_BYTES_MAX; i++) {
    if (queue.messages <= messagesMaxOf(queue) && queue.bytes <= limits.bytesMax) break
    if (limits.dropNewest) {
      if (queue.tail - i <= Math.max(keptUpTo, queue.window)) break
      txn.removeEntry(inbox, queue, queue.tail - i)
      queue.upkeep!.gapsTo = queue.tail
    } else if (dropOldest(txn, inbox, queue) === null) break
  }
  const count = messages - queue.messages
  if (count === 0) return
  // Their publishers' nodes have not reported these drops, whatever the policy.
  txn.effects.push({ type: 'dropped', key: inbox.key, reason: 'full-oldest', count })
  txn.count.drops += count
  inbox.evicted += count
  queue.dropped += count
}
