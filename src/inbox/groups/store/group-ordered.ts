/**
 * The backlogs of a group's members. An entry that is meant for one member waits there while that member is at its
 * in-flight limit, so that a slow member of an ordered group does not delay the others.
 */

import { BY_PUBLISHER, orderingKey } from '../../../domain/group-order.ts'
import type { Message } from '../../../domain/message.ts'
import { after, PART_RETURNED, partStart, sequenceKey, sequenceOf, textKey } from '../../store/schema.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import {
  ASSIGN_MAX,
  assignEntry,
  capacityOf,
  dropNewestReturned,
  type GroupContext,
  isOnline,
  onlineMembers,
  putReturned,
  unplacedCount,
} from './group-entries.ts'
import type { Backlog, GroupMember, SharedGroupRecord } from './group-record.ts'
import { isHeld } from './key-holds.ts'
import { divertIfTooLarge, ownerOf } from './key-owners.ts'
import { hashKey, rendezvous } from './rendezvous.ts'

/**
 * Maximum entries in the backlogs of all members. Later ones wait in the queue. One command moves the backlogs when a
 * member joins or leaves, so this bounds its work.
 */
export const BACKLOGS_MAX = 20_000

type Row = { key: Uint8Array; value: Uint8Array }

export function addToBacklog(
  txn: InboxTxn,
  opened: GroupContext,
  member: Backlog,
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
      if (!isDeclined(value) && divertIfTooLarge(txn, opened, online, member, sequence, value)) return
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
  const { members, handover } = opened.group
  if (handover !== undefined) handover.needsReview = true
  for (const other of members) {
    if (other === member || other.waiting === 0 || (handover !== undefined && isOnline(other))) continue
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
  return opened.group.members.length > 0 && dropOldestOf(txn, opened, longestBacklog(opened.group))
}

export function dropOldestOf(txn: InboxTxn, opened: GroupContext, backlog: Backlog): boolean {
  const [first] = backlog.waiting === 0 ? [] : waitingFor(txn, opened, backlog, 1)
  if (first === undefined) return false
  const sequence = sequenceOf(first.key)
  removeFromBacklog(txn, opened, backlog, first.key)
  backlog.waitsFrom = sequence + 1
  return txn.removeEntry(opened.inbox, opened.queue, sequence)
}

/**
 * Makes space in the full queue of an ordered shared subscription by dropping the newest message of the member with the
 * longest backlog. Used for the drop policy `newest`. Returns false if the incoming message should be dropped instead,
 * because its recipient's backlog would be the longest or equal to it.
 */
export function dropNewestFromBacklog(txn: InboxTxn, opened: GroupContext, message: Message): boolean {
  const { group } = opened
  const online = onlineMembers(group)
  if (group.returned === 0 || online.length === 0) return false
  const longest = longestBacklog(group)
  const keyHash = hashKey(orderingKey(group.orderBy ?? BY_PUBLISHER, message))
  // The entries of all held keys count as one more backlog.
  const held = group.handover === undefined ? 0 : unplacedCount(group)
  const own = held > 0 && isHeld(group, keyHash) ? held : ownerOf(group, online, keyHash).waiting
  if (own + 1 >= Math.max(held, longest.waiting)) return false
  if (held > longest.waiting) return dropNewestReturned(txn, opened)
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
export function isDeclined(value: Uint8Array): boolean {
  return value[0] === 0
}

export function waitingFor(txn: InboxTxn, opened: GroupContext, member: Backlog, limit?: number): Row[] {
  const backlog = backlogPrefix(opened, member)
  return txn.scan({ start: sequenceKey(backlog, member.waitsFrom), end: after(backlog) }, limit)
}

export function removeFromBacklog(
  txn: InboxTxn,
  { inbox, group }: GroupContext,
  member: Backlog,
  key: Uint8Array,
): void {
  txn.delete(key)
  inbox.group.set(group)
  group.returned--
  member.waiting--
}

export function returnFromBacklog(txn: InboxTxn, opened: GroupContext, member: Backlog, { key, value }: Row): void {
  removeFromBacklog(txn, opened, member, key)
  putReturned(txn, opened, sequenceOf(key), isDeclined(value) ? '' : Buffer.from(value).toString())
}

export function backlogPrefix({ inbox, queue }: GroupContext, member: Backlog): Buffer {
  return textKey(partStart(inbox.key, queue.incarnation, PART_RETURNED), `${member.inbox}\0`)
}

/** Returns the key prefixes of a group's returned entries, and of each member's backlog. */
export function waitingLists(opened: GroupContext): { prefix: Buffer; member: Backlog | null }[] {
  const { inbox, queue, group } = opened
  if (group.returned === 0) return []
  const waiting: Backlog[] = group.members.filter((member) => member.waiting > 0)
  if (group.unclaimed?.waiting) waiting.push(group.unclaimed)
  return [
    { prefix: partStart(inbox.key, queue.incarnation, PART_RETURNED), member: null },
    ...waiting.map((member) => ({ prefix: backlogPrefix(opened, member), member })),
  ]
}

/** Takes an entry off the returned ones or off a backlog. Returns false if it is in neither. */
export function removeWaiting(txn: InboxTxn, opened: GroupContext, sequence: number): boolean {
  for (const { prefix, member } of waitingLists(opened)) {
    const key = sequenceKey(prefix, sequence)
    if (txn.get(key) === undefined) continue
    txn.delete(key)
    opened.inbox.group.set(opened.group)
    opened.group.returned--
    if (member !== null) member.waiting--
    return true
  }
  return false
}
