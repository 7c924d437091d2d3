/**
 * Distributes an ordered group's entries, and moves keys between its members (since 0.5.0).
 *
 *     queue ──► backlog of the key's owner ──► assigned ──► acknowledged
 *       │            ▲ no member holds the key     │ the member leaves or times out
 *       └────────► returned ◄──────────────────────┘
 *
 * Invariant: the waiting entries of a key are all in the returned list while the key is held, and otherwise all in its
 * owner's backlog. Both are sorted by sequence. So one member at a time has a key's entries, and gets them in order.
 * Declined entries are the exception: see `group-decline.ts`.
 */

import { crossGap } from '../../queue/store/queue-gaps.ts'
import { sequenceOf } from '../../store/schema.ts'
import type { InboxTxn } from '../../store/transaction.ts'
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
  returnedKeyOf,
  unplacedCount,
} from './group-entries.ts'
import {
  addToBacklog,
  assignBacklogs,
  BACKLOGS_MAX,
  isDeclined,
  returnFromBacklog,
  waitingFor,
} from './group-ordered.ts'
import type { GroupMember, SharedGroupRecord } from './group-record.ts'
import { addHold, isHeld, keysOf, releaseFinished, releaseWhere, scheduleTimeout } from './key-holds.ts'
import { divertIfTooLarge, forgetLargeEntries, ownerOf } from './key-owners.ts'
import { hashKey } from './rendezvous.ts'
import type { HandoverTerms } from './types.ts'

/** Applies the terms of a `member-open`. The first ones convert a group that was ordered before 0.5.0. */
export function applyTerms(
  txn: InboxTxn,
  opened: GroupContext,
  member: GroupMember,
  { timeoutMs, packetBytesMax }: HandoverTerms,
): void {
  const { group } = opened
  if (group.handover === undefined) {
    group.handover = { timeoutMs, dueMs: 0, needsReview: true, needsPlacement: true, holds: [], largeEntries: [] }
    for (const each of group.members) {
      if (each.progress === 'joining') each.progress = 'steady'
      each.packetBytesMax = each.awaitedAcks = 0
      if (!isOnline(each)) addHold(txn, opened, each)
    }
  }
  group.handover.timeoutMs = timeoutMs
  if (packetBytesMax !== (member.packetBytesMax ?? 0)) group.handover.needsReview = true
  member.packetBytesMax = packetBytesMax
}

/**
 * Called when a member has gone offline and returned what it can. The QoS 2 deliveries that it must finish hold their
 * keys, unless it has already used up the timeout.
 */
export function recordDeparture(txn: InboxTxn, opened: GroupContext, member: GroupMember, hasTimedOut: boolean): void {
  const { group } = opened
  if (group.handover === undefined) return
  const online = onlineMembers(group)
  const owners = cachedOwners(group, online)
  const ownersBefore = cachedOwners(group, [...online, member])
  const held = keysOf(group.handover.holds)
  releaseWhere(group, (holder, { keyHash }) => holder === member || (isOnline(holder) && owners(keyHash) === holder))
  // A key that the member neither owned nor held has timed out before.
  if (!hasTimedOut) addHold(txn, opened, member, (keyHash) => ownersBefore(keyHash) !== member && !held.has(keyHash))
}

/** Releases the keys that need not wait any longer, and assigns all that the members can take. */
export function handOver(txn: InboxTxn, opened: GroupContext, online: readonly GroupMember[]): void {
  releaseFinished(txn, opened)
  forgetLargeEntries(txn, opened)
  const handover = opened.group.handover!
  while (online.length > 0) {
    if (handover.needsReview) review(txn, opened, online)
    if (handover.needsPlacement) placeReturned(txn, opened, online)
    assignBacklogs(txn, opened, online)
    if (placeQueued(txn, opened, online)) break
  }
  scheduleTimeout(txn, opened)
}

/** Restores the invariant after keys have changed their owners. */
function review(txn: InboxTxn, opened: GroupContext, online: readonly GroupMember[]): void {
  const { group } = opened
  const handover = group.handover!
  const owners = cachedOwners(group, online)
  releaseWhere(group, (holder, { keyHash }) => owners(keyHash) === holder)
  for (const member of online) addHold(txn, opened, member, (keyHash) => owners(keyHash) === member)
  for (const member of online) {
    for (const row of member.waiting === 0 ? [] : waitingFor(txn, opened, member)) {
      if (isDeclined(row.value)) continue
      const keyHash = hashKey(row.value)
      if (owners(keyHash) !== member || isHeld(group, keyHash)) returnFromBacklog(txn, opened, member, row)
    }
  }
  handover.needsReview = false
}

function placeReturned(txn: InboxTxn, opened: GroupContext, online: readonly GroupMember[]): void {
  const { group } = opened
  const handover = group.handover!
  const owners = cachedOwners(group, online)
  const unplaced = unplacedCount(group)
  for (const row of unplaced === 0 ? [] : returnedEntries(txn, opened, unplaced)) {
    const key = returnedKeyOf(txn, opened, row)
    const keyHash = hashKey(key)
    if (isHeld(group, keyHash)) continue
    txn.delete(row.key)
    group.returned--
    addToBacklog(txn, opened, owners(keyHash), sequenceOf(row.key), Buffer.from(key))
  }
  handover.needsPlacement = false
}

/**
 * Distributes entries that were never distributed. Returns false if {@link handOver} must run first. It may stop once
 * every member has an entry, because each acknowledgement calls it again.
 */
export function placeQueued(txn: InboxTxn, opened: GroupContext, online: readonly GroupMember[]): boolean {
  const { inbox, queue, group } = opened
  const handover = group.handover!
  if (handover.needsReview || handover.needsPlacement) return false
  queue.window = Math.max(queue.window, Math.min(queue.droppedTo, queue.tail))
  for (let count = 1; queue.window < queue.tail && group.returned < BACKLOGS_MAX; count++) {
    const value = txn.entry(inbox, queue.incarnation, ++queue.window)
    if (value !== undefined) placeNew(txn, opened, online, queue.window, orderingKeyIn(group, value))
    else crossGap(inbox, queue)
    if (handover.needsReview) return false
    if (count % ASSIGN_MAX === 0 && online.every(({ assigned }) => assigned > 0)) break
  }
  return true
}

function placeNew(
  txn: InboxTxn,
  opened: GroupContext,
  online: readonly GroupMember[],
  sequence: number,
  key: string,
): void {
  const handover = opened.group.handover!
  const keyHash = hashKey(key)
  if (isHeld(opened.group, keyHash)) {
    putReturned(txn, opened, sequence, key)
    handover.needsPlacement = false
    return
  }
  const owner = ownerOf(opened.group, online, keyHash)
  const isNext = owner.waiting === 0 && capacityOf(opened, owner, online.length) > 0
  if (isNext && !divertIfTooLarge(txn, opened, online, owner, sequence, key)) assignEntry(txn, opened, owner, sequence)
  else addToBacklog(txn, opened, owner, sequence, Buffer.from(key))
}

function cachedOwners(group: SharedGroupRecord, online: readonly GroupMember[]): (keyHash: number) => GroupMember {
  const owners = new Map<number, GroupMember>()
  return (keyHash) => {
    if (!owners.has(keyHash)) owners.set(keyHash, ownerOf(group, online, keyHash))
    return owners.get(keyHash)!
  }
}
