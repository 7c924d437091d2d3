/**
 * Delivery for ordered shared subscriptions (`$oshare`), in which all messages with one ordering key go to one member.
 *
 * If that member is at its in-flight limit, the queue entries wait in the member's own backlog. A slow member therefore
 * does not delay the others, and each key's order is kept. Entries are distributed in queue order: first those
 * that members gave back, then those that were never distributed.
 */

import { BY_PUBLISHER, orderingKey } from '../../base/group-order.ts'
import type { Message } from '../../base/message.ts'
import {
  ASSIGN_MAX,
  assignEntry,
  capacityOf,
  type GroupContext,
  isOnline,
  onlineMembers,
  orderingKeyIn,
  putReturned,
  returnedEntries,
  unplacedCount,
} from './group-entries.ts'
import type { GroupMember, SharedGroupRecord } from './group-record.ts'
import { rendezvous } from './rendezvous.ts'
import { after, PART_RETURNED, partStart, sequenceKey, sequenceOf, textKey } from './schema.ts'
import type { InboxTxn } from './transaction.ts'

/**
 * Maximum entries in the backlogs of all members. Later ones wait in the queue. One command moves the backlogs when a
 * member joins or leaves, so this bounds its work.
 */
export const BACKLOGS_MAX = 20_000

type Row = { key: Uint8Array; value: Uint8Array }

/**
 * Distributes the queued messages of an ordered shared subscription. A hash of the ordering key selects the member. If
 * that member cannot take the message yet, the message waits in the member's backlog. Called after a message is queued
 * or the membership changes.
 */
export function place(txn: InboxTxn, opened: GroupContext, online: readonly GroupMember[]): void {
  // Distribute the shared subscription's queued messages batch by batch, and stop once every member has a message in
  // flight. Stopping early is safe, because each acknowledgement starts another distribution.
  while (placeSome(txn, opened, online)) if (online.every(({ assigned }) => assigned > 0)) return
}

/**
 * Distributes a bounded batch of an ordered shared subscription's queued messages to its members. Returns true if more
 * may remain.
 */
function placeSome(txn: InboxTxn, opened: GroupContext, online: readonly GroupMember[]): boolean {
  const { inbox, queue, group } = opened
  const unplaced = unplacedCount(group)
  const returned = unplaced === 0 ? [] : returnedEntries(txn, opened, Math.min(unplaced, ASSIGN_MAX))
  for (const { key, value } of returned) {
    txn.delete(key)
    group.returned--
    const sequence = sequenceOf(key)
    // An entry that was returned before the group became ordered has no key beside it.
    const entry = value.length === 0 ? txn.entry(inbox, queue.incarnation, sequence) : undefined
    placeOne(
      txn,
      opened,
      online,
      sequence,
      entry === undefined ? Buffer.from(value).toString() : orderingKeyIn(group, entry),
    )
  }
  if (returned.length > 0) return true
  queue.window = Math.max(queue.window, Math.min(queue.droppedTo, queue.tail))
  for (let left = ASSIGN_MAX; left > 0 && queue.window < queue.tail; left--) {
    if (group.followsDemand && group.returned >= BACKLOGS_MAX) return false
    const value = txn.entry(inbox, queue.incarnation, ++queue.window)
    if (value !== undefined) placeOne(txn, opened, online, queue.window, orderingKeyIn(group, value))
  }
  return queue.window < queue.tail
}

export function placeOne(
  txn: InboxTxn,
  opened: GroupContext,
  online: readonly GroupMember[],
  sequence: number,
  key: string,
): void {
  const member = rendezvous(key, online)
  if (member.waiting === 0 && capacityOf(opened, member, online.length) > 0) assignEntry(txn, opened, member, sequence)
  else addToBacklog(txn, opened, member, sequence, Buffer.from(key))
}

export function addToBacklog(
  txn: InboxTxn,
  opened: GroupContext,
  member: GroupMember,
  sequence: number,
  value: Uint8Array,
): void {
  txn.put(sequenceKey(backlogPrefix(opened, member), sequence), value)
  member.waitsFrom = member.waiting === 0 ? sequence : Math.min(member.waitsFrom, sequence)
  if (member.waitsBefore !== undefined && sequence >= member.waitsBefore) member.waitsBefore = undefined
  member.waiting++
  opened.group.returned++
}

/**
 * Hands each connected member the messages of its backlog, up to its in-flight limit.
 */
export function assignBacklogs(txn: InboxTxn, opened: GroupContext, online: readonly GroupMember[]): void {
  for (const member of online) {
    if (member.waiting === 0) continue
    const capacity = Math.min(capacityOf(opened, member, online.length), ASSIGN_MAX)
    if (capacity <= 0) continue
    for (const { key, value } of waitingFor(txn, opened, member, capacity)) {
      const sequence = sequenceOf(key)
      removeFromBacklog(txn, opened, member, key)
      member.waitsFrom = sequence + 1
      assignEntry(txn, opened, member, sequence, isDeclined(value) ? value : undefined)
    }
  }
}

