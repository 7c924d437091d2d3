/**
 * The operations that every stored queue has: appending an entry, dropping the oldest unsent one, and deleting
 * acknowledged ones (trim). `inserts/store/` decides when to append and to drop.
 *
 * Hot path (benchmark: `persistent`). A whole batch of appends reads and writes the queue's state only once. A trim
 * deletes entries by key, and reads at most one row for each span of `entry-pack.ts`.
 */

import type { Fenced, Status } from '../../store/command.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'
import { packetIdOf } from './queue-entry-codec.ts'
import { trackExpiry } from './queue-expiry.ts'
import { countGaps, skipGap } from './queue-gaps.ts'
import { isFeedRevoked, loadOf, type QueueState } from './queue-record.ts'
import { recordLag } from './released-grace.ts'
import type { InsertCommand, TrimCommand, TrimmedResponse } from './types.ts'

/**
 * Stores the encoded entry `value` at the tail, and reports it to the feed of an attached queue.
 * @param isShortLived true if the entry will probably be trimmed before it has to be written to disk
 */
export function appendEntry(
  txn: InboxTxn,
  inbox: InboxState,
  queue: QueueState,
  { message, qos, retain, standing, subscriptionIds, mayPack }: InsertCommand,
  value: Uint8Array,
  isShortLived: boolean,
): void {
  const sequence = ++queue.tail
  txn.addUsage(queue, 1, value.length)
  trackExpiry(queue, sequence, message)
  inbox.entries(queue.incarnation).append(sequence, value, isShortLived, mayPack === true)
  if (queue.attached) {
    const packetId = qos === 0 ? 0 : packetIdOf(sequence)
    txn.effects.push({
      type: 'grown',
      name: inbox.name,
      incarnation: queue.incarnation,
      entry: { sequence, packetId, qos, dup: false, released: false, message, retain, standing, subscriptionIds },
      bytes: value.length,
    })
  }
}

/**
 * Drops the oldest entry above the window, which cannot be in flight. Returns null if there is none, and false if it
 * found a gap, after which the caller tries again.
 */
export function dropOldest(txn: InboxTxn, inbox: InboxState, queue: QueueState): boolean | null {
  const oldest = Math.max(queue.window, queue.droppedTo) + 1
  if (oldest > queue.tail) return null
  queue.droppedTo = oldest
  if (txn.removeEntry(inbox, queue, oldest)) return true
  skipGap(inbox, queue)
  return false
}

export function trim(txn: InboxTxn, command: TrimCommand): TrimmedResponse | 'conflict' | 'edited' {
  const inbox = txn.inbox(command.key)
  const queue = inbox.queue.get()
  if (isFeedRevoked(queue)) return 'edited'
  if (queue === null || txn.owned(inbox, command) === null) return 'conflict'
  if (command.number <= queue.trim) return trimResponse(queue, command)
  const { ranges } = command
  for (let i = 0; i < ranges.length; i += 2) inbox.entries(queue.incarnation).deleteBetween(ranges[i]!, ranges[i + 1]!)
  queue.trim = command.number
  queue.head = Math.max(queue.head, Math.min(command.floor, queue.tail + 1))
  const dropped = command.lag ? Math.max(0, queue.droppedTo - queue.window) : 0
  if (command.window > queue.window)
    queue.window = command.window + dropped + (command.lag ? countGaps(inbox, queue, command.window - queue.window) : 0)
  txn.addUsage(queue, -command.messages, -command.bytes)
  if (command.lag !== undefined) recordLag(queue, command.lag)
  inbox.queue.set(queue)
  return trimResponse(queue, command)
}

function trimResponse(queue: QueueState, { lag }: TrimCommand): TrimmedResponse {
  const { window, limits } = queue
  // The feed discards its copies of the entries that may have been deleted.
  const droppedTo = Math.max(queue.droppedTo, queue.upkeep?.gapsTo ?? 0)
  if (lag === undefined) return { type: 'trimmed', droppedTo }
  return { type: 'trimmed', droppedTo, window, messagesMax: limits.messagesMax, load: loadOf(queue) }
}

export function received(txn: InboxTxn, command: Fenced & { sequence: number }): Status {
  const inbox = txn.inbox(command.key)
  const queue = inbox.queue.get()
  if (queue === null || txn.owned(inbox, command) === null) return 'conflict'
  if (!txn.releaseEntry(inbox, queue, command.sequence)) return 'none'
  inbox.queue.set(queue)
  return 'done'
}
