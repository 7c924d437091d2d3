/**
 * Deletes the expired entries of a full queue, before it drops or refuses a live message (feature gate `queue-upkeep`).
 *
 * An index by time would cost every message a second write. Instead, the queue's state has the earliest expiry time, so
 * nothing is read before then. A *pass* then reads the queue, one bounded step per command. It ends at the first live
 * entry if the later ones expire in order, as they do when all messages have the same interval.
 */
import { hlcToMs } from '../../../base/time/hlc.ts'
import type { Message } from '../../../model/message.ts'
import { removeWaiting } from '../../groups/store/group-ordered.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'
import { decodeEntry } from './queue-entry-codec.ts'
import { skipGap } from './queue-gaps.ts'
import type { QueueState } from './queue-record.ts'
import type { ExpiryState, Upkeep } from './upkeep-record.ts'

/** One step makes about this many reads, of about this many bytes, at most. */
export const EXPIRY_STEP_READS = 4_096
const STEP_BYTES = 16 * 1024 * 1024
/** Each entry that a pass keeps delays the next pass by this much, so a queue rereads at most 10,000 a second. */
const PAUSE_MS_PER_ENTRY = 0.1
/** Expiry times that differ by less count as ordered, because the messages of several nodes interleave. */
const TOLERANCE_MS = 1_000
/** An expired entry that may be in flight is examined again after this long. */
const RECHECK_MS = 1_000

const NEVER = Number.MAX_SAFE_INTEGER

/** Returns a queue's upkeep state. When that is created, any stored entry may have expired. */
export function beginUpkeep(inbox: InboxState, queue: QueueState): Upkeep {
  if (queue.upkeep !== undefined) return queue.upkeep
  inbox.queue.set(queue)
  const expiry = queue.messages === 0 ? null : newExpiry(queue.head, 0, queue.tail + 1)
  return (queue.upkeep = { limitsAtMs: 0, gapsTo: 0, expiry })
}

/** Records the expiry time of an entry that was just stored and counted. Hot path (benchmark: `persistent`). */
export function trackExpiry({ upkeep, messages, tail }: QueueState, sequence: number, message: Message | null): void {
  if (upkeep === undefined) return
  if (messages === 1) upkeep.expiry = null
  if (message === null || message.expirySeconds < 0) return
  const atMs = expiresAtMs(message)
  const expiry = (upkeep.expiry ??= newExpiry(sequence, atMs, 0))
  includeInNextPass(expiry, sequence, atMs)
  if (sequence < tail || atMs <= expiry.latestMs - TOLERANCE_MS) expiry.sortedFrom = tail
  expiry.latestMs = Math.max(expiry.latestMs, atMs)
}

/** Like {@link trackExpiry}, for an entry that is restored or retried. */
export function trackStored(queue: QueueState, sequence: number, value: Uint8Array): void {
  if (queue.upkeep !== undefined) trackExpiry(queue, sequence, decodeEntry(sequence, 0, false, value).message)
}

export function isPassRunning({ upkeep }: QueueState): boolean {
  return (upkeep?.expiry?.cursor ?? 0) > 0
}

/** Whether {@link dropExpired} has work to do. */
export function isExpiryDue(queue: QueueState, nowMs: number): boolean {
  const expiry = queue.upkeep?.expiry ?? null
  return expiry !== null && (expiry.cursor > 0 || nowMs >= Math.max(expiry.dueMs, expiry.pausedUntilMs))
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

function newExpiry(from: number, dueMs: number, sortedFrom: number): ExpiryState {
  return { from, dueMs, pausedUntilMs: 0, cursor: 0, latestMs: 0, sortedFrom }
}

function includeInNextPass(expiry: ExpiryState, sequence: number, atMs: number): void {
  expiry.from = Math.min(expiry.from, sequence)
  expiry.dueMs = Math.min(expiry.dueMs, atMs)
}

function expiresAtMs(message: Message | null): number {
  if (message === null || message.expirySeconds < 0) return NEVER
  return hlcToMs(message.timestamp) + message.expirySeconds * 1_000
}
