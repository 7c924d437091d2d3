/**
 * Operations on a persistent session's message queue: appending messages (insert), deleting acknowledged ones (trim),
 * and dropping entries when the queue is full.
 *
 * Hot path (benchmark: `persistent`). Each insert writes one entry, and a whole batch of inserts reads and writes the
 * queue's state only once. A trim deletes entries by key, without reading them.
 */

import type { Message } from '../../base/message.ts'
import type { Command, InsertCommand, Response, TrimCommand } from './command.ts'
import { isRepeated, remember } from './dedup.ts'
import { setGroupLimits } from './group.ts'
import { assign } from './group-assign.ts'
import { dropReturned, isOnline } from './group-entries.ts'
import { dropNewestFromBacklog, dropOldestFromBacklog } from './group-ordered.ts'
import { packetIdOf, SHORT_LIVED_BYTES_MAX } from './queue-entry-codec.ts'
import { endGrace, isCongested, messagesMaxOf, recordLag } from './queue-grace.ts'
import { loadOf } from './queue-load.ts'
import { type QueueState, storedBytes, storedMessages } from './records.ts'
import { admitMessage, applyLimits, hasBackpressure } from './refusal.ts'
import type { InboxState, InboxTxn } from './transaction.ts'

/**
 * Maximum number of messages dropped from a full queue to make space for one new message. It bounds the work per Raft
 * log entry. More are dropped only if the dropped messages together are still smaller than the new one.
 */
const DROPS_MAX = 1_024

export function insert(txn: InboxTxn, command: InsertCommand): Response {
  const inbox = txn.inbox(command.key)
  const queue = inbox.queueOf(command.incarnation)
  if (queue === null) return 'absent'
  if (command.qos === 0 && !queue.limits.queueQos0) return 'dropped'
  if (command.dedup !== null && isRepeated(txn, inbox, queue, command.dedup)) return 'repeated'
  const depth = inbox.isGroup ? (inbox.group.get()?.division?.depth ?? 0) : 0
  if (depth > (command.depth ?? 0)) return { type: 'moved', depth }
  const admission = admitMessage(txn, inbox, queue, command)
  if (admission === 'full' || admission === 'dropped') return admission
  if (command.dedup !== null) remember(txn, inbox, queue, command.dedup)
  let result: Response = append(txn, inbox, queue, command) === 'ok' ? admission : 'dropped'
  if (result === 'ok' && command.qos > 0 && !command.standing && isCongested(queue)) result = 'congested'
  if (command.copies === undefined) return result
  for (const copy of command.copies) {
    if (append(txn, inbox, queue, { ...command, ...copy }) === 'dropped') result = 'dropped'
  }
  return result
}

function append(txn: InboxTxn, inbox: InboxState, queue: QueueState, command: InsertCommand): 'ok' | 'dropped' {
  const { message, qos, retain, standing, subscriptionIds } = command
  const value = txn.cache.encode(message, command)
  txn.count.inserts++
  inbox.queue.set(queue)
  if (!makeSpace(txn, inbox, value.length, command)) return 'dropped'
  const sequence = ++queue.tail
  txn.addUsage(queue, 1, value.length)
  const entries = inbox.entries(queue.incarnation)
  if (value.length <= SHORT_LIVED_BYTES_MAX && hasConsumer(inbox, queue)) entries.putShortLived(sequence, value)
  else entries.put(sequence, value)
  if (queue.attached) {
    const packetId = qos === 0 ? 0 : packetIdOf(sequence)
    txn.effects.push({
      type: 'grown',
      name: inbox.name,
      incarnation: queue.incarnation,
      entry: { sequence, packetId, qos, dup: false, released: false, message, retain, standing, subscriptionIds },
      bytes: value.length,
    })
  } else if (inbox.isGroup) assign(txn, inbox, queue)
  return 'ok'
}

function hasConsumer(inbox: InboxState, queue: QueueState): boolean {
  return queue.attached || (inbox.isGroup && inbox.group.get()?.members.some(isOnline) === true)
}

/** Replaces a queue's limits. A queue that exceeds the new ones shrinks, or refuses, from the next insert. */
export function setLimits(txn: InboxTxn, command: Extract<Command, { type: 'set-limits' }>): Response {
  const inbox = txn.inbox(command.key)
  const queue = inbox.queueOf(command.incarnation)
  if (queue === null) return 'none'
  if (inbox.isGroup) return setGroupLimits(txn, command)
  if (inbox.session.get()!.connection !== command.connection) return 'conflict'
  applyLimits(queue, command.limits)
  endGrace(queue, false) // The feed learns the new limit with its next trim.
  inbox.queue.set(queue)
  return 'done'
}

/**
 * Drops entries from a full message queue until the new one fits. Returns false if the new entry
 * itself must be dropped.
 */
