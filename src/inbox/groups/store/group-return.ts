/** Entries that a connected member gives back to its group (since 0.4.0). */

import { deleteDeadLetter } from '../../dead-letters/store/dead-letters.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { assignedTo, assignmentsOf, type GroupContext, isOrdered, unassign } from './group-entries.ts'
import { returnFrom } from './group-legacy-order.ts'
import { removeWaiting } from './group-ordered.ts'
import type { GroupMember } from './group-record.ts'
import { assignedKeyHash } from './key-holds.ts'

/**
 * Unassigns the listed entries, except QoS 2 messages whose delivery has begun. An ordered group also unassigns the
 * later ones of their keys, which the member's node may not know yet.
 */
export function returnListed(
  txn: InboxTxn,
  opened: GroupContext,
  member: GroupMember,
  sequences: readonly number[],
): void {
  if (sequences.length === 0) return
  const assigned = assignedTo(opened, member)
  const listed = new Set(sequences)
  if (!isOrdered(opened)) {
    const entries = assigned.filter(({ sequence }) => listed.has(sequence))
    return unassign(txn, opened, member, entries)
  }
  if (opened.group.handover === undefined) return returnFrom(txn, opened, member, sequences)
  const keys = new Set<number | undefined>()
  const entries = assigned.filter(({ sequence, packetId }) => {
    const keyHash = assignedKeyHash(txn, opened, member, sequence)
    if (listed.has(sequence) && packetId === 0) keys.add(keyHash)
    return keys.has(keyHash)
  })
  unassign(txn, opened, member, entries)
}

/** Deletes an entry that a member has acknowledged after the group unassigned it, even if it is a dead letter by now. */
export function endReturned(txn: InboxTxn, opened: GroupContext, sequence: number): void {
  const { inbox, queue, group } = opened
  if (txn.entry(inbox, queue.incarnation, sequence) === undefined) return deleteDeadLetter(txn, opened, sequence)
  if (removeWaiting(txn, opened, sequence) || group.members.some((member) => takeFrom(opened, member, sequence)))
    txn.removeEntry(inbox, queue, sequence)
}

function takeFrom(opened: GroupContext, member: GroupMember, sequence: number): boolean {
  // A QoS 2 delivery that has begun must be completed.
  if (member.assigned === 0 || assignmentsOf(opened, member).packetId(sequence) !== 0) return false
  assignmentsOf(opened, member).delete(sequence)
  member.assigned--
  return true
}
