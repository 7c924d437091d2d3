/**
 * Tracks when a queue's entries expire (since 0.5.0).
 *
 * An index by time would cost every message a second write. Instead, the queue's state has the earliest expiry time, so
 * nothing is read before then. A *pass* then deletes the expired entries: see `inserts/store/expiry-pass.ts`.
 */
import { hlcToMs } from '../../../base/time/hlc.ts'
import type { Message } from '../../../domain/message.ts'
import type { InboxState } from '../../store/transaction.ts'
import { decodeEntry } from './queue-entry-codec.ts'
import type { QueueState } from './queue-record.ts'
import type { ExpiryState, Upkeep } from './upkeep-record.ts'

/** Expiry times that differ by less count as ordered, because the messages of several nodes interleave. */
const TOLERANCE_MS = 1_000

export const NEVER = Number.MAX_SAFE_INTEGER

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

/** Whether a pass has work to do. */
export function isExpiryDue(queue: QueueState, nowMs: number): boolean {
  const expiry = queue.upkeep?.expiry ?? null
  return expiry !== null && (expiry.cursor > 0 || nowMs >= Math.max(expiry.dueMs, expiry.pausedUntilMs))
}

function newExpiry(from: number, dueMs: number, sortedFrom: number): ExpiryState {
  return { from, dueMs, pausedUntilMs: 0, cursor: 0, latestMs: 0, sortedFrom }
}

export function includeInNextPass(expiry: ExpiryState, sequence: number, atMs: number): void {
  expiry.from = Math.min(expiry.from, sequence)
  expiry.dueMs = Math.min(expiry.dueMs, atMs)
}

export function expiresAtMs(message: Message | null): number {
  if (message === null || message.expirySeconds < 0) return NEVER
  return hlcToMs(message.timestamp) + message.expirySeconds * 1_000
}