function makeSpace(txn: InboxTxn, inbox: InboxState, bytes: number, command: InsertCommand): boolean {
  const queue = inbox.queue.get()!
  if (hasBackpressure(queue, inbox.isConnector)) return true // `admitMessage` has decided.
  const { bytesMax } = queue.limits
  const messagesMax = messagesMaxOf(queue)
  const bytesBefore = queue.bytes
  let dropped = 0
  let fits = bytes <= bytesMax
  while (fits && (storedMessages(queue) >= messagesMax || storedBytes(queue) + bytes > bytesMax)) {
    // Stop dropping old messages after DROPS_MAX, provided that they freed enough bytes for the new one. A queue whose
    // size limit was just lowered therefore shrinks gradually.
    if (dropped >= DROPS_MAX && queue.bytes + bytes <= bytesBefore) break
    const gone = dropOne(txn, inbox, queue, command.message)
    if (gone === null) fits = false
    else if (gone) dropped++
  }
  if (dropped > 0) txn.effects.push({ type: 'dropped', key: inbox.key, reason: 'full-oldest', count: dropped })
  if (!fits) txn.effects.push({ type: 'dropped', key: inbox.key, reason: 'full-newest', count: 1 })
  const drops = dropped + (fits ? 0 : 1)
  txn.count.drops += drops
  inbox.evicted += dropped
  inbox.rejected += drops - dropped
  if (command.countsDrops) queue.dropped += drops
  if (drops > 0 && inbox.isConnector) {
    const record = inbox.connector.get()!
    record.dropped += drops
    inbox.connector.set(record)
  }
  return fits
}

/**
 * Picks one entry of a full message queue and drops it. Returns:
 * - true if an entry was dropped
 * - false if the picked entry no longer existed, so that the caller should try again
 * - null if the queue has no entry that is allowed to be dropped
 */
function dropOne(txn: InboxTxn, inbox: InboxState, queue: QueueState, message: Message): boolean | null {
  const group = inbox.isGroup ? inbox.group.get() : null
  const opened = group === null ? null : { inbox, queue, group }
  if (queue.limits.dropNewest) return (opened !== null && dropNewestFromBacklog(txn, opened, message)) || null
  if (opened !== null && dropReturned(txn, opened)) return true
  // Drop the oldest message that cannot be in flight. Those numbered up to `queue.window` may already have been sent to
  // the client.
  const oldest = Math.max(queue.window, queue.droppedTo) + 1
  if (oldest <= queue.tail) return dropEntry(txn, inbox, queue, oldest)
  return (opened !== null && dropOldestFromBacklog(txn, opened)) || null
}

/** Drops the entry numbered `sequence` to make space in a full queue. Returns false if that entry no longer exists. */
function dropEntry(txn: InboxTxn, inbox: InboxState, queue: QueueState, sequence: number): boolean {
  queue.droppedTo = sequence
  return txn.removeEntry(inbox, queue, sequence)
}

export function trim(txn: InboxTxn, command: TrimCommand): Response {
  const inbox = txn.inbox(command.key)
  const queue = inbox.queue.get()
  if (queue === null || txn.owned(inbox, command) === null) return 'conflict'
  if (command.number <= queue.trim) return trimResponse(queue, command)
  const { ranges } = command
  for (let i = 0; i < ranges.length; i += 2) {
    for (let sequence = ranges[i]!; sequence <= ranges[i + 1]!; sequence++) {
      txn.deleteEntry(inbox, queue.incarnation, sequence)
    }
  }
  queue.trim = command.number
  queue.head = Math.max(queue.head, Math.min(command.floor, queue.tail + 1))
  const dropped = command.lag ? Math.max(0, queue.droppedTo - queue.window) : 0
  if (command.window > queue.window) queue.window = command.window + dropped
  txn.addUsage(queue, -command.messages, -command.bytes)
  if (command.lag !== undefined) recordLag(queue, command.lag)
  inbox.queue.set(queue)
  return trimResponse(queue, command)
}

function trimResponse(queue: QueueState, { lag }: TrimCommand): Response {
  const { droppedTo, window, limits } = queue
  if (lag === undefined) return { type: 'trimmed', droppedTo }
  return { type: 'trimmed', droppedTo, window, messagesMax: limits.messagesMax, load: loadOf(queue) }
}

export function received(txn: InboxTxn, command: Extract<Command, { type: 'received' }>): Response {
  const inbox = txn.inbox(command.key)
  const queue = inbox.queue.get()
  if (queue === null || txn.owned(inbox, command) === null) return 'conflict'
  if (!txn.releaseEntry(inbox, queue, command.sequence)) return 'none'
  inbox.queue.set(queue)
  return 'done'
}
