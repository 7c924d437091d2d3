/**
 * Decides which member of a shared subscription receives each message of the subscription's stored queue. `group.ts`
 * describes the data model.
 */

import type { OrderBy } from '../../../domain/group-order.ts'
import { isAside, pruneAside, scheduleProbe } from '../../dead-letters/store/aside-jobs.ts'
import { pinnedMember, updatePins } from '../../dead-letters/store/suspect-pins.ts'
import { releaseChildIfDue } from '../../partitions/store/group-division.ts'
import { crossGap } from '../../queue/store/queue-gaps.ts'
import type { QueueState } from '../../queue/store/queue-record.ts'
import { sequenceOf } from '../../store/schema.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'
import { chooseLeastLoaded, totalCapacity } from './group-demand.ts'
import {
  ASSIGN_MAX,
  assignEntry,
  assignedTo,
  capacityOf,
  type GroupContext,
  isOrdered,
  onlineMembers,
  returnedEntries,
  unassign,
  unplacedCount,
} from './group-entries.ts'
import { handOver, placeQueued, recordDeparture } from './group-handover.ts'
import { endJoiningIfDone, place } from './group-legacy-order.ts'
import { assignBacklogs, BACKLOGS_MAX, returnBacklog } from './group-ordered.ts'
import type { GroupMember } from './group-record.ts'

/** Turns the order of a `$share` group on or off, and sets its key. Messages in flight stay with their members. */
export function setOrder(txn: InboxTxn, opened: GroupContext, isListed: boolean, orderBy?: OrderBy): void {
  setListedOrdered(txn, opened, isListed)
  if (orderBy) opened.group.orderBy = orderBy
  else delete opened.group.orderBy
}

function setListedOrdered(txn: InboxTxn, opened: GroupContext, isListed: boolean): void {
  if (isListed === (opened.group.isListedOrdered === true)) return
  opened.group.isListedOrdered = isListed
  if (isOrdered(opened)) return
  delete opened.group.handover
  for (const member of opened.group.members) returnBacklog(txn, opened, member)
}

/** Assigns the waiting messages of a shared subscription to its members, after a message was appended to its queue. */
export function assign(txn: InboxTxn, inbox: InboxState, queue: QueueState): void {
  const group = inbox.group.get()
  const online = group === null ? [] : onlineMembers(group)
  if (group === null || online.length === 0) return
  const opened = { inbox, queue, group }
  inbox.group.set(group)
  if (!isOrdered(opened)) assignAny(txn, opened, online)
  else if (group.handover === undefined) place(txn, opened, online)
  else if (!placeQueued(txn, opened, online)) handOver(txn, opened, online)
}

/**
 * Assigns the queued messages of a shared subscription to its members, until no message is left or no member can take
 * more. Messages taken back from an earlier member go first, then new ones in queue order.
 */
export function assignAll(txn: InboxTxn, opened: GroupContext): void {
  const online = onlineMembers(opened.group)
  pruneAside(txn, opened)
  updatePins(txn, opened, online)
  if (opened.group.handover !== undefined) handOver(txn, opened, online)
  else if (online.length > 0) {
    endJoiningIfDone(online)
    assignBacklogs(txn, opened, online)
    if (isOrdered(opened)) place(txn, opened, online)
    else assignAny(txn, opened, online)
  }
  if (online.length > 0) releaseChildIfDue(txn, opened)
  scheduleProbe(txn, opened, online)
}

/** Assigns the queued messages of an unordered shared subscription to the members that can take more. */
function assignAny(txn: InboxTxn, opened: GroupContext, online: readonly GroupMember[]): void {
  const { inbox, queue, group } = opened
  let left = ASSIGN_MAX
  const capacity = Math.min(left, totalCapacity(opened, online))
  if (capacity === 0) return
  const passable = (group.pins?.length ?? 0) + (group.aside?.length ?? 0)
  const limit = Math.min(
    unplacedCount(group),
    capacity + passable,
    group.followsDemand ? Number.POSITIVE_INFINITY : left,
  )
  const returned = limit === 0 ? [] : returnedEntries(txn, opened, limit)
  let passed = 0
  for (const { key } of returned) {
    if (isAside(group, sequenceOf(key))) {
      passed++
      continue
    }
    const pin = group.pins?.find(({ sequence }) => sequence === sequenceOf(key))
    const member = pin === undefined ? choose(opened, online) : pinnedMember(pin, online)
    if (member === undefined || (pin !== undefined && capacityOf(opened, member!, online.length) <= 0)) {
      passed++
      continue
    }
    if (member === null) return
    txn.delete(key)
    group.returned--
    // Otherwise each later command of the batch would step over all the keys that the earlier ones have deleted.
    if (passed === 0) inbox.returnedFrom = sequenceOf(key) + 1
    if (assignEntry(txn, opened, member, sequenceOf(key))) left--
  }
  // Messages that a member of the shared subscription left unacknowledged must be redelivered before any new message,
  // to keep the order.
  if (unplacedCount(group) > passed || group.returned >= BACKLOGS_MAX) return
  if (queue.tail - queue.window > 1) loadBacklog(opened, capacity)
  while (left > 0 && queue.window < queue.tail) {
    const sequence = queue.window + 1
    const exists = sequence > queue.droppedTo && txn.entry(inbox, queue.incarnation, sequence) !== undefined
    const member = exists ? choose(opened, online) : null
    if (exists && member === null) return
    queue.window = sequence
    if (!exists) crossGap(inbox, queue)
    if (member === null) continue
    assignEntry(txn, opened, member, sequence)
    left--
  }
}

/** Preloads up to `limit` of the next entries of a shared subscription's queue in one batched read. */
function loadBacklog({ inbox, queue }: GroupContext, limit: number): void {
  const first = Math.max(queue.window, queue.droppedTo) + 1
  const length = Math.min(limit, queue.tail + 1 - first)
  inbox.entries(queue.incarnation).load(Array.from({ length }, (_, i) => first + i))
}

function choose(opened: GroupContext, online: readonly GroupMember[]): GroupMember | null {
  const { group } = opened
  if (group.followsDemand) return chooseLeastLoaded(opened, online)
  for (let i = 0; i < online.length; i++) {
    const member = online[(group.turn + i) % online.length]!
    if (capacityOf(opened, member, online.length) <= 0) continue
    group.turn = (group.turn + i + 1) % online.length
    return member
  }
  return null
}

/**
 * Takes back the messages assigned to a member of a shared subscription, so that other members can get them. QoS 2
 * messages whose delivery has begun stay with the member.
 */
export function returnEntries(txn: InboxTxn, opened: GroupContext, member: GroupMember): void {
  unassign(txn, opened, member, assignedTo(opened, member))
  returnBacklog(txn, opened, member)
}

/** @param hasTimedOut true if the member's silence has used up the group's timeout */
export function takeOffline(txn: InboxTxn, opened: GroupContext, member: GroupMember, hasTimedOut = false): void {
  returnEntries(txn, opened, member)
  member.connection = ''
  opened.inbox.reportsHolders = true
  recordDeparture(txn, opened, member, hasTimedOut)
}
