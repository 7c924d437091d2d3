/** Crosses the gaps that expired entries leave among a queue's unsent ones, without visiting each missing sequence number. */

import type { InboxState } from '../../store/transaction.ts'
import type { QueueState } from './queue-record.ts'

/** Extending a window across gaps reads about this many bytes at most. */
const READ_BYTES_MAX = 4 * 1024 * 1024

/** A gap up to this long is crossed with point reads, which a group has cached, instead of a cursor. */
const SHORT_GAP_MAX = 16

/** Moves `droppedTo` to just before the first unsent entry. */
export function skipGap(inbox: InboxState, queue: QueueState): void {
  let first = Math.max(queue.window, queue.droppedTo) + 1
  const last = queue.upkeep?.gapsTo ?? 0
  const entries = inbox.entries(queue.incarnation)
  for (let i = 0; i < SHORT_GAP_MAX; i++) {
    if (first > last || entries.get(first) !== undefined) return
    queue.droppedTo = first++
  }
  const [next] = entries.ascending(first, last)
  queue.droppedTo = next === undefined ? last : next.sequence - 1
}

/** Moves a group's window, which has reached a missing entry, to the end of that gap. */
export function crossGap(inbox: InboxState, queue: QueueState): void {
  if (queue.upkeep === undefined) return
  skipGap(inbox, queue)
  queue.window = Math.max(queue.window, Math.min(queue.droppedTo, queue.tail))
}

/** Returns how many missing entries a session's window must cross, besides the dropped ones, to gain `count` entries. */
export function countGaps(inbox: InboxState, queue: QueueState, count: number): number {
  const first = Math.max(queue.window, queue.droppedTo) + 1
  const last = queue.upkeep?.gapsTo ?? 0
  if (first > last) return 0
  let found = 0
  let bytes = 0
  for (const { sequence, value } of inbox.entries(queue.incarnation).ascending(first, last)) {
    bytes += value.length
    if (++found >= count || bytes >= READ_BYTES_MAX) return sequence + 1 - first - found
  }
  return last + 1 - first - found
}
