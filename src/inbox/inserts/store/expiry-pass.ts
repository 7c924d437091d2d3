/**
 * Deletes the expired entries of a queue (since 0.5.0). A full queue does so before it drops or refuses a
 * live message. For all others, the leader proposes it: see `backlog/expiry-sweeper.ts`.
 *
 * A *pass* reads the queue, one bounded step per command. It ends at the first live entry if the later ones expire in
 * order, as they do when all messages have the same interval.
 */
import { assign } from '../../groups/store/group-assign.ts'
import { removeWaiting } from '../../groups/store/group-ordered.ts'
import { decodeEntry } from '../../queue/store/queue-entry-codec.ts'
import { beginUpkeep, expiresAtMs, includeInNextPass, isExpiryDue, NEVER } from '../../queue/store/queue-expiry.ts'
import { skipGap } from '../../queue/store/queue-gaps.ts'
import type { QueueState } from '../../queue/store/queue-record.ts'
import type { ExpiryState } from '../../queue/store/upkeep-record.ts'
import type { Keyed, Status } from '../../store/command.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'

/** One step makes about this many reads, of about this many bytes, at most. */
export const EXPIRY_STEP_READS = 4_096
const STEP_BYTES = 16 * 1024 * 1024
/** Each entry that a pass keeps delays the next pass by this much, so a queue rereads at most 10,000 a second. */
const PAUSE_MS_PER_ENTRY = 0.1
/** An expired entry that may be in flight is examined again after this long. */
const RECHECK_MS = 1_000

export function expireEntries(txn: InboxTxn, { key }: Keyed): Status {
  const inbox = txn.inbox(key)
  const queue = inbox.queue.get()
  if (queue === null) return 'none'
  beginUpkeep(inbox, queue)
  dropExpired(txn, inbox, queue)
  inbox.queue.set(queue)
  if (inbox.isGroup) assign(txn, inbox, queue)
  return 'done'
}

/** Takes one step of a pass, if one is due. */
export function dropExpired(txn: InboxTxn, inbox: InboxState, queue: QueueState): void {
  if (!isExpiryDue(queue, txn.nowMs)) return
  const upkeep = queue.upkeep!
  const expiry = upkeep.expiry!
  if (expiry.cursor === 0) {
    expiry.cursor = expiry.from
    expiry.from = expiry.dueMs = NEVER
    expiry.pausedUntilMs = txn.nowMs
  }
  const before = queue.messages
  expiry.cursor = step(txn, inbox, queue, expiry)
  if (expiry.cursor === 0 && expiry.from === NEVER) upkeep.expiry = null
  inbox.queue.set(queue)
  const count = before - queue.messages
  if (count === 0) return
  skipGap(inbox, queue)
  txn.count.drops += count
  inbox.discarded += count
  txn.effects.push({ type: 'dropped', key: inbox.key, reason: 'expired', count })
}

/** Returns the sequence number at which the pass continues, or 0 if it is complete. */
function step(txn: InboxTxn, inbox: InboxState, queue: QueueState, expiry: ExpiryState): number {
  // A message that a session's client may have received is sent again even if it has expired.
  const first = Math.max(expiry.cursor, queue.head, queue.sentUpTo + 1)
  const group = inbox.isGroup ? inbox.group.get() : null
  const backlogs = group?.members.filter(({ waiting }) => waiting > 0).length ?? 0
  let reads = 0
  let bytes = 0
  for (const { sequence, value } of inbox.entries(queue.incarnation).ascending(first, queue.tail)) {
    if (reads++ >= EXPIRY_STEP_READS || bytes >= STEP_BYTES) return sequence
    bytes += value.length
    const { message, standing } = decodeEntry(sequence, 0, false, value)
    const atMs = expiresAtMs(message)
    if (atMs <= txn.nowMs) {
      const isReserved = sequence <= queue.window
      if (isReserved) reads += backlogs
      // A connection waits for the retained messages of its new subscription, and drops them itself.
      const isUnsent =
        group === null
          ? !(queue.attached && (isReserved || standing))
          : !isReserved || removeWaiting(txn, { inbox, queue, group }, sequence)
      if (isUnsent) {
        txn.removeEntry(inbox, queue, sequence, value.length)
        queue.upkeep!.gapsTo = Math.max(queue.upkeep!.gapsTo, sequence)
        continue
      }
      includeInNextPass(expiry, sequence, txn.nowMs + RECHECK_MS)
    } else if (atMs !== NEVER) {
      includeInNextPass(expiry, sequence, atMs)
      if (sequence >= expiry.sortedFrom) break
    }
    expiry.pausedUntilMs += PAUSE_MS_PER_ENTRY
  }
  return 0
}
