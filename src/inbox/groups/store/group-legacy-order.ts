/**
 * Distributes the entries of an ordered group from before 0.5.0, until a member opens it. Replicas must apply an old log
 * alike, so what this code writes must not change. `group-handover.ts` replaces it.
 */

import { sequenceOf } from '../../store/schema.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import {
  ASSIGN_MAX,
  assignEntry,
  assignedTo,
  assignmentsOf,
  capacityOf,
  type GroupContext,
  onlineMembers,
  orderingKeyIn,
  returnedEntries,
  returnedKeyOf,
  unplacedCount,
} from './group-entries.ts'
import { addToBacklog, BACKLOGS_MAX } from './group-ordered.ts'
import type { Division, GroupMember } from './group-record.ts'
import { rendezvous } from './rendezvous.ts'

/** How long the release of a partition's child waits while none of the older entries is acknowledged. */
const ACKNOWLEDGEMENT_MS_MAX = 10_000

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
  for (const row of returned) {
    txn.delete(row.key)
    group.returned--
    placeOne(txn, opened, online, sequenceOf(row.key), returnedKeyOf(txn, opened, row))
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

function placeOne(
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

/** Unassigns the listed entries and all later ones, and puts them at the front of the backlogs. */
export function returnFrom(
  txn: InboxTxn,
  opened: GroupContext,
  member: GroupMember,
  sequences: readonly number[],
): void {
  const first = sequences.reduce((a, b) => Math.min(a, b))
  const online = onlineMembers(opened.group)
  member.credit = 0
  for (const { sequence, packetId } of assignedTo(opened, member)) {
    if (sequence < first || packetId > 0) continue
    assignmentsOf(opened, member).delete(sequence)
    member.assigned--
    const value = txn.entry(opened.inbox, opened.queue.incarnation, sequence)
    if (value !== undefined) placeOne(txn, opened, online, sequence, orderingKeyIn(opened.group, value))
  }
}

/**
 * Makes a new member of an ordered group wait. It takes over publishers whose older messages may still be in the
 * read-ahead of other members, and must not overtake those. A node sends entries in the order of their assignment, so
 * as many acknowledgements show that all were sent. A stalled member of such a group has no read-ahead.
 */
export function beginJoining(opened: GroupContext, member: GroupMember): void {
  member.progress = 'joining'
  for (const other of onlineMembers(opened.group)) {
    const mayHoldUnsent = other !== member && other.progress !== 'stalled'
    other.awaitedAcks = mayHoldUnsent ? other.assigned : 0
  }
}

export function endJoiningIfDone(online: readonly GroupMember[]): void {
  if (online.some(({ awaitedAcks = 0, assigned }) => awaitedAcks > 0 && assigned > 0)) return
  for (const member of online) if (member.progress === 'joining') member.progress = 'steady'
}

/** Whether a partition's child must wait for assigned entries from before the cut. */
export function awaitsAcknowledgement(txn: InboxTxn, opened: GroupContext, { assignedAtMs, cut }: Division): boolean {
  if (txn.nowMs - assignedAtMs >= ACKNOWLEDGEMENT_MS_MAX) return false
  return onlineMembers(opened.group).some((member) =>
    assignedTo(opened, member).some(({ sequence, packetId }) => sequence <= cut && packetId === 0),
  )
}
