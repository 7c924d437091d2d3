/**
 * Tracks the assignment of a shared subscription's queued messages to its members. The commands that change it are in
 * `group.ts`.
 */

import { BY_PUBLISHER, orderingKey } from '../../../domain/group-order.ts'
import type { QoS } from '../../../domain/message.ts'
import type { FeedEntry } from '../../contract.ts'
import { decodeEntry } from '../../queue/store/queue-entry-codec.ts'
import type { QueueState } from '../../queue/store/queue-record.ts'
import { isOrderedGroup, PART_RETURNED, partStart, sequenceKey, sequenceOf } from '../../store/schema.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'
import type { Assigned, Assignments } from './assignments.ts'
import type { GroupMember, SharedGroupRecord } from './group-record.ts'

/**
 * Maximum number of queued messages that are assigned to the members of a shared subscription in one step. This bounds
 * the work per Raft log entry. The rest are assigned when the next acknowledgement arrives.
 */
export const ASSIGN_MAX = 1_024

export interface GroupContext {
  inbox: InboxState
  queue: QueueState
  group: SharedGroupRecord
}

export function isOrdered({ inbox, group }: GroupContext): boolean {
  return group.isListedOrdered === true || isOrderedGroup(inbox.key)
}

export function onlineMembers({ members }: SharedGroupRecord): GroupMember[] {
  return members.filter(isOnline)
}

export function isOnline({ connection }: GroupMember): boolean {
  return connection !== ''
}

/**
 * Returns how many more queued messages may be assigned to a member of a shared subscription. Each member may hold only
 * a fair share of the queue's message and byte limits. A member that stops acknowledging thus cannot block the others.
 * @param online the number of connected members
 */
export function capacityOf(
  { queue }: GroupContext,
  { credit, assigned, progress }: GroupMember,
  online: number,
): number {
  if (progress === 'joining') return 0
  const { messages, bytes, limits } = queue
  const fitting = Math.min(limits.messagesMax, (limits.bytesMax * messages) / Math.max(1, bytes))
  return Math.min(credit, Math.max(1, Math.floor(fitting / (online + 1)))) - assigned
}

export function assignEntry(
  txn: InboxTxn,
  opened: GroupContext,
  member: GroupMember,
  sequence: number,
  round?: Uint8Array,
): boolean {
  const { inbox, queue } = opened
  const value = txn.entry(inbox, queue.incarnation, sequence)
  if (value === undefined) return false
  if (round !== undefined) assignmentsOf(opened, member).addDeclined(sequence, round)
  else assignmentsOf(opened, member).add(sequence, value.length, opened.group.followsDemand === true)
  member.assigned++
  txn.effects.push({
    type: 'assigned',
    name: inbox.name,
    member: member.inbox,
    connection: member.connection,
    entry: forMember(withGroupQos(opened.group, txn.cache.decode(sequence, value)), member),
  })
  return true
}

/** A declared group delivers at QoS 1 at most, so that any entry can move. A QoS 2 delivery that has begun is completed. */
export function withGroupQos({ declared }: SharedGroupRecord, entry: FeedEntry): FeedEntry {
  if (declared !== undefined && entry.qos === 2 && entry.packetId === 0) entry.qos = 1
  return entry
}

/** Applies the subscription options of a shared subscription's member to a queued message. */
export function forMember(entry: FeedEntry, { options }: Pick<GroupMember, 'options'>): FeedEntry {
  if (entry.released) return entry
  // A QoS 2 delivery that has begun is completed, even if the member has subscribed again with a lower QoS.
  if (entry.qos < 2 || entry.packetId === 0) {
    entry.qos = Math.min(entry.qos, options.qos) as QoS
  }
  entry.retain = entry.retain && options.retainAsPublished
  if (options.subscriptionId !== 0) entry.subscriptionIds = [options.subscriptionId]
  return entry
}

export function assignedTo(opened: GroupContext, member: GroupMember): Assigned[] {
  return member.assigned === 0 ? [] : assignmentsOf(opened, member).all()
}

export function assignmentsOf({ inbox, queue }: GroupContext, member: GroupMember): Assignments {
  return inbox.assignments(queue.incarnation, member.inbox)
}