/**
 * Redistributes the waiting messages after `member` connects. Some keys now hash to it, and it may receive what the
 * others have declined.
 */
export function rebalanceBacklogs(
  txn: InboxTxn,
  opened: GroupContext,
  online: readonly GroupMember[],
  member: GroupMember,
): void {
  for (const other of opened.group.members) {
    if (other === member || other.waiting === 0) continue
    for (const row of waitingFor(txn, opened, other)) {
      const moves = isDeclined(row.value)
        ? !isOnline(other)
        : rendezvous(Buffer.from(row.value).toString(), online) === member
      if (moves) returnFromBacklog(txn, opened, other, row)
    }
  }
}

/**
 * Called when a member of an ordered shared subscription disconnects. Releases the messages that wait for it, so that
 * other members can receive them.
 */
export function returnBacklog(txn: InboxTxn, opened: GroupContext, member: GroupMember): void {
  if (member.waiting === 0) return
  for (const row of waitingFor(txn, opened, member)) returnFromBacklog(txn, opened, member, row)
}

/**
 * Makes space in the full queue of an ordered shared subscription by dropping the oldest message of the member with the
 * longest backlog. Returns false if all backlogs are empty.
 */
export function dropOldestFromBacklog(txn: InboxTxn, opened: GroupContext): boolean {
  const longest = longestBacklog(opened.group)
  const [first] = longest.waiting === 0 ? [] : waitingFor(txn, opened, longest, 1)
  if (first === undefined) return false
  const sequence = sequenceOf(first.key)
  removeFromBacklog(txn, opened, longest, first.key)
  longest.waitsFrom = sequence + 1
  return txn.removeEntry(opened.inbox, opened.queue, sequence)
}

/**
 * Makes space in the full queue of an ordered shared subscription by dropping the newest message of the member with the
 * longest backlog. Used for the drop policy `newest`. Returns false if the incoming message should be dropped instead,
 * because its recipient's backlog would be the longest or equal to it.
 */
export function dropNewestFromBacklog(txn: InboxTxn, opened: GroupContext, message: Message): boolean {
  const longest = longestBacklog(opened.group)
  const online = onlineMembers(opened.group)
  if (longest.waiting === 0 || online.length === 0) return false
  const key = orderingKey(opened.group.orderBy ?? BY_PUBLISHER, message)
  if (rendezvous(key, online).waiting + 1 >= longest.waiting) return false
  const backlog = backlogPrefix(opened, longest)
  const { waitsFrom, waitsBefore } = longest
  const end = waitsBefore === undefined ? after(backlog) : sequenceKey(backlog, waitsBefore)
  const last = txn.last({ start: sequenceKey(backlog, waitsFrom), end })
  if (last === null) return false
  removeFromBacklog(txn, opened, longest, last)
  longest.waitsBefore = sequenceOf(last)
  return txn.removeEntry(opened.inbox, opened.queue, longest.waitsBefore)
}

/**
 * Returns the member of an ordered shared subscription that has the most waiting messages, or the first member if none
 * has any.
 */
function longestBacklog({ members }: SharedGroupRecord): GroupMember {
  return members.reduce((a, b) => (b.waiting > a.waiting ? b : a))
}

/** A declined entry has its round in place of its ordering key. A round begins with 0x00, which no key contains. */
function isDeclined(value: Uint8Array): boolean {
  return value[0] === 0
}

export function waitingFor(txn: InboxTxn, opened: GroupContext, member: GroupMember, limit?: number): Row[] {
  const backlog = backlogPrefix(opened, member)
  return txn.scan({ start: sequenceKey(backlog, member.waitsFrom), end: after(backlog) }, limit)
}

export function removeFromBacklog(
  txn: InboxTxn,
  { inbox, group }: GroupContext,
  member: GroupMember,
  key: Uint8Array,
): void {
  txn.delete(key)
  inbox.group.set(group)
  group.returned--
  member.waiting--
}

function returnFromBacklog(txn: InboxTxn, opened: GroupContext, member: GroupMember, { key, value }: Row): void {
  removeFromBacklog(txn, opened, member, key)
  putReturned(txn, opened, sequenceOf(key), isDeclined(value) ? '' : Buffer.from(value).toString())
}

export function backlogPrefix({ inbox, queue }: GroupContext, member: GroupMember): Buffer {
  return textKey(partStart(inbox.key, queue.incarnation, PART_RETURNED), `${member.inbox}\0`)
}
