/**
 * Operations on a persistent session's message queue: appending messages (insert), deleting acknowledged ones (trim),
 * and dropping entries when the queue is full.
 *
 * Hot path (benchmark: `persistent`). Each insert writes one entry, and a whole batch of inserts reads and writes the
 * queue's state only once. A trim deletes entries by key, without reading them.
 */

import { type Message, messageBytes } from '../../../model/message.ts'
import type { InboxLimits, InsertResult } from '../../contract.ts'
import { setGroupLimits } from '../../groups/store/group.ts'
import { assign } from '../../groups/store/group-assign.ts'
import { dropReturned, isOnline } from '../../groups/store/group-entries.ts'
import { dropNewestFromBacklog, dropOldestFromBacklog } from '../../groups/store/group-ordered.ts'
import { dropUnclaimed } from '../../groups/store/group-unclaimed.ts'
import type { Fenced, HasChildren, Keyed, Status } from '../../store/command.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'
import { isRepeated, remember } from './dedup.ts'
import { isFeedRevoked } from './discard.ts'
import { describeOffline, isOutdated, recordLimitsTime, recordOrigin } from './limit-review.ts'
import { packetIdOf, SHORT_LIVED_BYTES_MAX } from './queue-entry-codec.ts'
import { beginUpkeep, dropExpired, isExpiryDue, isPassRunning, trackExpiry } from './queue-expiry.ts'
import { countGaps, skipGap } from './queue-gaps.ts'
import { endGrace, isCongested, messagesMaxOf, recordLag } from './queue-grace.ts'
import { loadOf } from './queue-load.ts'
import { limitedBytes, limitedMessages, type QueueState } from './queue-record.ts'
import { admitMessage, applyLimits, hasBackpressure, isFull, spaceOf } from './refusal.ts'
import type {
  InsertCommand,
  InsertedResponse,
  MovedResponse,
  ReviewLimitsCommand,
  TrimCommand,
  TrimmedResponse,
} from './types.ts'

/**
 * Maximum number of messages dropped from a full queue to make space for one new message. It bounds the work per Raft
 * log entry. More are dropped only if the dropped messages together are still smaller than the new one.
 */
const DROPS_MAX = 1_024
/** Maximum postponed drops that a review of the limits makes, and about their maximum size. */
const REVIEW_DROPS_MAX = 8_192
const REVIEW_BYTES_MAX = 16 * 1024 * 1024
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
  if (command.limitsAtMs === undefined) return store(txn, inbox, queue, command, false)
  beginUpkeep(inbox, queue)
  // An empty queue needs no review, which keeps a broadcast to offline devices cheap.
  const needsReview =
    isOutdated(inbox, queue, command.limitsAtMs) &&
    (queue.messages > 0 || 2 * messageBytes(command.message) > queue.limits.bytesMax)
  const offline = needsReview ? describeOffline(inbox.session.get()!, queue) : null
  const result = store(txn, inbox, queue, command, needsReview && !isFull(queue, 1))
  const space = spaceOf(queue, inbox.isConnector)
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
  const { message, qos, retain, standing, subscriptionIds } = command
  const value = txn.cache.encode(message, command)
  txn.count.inserts++
  inbox.queue.set(queue)
  if (!keepsAll && !isSearching(queue) && !makeSpace(txn, inbox, value.length, command)) return 'dropped'
  const sequence = ++queue.tail
  txn.addUsage(queue, 1, value.length)
  trackExpiry(queue, sequence, message)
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
  endGrace(queue, false) // The feed learns the new limit with its next trim.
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

/** Drops the oldest entry above the window, which cannot be in flight. The result is that of {@link dropOne}. */
function dropOldest(txn: InboxTxn, inbox: InboxState, queue: QueueState): boolean | null {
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
  for (let i = 0; i < ranges.length; i += 2) {
    for (let sequence = ranges[i]!; sequence <= ranges[i + 1]!; sequence++) {
      txn.deleteEntry(inbox, queue.incarnation, sequence)
    }
  }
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
