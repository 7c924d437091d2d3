/**
 * Ordered groups assign each publisher to one member. Entries for which that member has no credit wait in its own
 * backlog, so a slow member does not delay the others and each publisher's order is kept. Entries are placed in queue
 * order: returned entries first, then those above the window.
 */

import {
  ASSIGN_MAX,
  assignEntry,
  capacityOf,
  type GroupContext,
  onlineMembers,
  publisherIn,
  putReturned,
  returnedEntries,
  unplacedCount,
} from './group-entries.ts'
import type { GroupMember, SharedGroupRecord } from './group-record.ts'
import { rendezvous } from './rendezvous.ts'
import { after, PART_RETURNED, partStart, sequenceKey, sequenceOf, textKey } from './schema.ts'
import type { InboxTxn } from './transaction.ts'

/**
 * Assigns each entry of an ordered group to the member that its publisher hashes to, or adds it to that member's
 * backlog. Called after an insert or a membership change.
 */
export function place(txn: InboxTxn, opened: GroupContext, online: readonly GroupMember[]): void {
  // Stop assigning once every member has an entry in flight, because its acknowledgement triggers the next round. An
  // idle member would never trigger one.
  while (placeSome(txn, opened, online)) if (online.every(({ assigned }) => assigned > 0)) return
}

/**
 * Distributes a bounded batch of an ordered group's entries to its members. Returns true if more entries may remain.
 */
function placeSome(txn: InboxTxn, opened: GroupContext, online: readonly GroupMember[]): boolean {
  const { inbox, queue, group } = opened
  const unplaced = unplacedCount(group)
  const returned = unplaced === 0 ? [] : returnedEntries(txn, opened, Math.min(unplaced, ASSIGN_MAX))
  for (const { key, value } of returned) {
    txn.delete(key)
    group.returned--
    placeOne(txn, opened, online, sequenceOf(key), Buffer.from(value).toString())
  }
  if (returned.length > 0) return true
  queue.window = Math.max(queue.window, Math.min(queue.droppedTo, queue.tail))
  for (let left = ASSIGN_MAX; left > 0 && queue.window < queue.tail; left--) {
    const value = txn.entry(inbox, queue.incarnation, ++queue.window)
    if (value !== undefined) placeOne(txn, opened, online, queue.window, publisherIn(value))
  }
  return queue.window < queue.tail
}

function placeOne(
  txn: InboxTxn,
  opened: GroupContext,
  online: readonly GroupMember[],
  sequence: number,
  publisher: string,
): void {
  const member = rendezvous(publisher, online)
  if (member.waiting === 0 && capacityOf(opened, member, online.length) > 0) {
    assignEntry(txn, opened, member, sequence)
    return
  }
  txn.put(sequenceKey(backlogPrefix(opened, member), sequence), Buffer.from(publisher))
  member.waitsFrom = member.waiting === 0 ? sequence : Math.min(member.waitsFrom, sequence)
  if (member.waitsBefore !== undefined && sequence >= member.waitsBefore) member.waitsBefore = undefined
  member.waiting++
  opened.group.returned++
}

/** Assigns entries from each member's backlog, up to its credit. */
export function assignBacklogs(txn: InboxTxn, opened: GroupContext, online: readonly GroupMember[]): void {
  for (const member of online) {
    if (member.waiting === 0) continue
    const capacity = Math.min(capacityOf(opened, member, online.length), ASSIGN_MAX)
    if (capacity <= 0) continue
    for (const { key } of waitingFor(txn, opened, member, capacity)) {
      const sequence = sequenceOf(key)
      removeFromBacklog(txn, opened, member, key)
      member.waitsFrom = sequence + 1
      assignEntry(txn, opened, member, sequence)
    }
  }
}

/**
 * After `member` connects, takes the entries of the publishers that now hash to it out of the other members' backlogs.
 */
export function rebalanceBacklogs(
  txn: InboxTxn,
  opened: GroupContext,
  online: readonly GroupMember[],
  member: GroupMember,
): void {
  for (const other of online) {
    if (other === member || other.waiting === 0) continue
    for (const { key, value } of waitingFor(txn, opened, other)) {
      const publisher = Buffer.from(value).toString()
      if (rendezvous(publisher, online) === member) returnFromBacklog(txn, opened, other, key, publisher)
    }
  }
}

/** After `member` disconnects, returns its backlog to the group. */
export function returnBacklog(txn: InboxTxn, opened: GroupContext, member: GroupMember): void {
  if (member.waiting === 0) return
  for (const { key, value } of waitingFor(txn, opened, member)) {
    returnFromBacklog(txn, opened, member, key, Buffer.from(value).toString())
  }
}

/** Drops the oldest entry of the longest backlog from a full queue. Returns false if all backlogs are empty. */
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
 * For the drop policy `newest`: drops the last entry of the longest backlog, to make space for a new entry from
 * `publisher`. Returns false if the new entry's own backlog would be just as long, in which case the new entry must be
 * dropped.
 */
export function dropNewestFromBacklog(txn: InboxTxn, opened: GroupContext, publisher: string): boolean {
  const longest = longestBacklog(opened.group)
  if (longest.waiting === 0) return false
  if (rendezvous(publisher, onlineMembers(opened.group)).waiting + 1 >= longest.waiting) return false
  const backlog = backlogPrefix(opened, longest)
  const { waitsFrom, waitsBefore } = longest
  const end = waitsBefore === undefined ? after(backlog) : sequenceKey(backlog, waitsBefore)
  const last = txn.last({ start: sequenceKey(backlog, waitsFrom), end })
  if (last === null) return false
  removeFromBacklog(txn, opened, longest, last)
  longest.waitsBefore = sequenceOf(last)
  return txn.removeEntry(opened.inbox, opened.queue, longest.waitsBefore)
}

/** Returns the member with the longest backlog, which may be empty. */
function longestBacklog({ members }: SharedGroupRecord): GroupMember {
  return members.reduce((a, b) => (b.waiting > a.waiting ? b : a))
}

function waitingFor(txn: InboxTxn, opened: GroupContext, member: GroupMember, limit?: number) {
  const backlog = backlogPrefix(opened, member)
  return txn.scan({ start: sequenceKey(backlog, member.waitsFrom), end: after(backlog) }, limit)
}

function removeFromBacklog(txn: InboxTxn, { inbox, group }: GroupContext, member: GroupMember, key: Uint8Array): void {
  txn.delete(key)
  inbox.group.set(group)
  group.returned--
  member.waiting--
}

function returnFromBacklog(
  txn: InboxTxn,
  opened: GroupContext,
  member: GroupMember,
  key: Uint8Array,
  publisher: string,
): void {
  txn.delete(key)
  opened.group.returned--
  member.waiting--
  putReturned(txn, opened, sequenceOf(key), publisher)
}

function backlogPrefix({ inbox, queue }: GroupContext, member: GroupMember): Buffer {
  return textKey(partStart(inbox.key, queue.incarnation, PART_RETURNED), `${member.inbox}\0`)
}
