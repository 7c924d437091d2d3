/**
 * Queue operations: inserts, trims, and dropping entries when the queue is full.
 *
 * Hot path: inserts read and write the queue state once per batch and put one entry each. A trim reads no entries and
 * uses point deletes (bench: `persistent`).
 */

import type { Command, InsertCommand, Response, TrimCommand } from './command.ts'
import { isRepeated, remember } from './dedup.ts'
import { assign } from './group-assign.ts'
import { dropReturned } from './group-entries.ts'
import { dropNewestFromBacklog, dropOldestFromBacklog } from './group-ordered.ts'
import { addTo, releaseEntry, removeEntry } from './queue-entries.ts'
import { packetIdOf } from './queue-entry-codec.ts'
import type { QueueState } from './records.ts'
import type { InboxState, InboxTxn } from './transaction.ts'

/** Maximum entries dropped for one insert, unless it needs their bytes. This bounds the work per log entry. */
const DROPS_MAX = 1_024

export function insert(txn: InboxTxn, command: InsertCommand): Response {
  const box = txn.box(command.key)
  const tally = box.tally.get()
  if (tally === null || tally.incarnation !== command.incarnation) return 'absent'
  const { message, qos, retain, standing, subscriptionIds } = command
  if (qos === 0 && !tally.limits.queueQos0) return 'dropped'
  if (command.dedup !== null && isRepeated(txn, box, tally, command.dedup)) return 'repeated'
  if (command.dedup !== null) remember(txn, box, tally, command.dedup)
  const value = txn.cache.encode(message, command)
  txn.count.inserts++
  box.tally.set(tally)
  if (!makeSpace(txn, box, value.length, message.publisher)) return 'dropped'
  const sequence = ++tally.tail
  addTo(txn, tally, 1, value.length)
  txn.putEntry(box, tally.incarnation, sequence, value)
  if (tally.attached) {
    const packetId = qos === 0 ? 0 : packetIdOf(sequence)
    txn.effects.push({
      type: 'grown',
      name: box.name,
      incarnation: tally.incarnation,
      entry: { sequence, packetId, qos, dup: false, released: false, message, retain, standing, subscriptionIds },
      bytes: value.length,
    })
  } else if (box.isGroup) assign(txn, box, tally)
  return 'ok'
}

/** Drops entries until the new one from `publisher` fits. Returns false if the new entry itself must be dropped. */
function makeSpace(txn: InboxTxn, box: InboxState, bytes: number, publisher: string): boolean {
  const tally = box.tally.get()!
  const { messagesMax, bytesMax } = tally.limits
  const bytesBefore = tally.bytes
  let dropped = 0
  let fits = bytes <= bytesMax
  while (fits && (tally.messages >= messagesMax || tally.bytes + bytes > bytesMax)) {
    // After a limit was lowered, the queue shrinks to it gradually, over several inserts.
    if (dropped >= DROPS_MAX && tally.bytes + bytes <= bytesBefore) break
    const gone = dropOne(txn, box, tally, publisher)
    if (gone === null) fits = false
    else if (gone) dropped++
  }
  if (dropped > 0) txn.effects.push({ type: 'dropped', key: box.key, reason: 'full-oldest', count: dropped })
  if (!fits) txn.effects.push({ type: 'dropped', key: box.key, reason: 'full-newest', count: 1 })
  txn.count.drops += dropped + (fits ? 0 : 1)
  return fits
}

/**
 * Drops one entry to make space. Returns null if none may be dropped, and false if the chosen entry was already
 * deleted.
 */
function dropOne(txn: InboxTxn, box: InboxState, tally: QueueState, publisher: string): boolean | null {
  const group = box.isGroup ? box.group.get() : null
  const opened = group === null ? null : { box, tally, group }
  if (tally.limits.dropNewest) return (opened !== null && dropNewestFromBacklog(txn, opened, publisher)) || null
  if (opened !== null && dropReturned(txn, opened)) return true
  // Entries up to the send window may be in flight and are never dropped. The oldest droppable entry is the first one
  // above both the window and the entries already dropped.
  const oldest = Math.max(tally.window, tally.droppedTo) + 1
  if (oldest <= tally.tail) return dropEntry(txn, box, tally, oldest)
  return (opened !== null && dropOldestFromBacklog(txn, opened)) || null
}

/** Drops one entry from a full queue. Returns false if the entry was already deleted. */
function dropEntry(txn: InboxTxn, box: InboxState, tally: QueueState, sequence: number): boolean {
  tally.droppedTo = sequence
  return removeEntry(txn, box, tally, sequence)
}

export function trim(txn: InboxTxn, command: TrimCommand): Response {
  const box = txn.box(command.key)
  const tally = box.tally.get()
  if (tally === null || txn.owned(box, command) === null) return 'conflict'
  if (command.number <= tally.trim) return { type: 'trimmed', droppedTo: tally.droppedTo }
  const { ranges } = command
  for (let i = 0; i < ranges.length; i += 2) {
    for (let sequence = ranges[i]!; sequence <= ranges[i + 1]!; sequence++) {
      txn.deleteEntry(box, tally.incarnation, sequence)
    }
  }
  tally.trim = command.number
  tally.head = Math.max(tally.head, Math.min(command.floor, tally.tail + 1))
  tally.window = Math.max(tally.window, command.window)
  addTo(txn, tally, -command.messages, -command.bytes)
  box.tally.set(tally)
  return { type: 'trimmed', droppedTo: tally.droppedTo }
}

export function received(txn: InboxTxn, command: Extract<Command, { type: 'received' }>): Response {
  const box = txn.box(command.key)
  const tally = box.tally.get()
  if (tally === null || txn.owned(box, command) === null) return 'conflict'
  if (!releaseEntry(txn, box, tally, command.sequence)) return 'none'
  box.tally.set(tally)
  return 'done'
}
