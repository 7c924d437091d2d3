/**
 * Inserts a message into the queue of a session, a group or a connector, and drops entries if that queue is full.
 *
 * Hot path (benchmark: `persistent`).
 */

import { type Message, messageBytes } from '../../../domain/message.ts'
import type { InsertResult } from '../../contract.ts'
import { assign } from '../../groups/store/group-assign.ts'
import { dropReturned, isOnline } from '../../groups/store/group-entries.ts'
import { dropNewestFromBacklog, dropOldestFromBacklog } from '../../groups/store/group-ordered.ts'
import { dropUnclaimed } from '../../groups/store/group-unclaimed.ts'
import { reachesCeiling, spaceBelowCeiling } from '../../queue/store/ceiling.ts'
import { isRepeated, remember } from '../../queue/store/dedup.ts'
import { appendEntry, dropOldest } from '../../queue/store/queue.ts'
import { SHORT_LIVED_BYTES_MAX } from '../../queue/store/queue-entry-codec.ts'
import { beginUpkeep, isExpiryDue, isPassRunning } from '../../queue/store/queue-expiry.ts'
import { limitedBytes, limitedMessages, type QueueState } from '../../queue/store/queue-record.ts'
import { admitMessage, hasBackpressure, isFull, spaceOf } from '../../queue/store/refusal.ts'
import { isCongested, messagesMaxOf } from '../../queue/store/released-grace.ts'
import type { InsertCommand, InsertedResponse, MovedResponse } from '../../queue/store/types.ts'
import { describeOffline, isOutdated } from '../../sessions/store/limit-review.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'
import { dropExpired } from './expiry-pass.ts'

/**
 * Maximum number of messages dropped from a full queue to make space for one new message. It bounds the work per Raft
 * log entry. More are dropped only if the dropped messages together are still smaller than the new one.
 */
const DROPS_MAX = 1_024
/** While a queue is searched for expired entries, it may grow to this multiple of its limits. */
const SEARCH_FILL_MAX = 1.01

export function insert(txn: InboxTxn, command: InsertCommand): InsertResult | InsertedResponse | MovedResponse {
  const inbox = txn.inbox(command.key)
  const queue = inbox.queueOf(command.incarnation)
  if (queue === null) return 'absent'
  if (command.qos === 0 && !queue.limits.queueQos0) return 'dropped'
  if (command.dedup !== null && isRepeated(txn, inbox, queue, command.dedup)) return 'repeated'
  const depth = inbox.isGroup ? (inbox.group.get()?.division?.depth ?? 0) : 0
  if (depth > (command.depth ?? 0)) return { type: 'moved', depth }
  const ceilingBytes = command.extension?.ceilingBytes ?? undefined
  if (command.qos === 0 && reachesCeiling(queue, ceilingBytes)) return 'dropped'
  if (command.limitsAtMs === undefined) {
    const result = store(txn, inbox, queue, command, false)
    const space = spaceBelowCeiling(queue, null, ceilingBytes)
    return space === null || result === 'full' ? result : { type: 'inserted', result, space }
  }
  beginUpkeep(inbox, queue)
  // An empty queue needs no review, which keeps a broadcast to offline devices cheap.
  const needsReview =
    isOutdated(inbox, queue, command.limitsAtMs) &&
    (queue.messages > 0 || 2 * messageBytes(command.message) > queue.limits.bytesMax)
  const offline = needsReview ? describeOffline(inbox.session.get()!, queue) : null
  const result = store(txn, inbox, queue, command, needsReview && !isFull(queue, 1))
  const space = spaceBelowCeiling(queue, spaceOf(queue, inbox.isConnector), ceilingBytes)
  if (result === 'full' || (space === null && offline === null)) return result
  const response: InsertedResponse = { type: 'inserted', result }
  if (offline !== null) response.offline = offline
  if (space === null) return response
  space.mayDrain = needsReview || hasConsumer(inbox, queue) || isExpiryDue(queue, txn.nowMs)
  response.space = space
  return response
}

/** @param keepsAll true if drops are postponed until the limits have been reviewed */
function store(
  txn: InboxTxn,
  inbox: InboxState,
  queue: QueueState,
  command: InsertCommand,
  keepsAll: boolean,
): InsertResult {
  if (
    isExpiryDue(queue, txn.nowMs) &&
    (isPassRunning(queue) || lacksSpace(queue, txn.cache.encode(command.message, command).length))
  )
    dropExpired(txn, inbox, queue)
  const admission = admitMessage(txn, inbox, queue, command)
  if (admission === 'full' || admission === 'dropped') return admission
  if (command.dedup !== null) remember(txn, inbox, queue, command.dedup)
  let result: InsertResult = append(txn, inbox, queue, command, keepsAll) === 'ok' ? admission : 'dropped'
  if (result === 'ok' && command.qos > 0 && !command.standing && isCongested(queue)) result = 'congested'
  if (command.copies === undefined) return result
  for (const copy of command.copies) {
    if (append(txn, inbox, queue, { ...command, ...copy }, keepsAll) === 'dropped') result = 'dropped'
  }
  return result
}

function lacksSpace(queue: QueueState, bytes: number): boolean {
  return isFull(queue) || limitedBytes(queue) + bytes > queue.limits.bytesMax
}

/** Whether a full queue keeps its live messages for now, because it may yet find expired ones. */
function isSearching(queue: QueueState): boolean {
  return (
    isPassRunning(queue) &&
    limitedMessages(queue) <= messagesMaxOf(queue) * SEARCH_FILL_MAX &&
    limitedBytes(queue) <= queue.limits.bytesMax * SEARCH_FILL_MAX
  )
}

function append(
  txn: InboxTxn,
  inbox: InboxState,
  queue: QueueState,
  command: InsertCommand,
  keepsAll: boolean,
): 'ok' | 'dropped' {
  const value = txn.cache.encode(command.message, command)
  txn.count.inserts++
  inbox.queue.set(queue)
  if (!keepsAll && !isSearching(queue) && !makeSpace(txn, inbox, value.length, command)) return 'dropped'
  const isShortLived = value.length <= SHORT_LIVED_BYTES_MAX && hasConsumer(inbox, queue)
  appendEntry(txn, inbox, queue, command, value, isShortLived)
  if (!queue.attached && inbox.isGroup) assign(txn, inbox, queue)
  return 'ok'
}

function hasConsumer(inbox: InboxState, queue: QueueState): boolean {
  return queue.attached || (inbox.isGroup && inbox.group.get()?.members.some(isOnline) === true)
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
  while (fits && (limitedMessages(queue) >= messagesMax || limitedBytes(queue) + bytes > bytesMax)) {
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
  if (opened !== null && (dropUnclaimed(txn, opened) || dropReturned(txn, opened))) return true
  return dropOldest(txn, inbox, queue) ?? ((opened !== null && dropOldestFromBacklog(txn, opened)) || null)
}
