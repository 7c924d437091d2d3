/**
 * Applies the lag reports of releases 0.4.0 to 0.8.0, which let a session exceed its message limit while the broker was
 * behind. Raft logs and stored queues still have them, so these rules must not change.
 *
 * Today's attach never sets `keepsUp`, and today's trim excuses nothing. A queue's old excuse ends as it drains.
 */

import type { QueueState } from './queue-record.ts'
import type { LagReport } from './types.ts'

/** A message limit up to this one has no grace, because it was chosen to keep only the latest messages. */
const EXACT_LIMIT_MAX = 1_000
/** An insert reports congestion when such a queue is this many messages above its limit, or at half of its bytes. */
const CONGESTED_MESSAGES = 50_000

export function messagesMaxOf({ limits, keepsUp, excused = 0 }: QueueState): number {
  if (limits.messagesMax <= EXACT_LIMIT_MAX) return limits.messagesMax
  return keepsUp ? Number.POSITIVE_INFINITY : limits.messagesMax + excused
}

export function isCongested({ keepsUp, excused = 0, messages, bytes, limits }: QueueState): boolean {
  if (!keepsUp || excused === 0 || excused < messages / 2) return false
  return bytes >= limits.bytesMax / 2 || messages >= limits.messagesMax + CONGESTED_MESSAGES
}

/** Call it after the trim has deleted its entries. */
export function recordLag(queue: QueueState, report: LagReport): void {
  queue.keepsUp = report.keepsUp
  queue.excused = Math.min(queue.messages, (queue.excused ?? 0) + report.excused)
}

/** @param isAbandoned true if the client's node has failed. A large backlog is then the broker's. */
export function endGrace(queue: QueueState, isAbandoned: boolean): void {
  if (!queue.keepsUp) return
  queue.keepsUp = false
  if (isAbandoned && queue.messages > queue.limits.messagesMax / 10) queue.excused = queue.messages
}