/**
 * Counts the messages of a shared subscription that await redelivery, because a member left them unacknowledged, and
 * that are not yet reserved for another member.
 */
export function unplacedCount({ returned, members, unclaimed }: SharedGroupRecord): number {
  return returned - members.reduce((sum, { waiting }) => sum + waiting, unclaimed?.waiting ?? 0)
}

/** Returns the first entries that await redelivery and are in no backlog. */
export function returnedEntries(
  txn: InboxTxn,
  { inbox, queue }: GroupContext,
  limit: number,
): { key: Uint8Array; value: Uint8Array }[] {
  const prefix = partStart(inbox.key, queue.incarnation, PART_RETURNED)
  return txn.scan({ start: sequenceKey(prefix, inbox.returnedFrom), end: sequenceKey(prefix, queue.tail + 1) }, limit)
}

/**
 * Makes space in a shared subscription's full queue. It drops the oldest message that a subscriber left unacknowledged
 * and that is waiting to be redelivered to another subscriber. Returns false if there is no such message.
 */
export function dropReturned(txn: InboxTxn, opened: GroupContext): boolean {
  const { inbox, queue, group } = opened
  const [first] = unplacedCount(group) === 0 ? [] : returnedEntries(txn, opened, 1)
  if (first === undefined) return false
  txn.delete(first.key)
  group.returned--
  inbox.group.set(group)
  const sequence = sequenceOf(first.key)
  inbox.returnedFrom = sequence + 1
  return txn.removeEntry(inbox, queue, sequence)
}

/** Drops the newest returned entry, for the drop policy `newest`. Returns false if there is none. */
export function dropNewestReturned(txn: InboxTxn, { inbox, queue, group }: GroupContext): boolean {
  const prefix = partStart(inbox.key, queue.incarnation, PART_RETURNED)
  const end = sequenceKey(prefix, inbox.returnedBefore ?? queue.tail + 1)
  const last = txn.last({ start: sequenceKey(prefix, inbox.returnedFrom), end })
  if (last === null) return false
  txn.delete(last)
  group.returned--
  inbox.group.set(group)
  inbox.returnedBefore = sequenceOf(last)
  return txn.removeEntry(inbox, queue, inbox.returnedBefore)
}

/** Returns entries to the group, except QoS 2 messages whose delivery has begun. */
export function unassign(txn: InboxTxn, opened: GroupContext, member: GroupMember, entries: readonly Assigned[]): void {
  const ordered = isOrdered(opened)
  for (const { sequence, packetId } of entries) {
    if (packetId > 0) continue
    assignmentsOf(opened, member).delete(sequence)
    member.assigned--
    const value = txn.entry(opened.inbox, opened.queue.incarnation, sequence)
    if (value !== undefined) putReturned(txn, opened, sequence, ordered ? orderingKeyIn(opened.group, value) : '')
  }
}

export function putReturned(txn: InboxTxn, opened: GroupContext, sequence: number, key: string): void {
  const prefix = partStart(opened.inbox.key, opened.queue.incarnation, PART_RETURNED)
  txn.put(sequenceKey(prefix, sequence), Buffer.from(key))
  opened.inbox.returnedFrom = Math.min(opened.inbox.returnedFrom, sequence)
  opened.inbox.returnedBefore = null
  opened.group.returned++
  const { handover, division } = opened.group
  if (handover === undefined) return
  handover.needsPlacement = true
  // The next member gets the whole timeout before a child may overtake the entry.
  if (division !== undefined && sequence <= division.cut) division.assignedAtMs = 0
}

/** Returns the ordering key of a returned entry. Its row lacks the key if it was declined, or the group was not ordered. */
export function returnedKeyOf(
  txn: InboxTxn,
  { inbox, queue, group }: GroupContext,
  { key, value }: { key: Uint8Array; value: Uint8Array },
): string {
  const entry = value.length === 0 ? txn.entry(inbox, queue.incarnation, sequenceOf(key)) : undefined
  return entry === undefined ? Buffer.from(value).toString() : orderingKeyIn(group, entry)
}

export function orderingKeyIn({ orderBy = BY_PUBLISHER }: SharedGroupRecord, value: Uint8Array): string {
  const { message } = decodeEntry(0, 0, false, value)
  return message === null ? '' : orderingKey(orderBy, message)
}
