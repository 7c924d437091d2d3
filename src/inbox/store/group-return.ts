/** Entries that a connected member gives back to its group (feature gate `delivery-windows`). */
import { unassign } from './group-assign.ts'
import {
  assignedTo,
  assignmentsOf,
  type GroupContext,
  isOrdered,
  onlineMembers,
  orderingKeyIn,
} from './group-entries.ts'
import { backlogPrefix, placeOne, removeFromBacklog } from './group-ordered.ts'
import type { GroupMember } from './group-record.ts'
import { PART_RETURNED, partStart, sequenceKey } from './schema.ts'
import type { InboxTxn } from './transaction.ts'

/**
 * Unassigns the listed entries, except QoS 2 messages whose delivery has begun. An ordered group also unassigns all
 * later ones, which the member's node may not know yet, and puts them directly at the front of the backlogs.
 */
export function returnListed(
  txn: InboxTxn,
  opened: GroupContext,
  member: GroupMember,
  sequences: readonly number[],
): void {
  if (sequences.length === 0) return
  const assigned = assignedTo(opened, member)
  if (!isOrdered(opened)) {
    const listed = new Set(sequences)
    const entries = assigned.filter(({ sequence }) => listed.has(sequence))
    return unassign(txn, opened, member, entries)
  }
  const first = sequences.reduce((a, b) => Math.min(a, b))
  const online = onlineMembers(opened.group)
  member.credit = 0
  for (const { sequence, packetId } of assigned) {
    if (sequence < first || packetId > 0) continue
    assignmentsOf(opened, member).delete(sequence)
    member.assigned--
    const value = txn.entry(opened.inbox, opened.queue.incarnation, sequence)
    if (value !== undefined) placeOne(txn, opened, online, sequence, orderingKeyIn(opened.group, value))
  }
}

/** Deletes an entry that a member has acknowledged after the group unassigned it. */
export function endReturned(txn: InboxTxn, opened: GroupContext, sequence: number): void {
  const { inbox, queue, group } = opened
  if (txn.entry(inbox, queue.incarnation, sequence) === undefined) return
  const key = sequenceKey(partStart(inbox.key, queue.incarnation, PART_RETURNED), sequence)
  if (txn.get(key) !== undefined) {
    txn.delete(key)
    group.returned--
  } else if (!group.members.some((member) => takeFrom(txn, opened, member, sequence))) return
  txn.removeEntry(inbox, queue, sequence)
}

function takeFrom(txn: InboxTxn, opened: GroupContext, member: GroupMember, sequence: number): boolean {
  // A QoS 2 delivery that has begun must be completed.
  if (member.assigned > 0 && assignmentsOf(opened, member).packetId(sequence) === 0) {
    assignmentsOf(opened, member).delete(sequence)
    member.assigned--
    return true
  }
  if (member.waiting === 0) return false
  const key = sequenceKey(backlogPrefix(opened, member), sequence)
  if (txn.get(key) === undefined) return false
  removeFromBacklog(txn, opened, member, key)
  return true
}
