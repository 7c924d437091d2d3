/**
 * Shared subscriptions that are ordered or have persistent members. Each has one stored queue, whose messages are assigned
 * to members that are consuming and below their in-flight limit. The code calls a consuming member's stream of messages
 * its *feed*.
 *
 * If a member stops consuming, its unacknowledged messages go back to the queue. A QoS 2 message whose delivery has
 * begun is the exception: it waits for the same member [MQTT-4.8.2-4] and goes to no other [MQTT-4.8.2-5].
 *
 * In an ordered shared subscription, all messages with one ordering key are reserved for one member, even while that member
 * is at its limit.
 *
 * The queue's `window` is the last sequence number considered for assignment. Later messages were never assigned and
 * may be dropped when the queue is full.
 *
 * A client with a clean session is a *transient* member, only while it is consuming and its node is not fenced. Such
 * members keep an unordered queue alive only until it is empty, and
 * an ordered one (since 0.5.0) until the last one has left.
 *
 * A declared group takes its life, limits and order from its definition instead: see `group-declaration.ts`.
 */

import type { FeedEntry, InboxLimits } from '../../contract.ts'
import { awaitsSuccess, beginProbe } from '../../dead-letters/store/aside-jobs.ts'
import { admit } from '../../fencing/store/fencing.ts'
import { applyGroupLimits, childrenField, newDivision, wholeLimitsOf } from '../../partitions/store/group-division.ts'
import { childrenOf } from '../../partitions/store/partitions.ts'
import { decodeEntry, isReleased } from '../../queue/store/queue-entry-codec.ts'
import { loadOf, newQueueState, storedBytes, storedMessages, toQueueLimits } from '../../queue/store/queue-record.ts'
import type { HasChildren, Keyed, Status } from '../../store/command.ts'
import { isTransientMember, partsBounds } from '../../store/schema.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'
import { type DueCommand, nextIncarnation, PROBE_TIMER } from '../../timers/store/timers.ts'
import type { Assigned } from './assignments.ts'
import { firstEvicted, forgetEvicted, rememberEvicted } from './evicted-members.ts'
import { assignAll, returnEntries, setOrder, takeOffline } from './group-assign.ts'
import { decline } from './group-decline.ts'
import { recordDemand, unassignedCount } from './group-demand.ts'
import {
  assignedTo,
  assignmentsOf,
  forMember,
  type GroupContext,
  isOrdered,
  onlineMembers,
  withGroupQos,
} from './group-entries.ts'
import { applyTerms } from './group-handover.ts'
import { beginJoining } from './group-legacy-order.ts'
import { rebalanceBacklogs, returnBacklog } from './group-ordered.ts'
import { type GroupMember, NO_MEMBER, type SharedGroupRecord, UNCHANGED } from './group-record.ts'
import { endReturned, returnListed } from './group-return.ts'
import { offerUnclaimed } from './group-unclaimed.ts'
import { assignedKeyHash, recordProgress, setTimer } from './key-holds.ts'
import { forgetDenials } from './key-owners.ts'
import type {
  JoinCommand,
  LeftResponse,
  Member,
  MemberDeclineCommand,
  MemberOpenCommand,
  MemberTrimCommand,
  MemberTrimmedResponse,
  OpenedResponse,
} from './types.ts'

/**
 * How long an ordered queue outlives its last clean member. That client may still be connected and about to join again,
 * as after an operator has deleted one of its messages. If it has left, its node ends the queue immediately.
 */
const REJOIN_MS = 30_000

const OFFLINE = { node: '', nodeIncarnation: 0, credit: 0, assigned: 0, waiting: 0, waitsFrom: 0 }
/** The credit of a new member whose client is connected, until it opens its feed. */
const OPENING = 1

/**
 * Maximum number of clean sessions that may consume from one shared subscription's queue. The limit exists because all
 * members are stored in one record, which is rewritten for every batch of commands.
 */
const TRANSIENT_MEMBERS_MAX = 1_000
/**
 * Maximum number of queue entries in one batched read. The batch is smaller if that many entries of average size would
 * exceed `READ_BYTES`.
 */
const READ_ENTRIES_MAX = 256
const READ_BYTES = 1024 * 1024

export function join(
  txn: InboxTxn,
  command: JoinCommand,
): (HasChildren & { type: 'joined'; incarnation: number; created: boolean }) | 'quota' {
  const inbox = txn.inbox(command.key)
  const isRoot = inbox.partition === 0
  if (!makeRoom(txn, command)) return 'quota'
  const created = inbox.queue.get() === null
  const opened = openOrCreateGroup(txn, command.key, command.limits)
  const { queue, group } = opened
  if (group.declared === undefined) applyGroupLimits(opened, command.limits)
  const { member: name, incarnation, options } = command
  if (isRoot) forgetEvicted(txn, command.key, name, incarnation)
  const member = group.members.find((each) => each.inbox === name)
  if (member === undefined && name !== NO_MEMBER) {
    group.members.push({ ...offlineMember(name, incarnation, options), credit: command.isConnected ? OPENING : 0 })
    if (isRoot) txn.count.members++
  } else if (member !== undefined && member.incarnation <= incarnation) {
    if (member.incarnation < incarnation) member.attachment = 0
    member.incarnation = incarnation
    member.options = options
  }
  return {
    type: 'joined',
    incarnation: queue.incarnation,
    created,
    ...childrenField(inbox.partition, group.division),
  }
}

export function offlineMember(inbox: string, incarnation: number, options: GroupMember['options']): GroupMember {
  return { inbox, incarnation, options, connection: '', attachment: 0, ...OFFLINE }
}

/**
 * Returns whether a joining member fits into the group's limit, after removing the idle members that joined first if
 * necessary. Such a member keeps its subscription, and joins again when its client connects. The partitions of a divided
 * group must keep the same members, so they remove those that the command names.
 */
function makeRoom(txn: InboxTxn, { key, member, limits, evicts, replaces, extension }: JoinCommand): boolean {
  const inbox = txn.inbox(key)
  const group = inbox.group.get()
  if (group === null || limits.filtersMax === 0 || group.members.some((each) => each.inbox === member)) return true
  const persistent = group.members.filter((each) => !isTransientMember(each))
  const excess = persistent.length + 1 - limits.filtersMax
  const isRoot = inbox.partition === 0
  const idle = evicts ? persistent.filter(isIdle) : []
  const named = new Set(replaces)
  const evicted = new Set(
    group.division === undefined ? idle.slice(0, Math.max(0, excess)) : idle.filter((each) => named.has(each.inbox)),
  )
  if (isRoot && evicted.size < excess) return false
  group.members = group.members.filter((each) => !evicted.has(each))
  if (isRoot) txn.count.members -= evicted.size
  if (isRoot && extension?.remembersEvicted) for (const each of evicted) rememberEvicted(txn, key, each)
  return true
}

/** Whether a member is offline, and no message waits for it. */
function isIdle({ connection, node, credit, assigned, waiting }: GroupMember): boolean {
  return connection === '' && assigned + waiting === 0 && !(node === '' && credit === OPENING)
}

export function leave(txn: InboxTxn, command: Keyed & { member: string; incarnation: number | null }): LeftResponse {
  const isRoot = txn.inbox(command.key).partition === 0
  if (isRoot) forgetEvicted(txn, command.key, command.member, command.incarnation)
  const opened = openGroup(txn, command.key)
  if (opened === null) return { type: 'left', endedIncarnation: null }
  const children = childrenField(opened.inbox.partition, opened.group.division)
  const member = opened.group.members.find((each) => each.inbox === command.member)
  if (command.member === NO_MEMBER && isAbandoned(opened.group))
    return { type: 'left', endedIncarnation: endGroup(txn, opened), ...children }
  // Ignore an outdated request to leave the shared subscription: it comes from an old session, and a newer session with
  // the same client id has joined since.
  if (member === undefined || (command.incarnation !== null && member.incarnation > command.incarnation)) {
    return { type: 'left', endedIncarnation: null, ...children }
  }
  const isLast = isRoot && opened.group.members.every((each) => each === member || isTransientMember(each))
  const evicted = isLast ? firstEvicted(txn, command.key) : null
  if (evicted !== null) {
    const successor = { ...evicted, limits: wholeLimitsOf(opened.queue, opened.group) }
    return { type: 'left', endedIncarnation: null, successor }
  }
  if (isRoot) txn.count.members--
  return { type: 'left', endedIncarnation: removeMember(txn, opened, member), ...children }
}

function isAbandoned({ members, declared }: SharedGroupRecord): boolean {
  return members.length === 0 && declared === undefined
}

export function setGroupLimits(
  txn: InboxTxn,
  { key, limits }: Keyed & { limits: InboxLimits },
): Status | (HasChildren & { type: 'limited' }) {
  const opened = openGroup(txn, key)!
  if (opened.group.declared === undefined) applyGroupLimits(opened, limits)
  const { division } = opened.group
  return division === undefined ? 'done' : { type: 'limited', ...childrenField(opened.inbox.partition, division) }
}

/**
 * Removes a member from a shared subscription. If that deletes the subscription, returns its incarnation number, which
 * distinguishes it from later ones of the same name. Otherwise returns null.
 */
function removeMember(txn: InboxTxn, opened: GroupContext, member: GroupMember): number | null {
  takeOffline(txn, opened, member)
  const bound = assignedTo(opened, member).map(({ sequence }) => sequence)
  endEntries(txn, opened, member, bound)
  opened.group.members.splice(opened.group.members.indexOf(member), 1)
  const mayRejoin = isTransientMember(member) && opened.group.handover !== undefined
  if (!mayRejoin || !isAbandoned(opened.group)) return assignOrEnd(txn, opened)
  assignAll(txn, opened)
  setTimer(txn, opened, Math.ceil(txn.nowMs) + REJOIN_MS)
  return null
}

/**
 * Assigns a shared subscription's waiting messages to its members and returns null. If no member needs the queue any
 * more, deletes the subscription instead and returns its incarnation number.
 */
function assignOrEnd(txn: InboxTxn, opened: GroupContext): number | null {
  const { members, division, declared, handover } = opened.group
  // An empty partition stays for clean members, because the others may have a backlog. An ordered one tracks their keys.
  const isDrained = opened.queue.messages === 0 && division === undefined && handover === undefined
  // Clean members have not joined a child that was never read, so it waits for them until the root has ended.
  const isUnread = opened.inbox.partition > 0 && opened.queue.messages > 0 && !opened.group.followsDemand
  const isUnused = members.length === 0 ? !isUnread : isDrained && members.every(isTransientMember)
  if (isUnused && declared === undefined) return endGroup(txn, opened)
  assignAll(txn, opened)
  return null
}

export function endGroup(txn: InboxTxn, { inbox, queue, group }: GroupContext): number {
  const bounds = partsBounds(inbox.key, queue.incarnation)
  if (queue.tail + queue.publishers > 0) txn.deleteRange(bounds.start, bounds.end)
  txn.count.messages -= storedMessages(queue)
  txn.count.bytes -= storedBytes(queue)
  const { messages: count } = queue
  if (count > 0) txn.effects.push({ type: 'dropped', key: inbox.key, reason: 'session-ended', count })
  if (count > 0 && group.declared === undefined) txn.effects.push({ type: 'abandoned', key: inbox.key, count })
  inbox.deleteQueue()
  inbox.group.set(null)
  return queue.incarnation
}

/**
 * Starts or restarts delivery from a shared subscription's queue to one member. Returns the queue entries that are
 * already assigned to the member, and starts assigning new ones to it.
 */
export function openMember(txn: InboxTxn, command: MemberOpenCommand): OpenedResponse | Status | 'quota' {
  if (!admit(txn, command.node, command.nodeIncarnation)) return 'conflict'
  const opened = openGroup(txn, command.key)
  let member = opened?.group.members.find((each) => each.inbox === command.member)
  if (opened !== null && member === undefined && isTransientMember({ inbox: command.member })) {
    const { members } = opened.group
    if (members.filter(isTransientMember).length >= TRANSIENT_MEMBERS_MAX) return 'quota'
    member = offlineMember(command.member, 0, UNCHANGED)
    members.push(member)
  }
  if (opened === null || member === undefined || command.incarnation > member.incarnation) return 'none'
  if (command.incarnation < member.incarnation || command.attachment < member.attachment) return 'conflict'
  if (opened.group.declared === undefined) setOrder(txn, opened, command.isListedOrdered === true, command.orderBy)
  if (command.handover !== undefined && isOrdered(opened)) applyTerms(txn, opened, member, command.handover)
  const wasOffline = member.connection === ''
  const isUpToDate = command.isUpToDate === true && member.connection === command.connection
  const held = new Set(member.connection === command.connection ? command.held : [])
  if (member.connection !== command.connection) {
    if (opened.group.declared !== undefined) member.openedAtMs = Math.floor(txn.nowMs)
    returnEntries(txn, opened, member)
    forgetDenials(opened.group, member)
    offerUnclaimed(txn, opened)
    if (opened.group.followsDemand) {
      member.progress = 'steady'
      member.awaitedAcks = 0
      if (isOrdered(opened) && opened.group.handover === undefined) beginJoining(opened, member)
    }
  }
  member.connection = command.connection
  member.silentConnection &&= undefined
  member.attachment = command.attachment
  member.node = command.node
  member.nodeIncarnation = command.nodeIncarnation
  opened.inbox.reportsHolders = true
  member.credit = command.credit
  if (wasOffline) rebalanceBacklogs(txn, opened, onlineMembers(opened.group), member)
  const listed = isUpToDate ? [] : assignedTo(opened, member).filter(({ sequence }) => !held.has(sequence))
  const owed = listed.map((each) => assignedEntry(txn, opened, member, each))
  assignAll(txn, opened)
  const response: OpenedResponse = { type: 'opened', owed: owed.filter((entry) => entry !== null) }
  if (opened.group.followsDemand && !isUpToDate) response.listedAtMs = txn.nowMs
  const { division } = opened.group
  if (division === undefined) return response
  const { depth, readableDepth, cut } = division
  return {
    ...response,
    children: childrenOf(opened.inbox.partition, readableDepth),
    cut: depth === readableDepth ? cut : 0,
  }
}

export function closeMember(
  txn: InboxTxn,
  command: Member & { type: 'member-close' | 'member-timeout' },
): Status | LeftResponse {
  const isTransient = isTransientMember({ inbox: command.member })
  const hasTimedOut = command.type === 'member-timeout'
  if (!hasTimedOut) forgetSilentConnection(txn, command)
  const mayBeSilent = isTransient && !hasTimedOut
  const found = findMember(txn, command) ?? (mayBeSilent ? findMember(txn, { ...command, connection: '' }) : null)
  if (found === null) return 'none'
  const { opened, member } = found
  if (!isTransient && member.connection === '') return 'done'
  if (isTransient) {
    // A silent member stays listed without its connection, because an undeclared queue ends with its last member.
    if (!hasTimedOut || opened.group.declared !== undefined) return closeTransient(txn, opened, member)
    // No other member could take its keys, and it may only have omitted a PUBACK.
    if (onlineMembers(opened.group).length === 1) return 'conflict'
  }
  takeOffline(txn, opened, member, hasTimedOut)
  if (command.extension?.staysConnected) {
    opened.group.extension ??= {}
    member.silentConnection = command.connection
  }
  assignAll(txn, opened)
  return 'done'
}

/** Records that a silent member's client has left. The command names no connection if the client's node was fenced. */
function forgetSilentConnection(txn: InboxTxn, { key, member: name, connection }: Member): void {
  const member = openGroup(txn, key)?.group.members.find((each) => each.inbox === name)
  if (member?.silentConnection === undefined || (connection !== '' && connection !== member.silentConnection)) return
  member.silentConnection = undefined
  txn.inbox(key).reportsHolders = true
}

/**
 * Removes a member that has a clean session from a shared subscription. If the delivery of a QoS 2 message to this
 * member has begun, the message is not passed to another member [MQTT-4.8.2-5].
 */
function closeTransient(txn: InboxTxn, opened: GroupContext, member: GroupMember): Status | LeftResponse {
  const { inbox, queue } = opened
  const { length: count } = assignedTo(opened, member).filter(({ packetId, sequence }) => {
    const value = packetId === 0 ? undefined : txn.entry(inbox, queue.incarnation, sequence)
    return value !== undefined && !isReleased(value)
  })
  if (count > 0) txn.effects.push({ type: 'dropped', key: inbox.key, reason: 'session-ended', count })
  return doneOrEnded(removeMember(txn, opened, member))
}

function doneOrEnded(endedIncarnation: number | null): Status | LeftResponse {
  return endedIncarnation === null ? 'done' : { type: 'left', endedIncarnation }
}

export function trimMember(txn: InboxTxn, command: MemberTrimCommand): Status | LeftResponse | MemberTrimmedResponse {
  const found = findMember(txn, command)
  if (found === null) return 'conflict'
  const unassigned = endEntries(txn, found.opened, found.member, command.sequences)
  // A repeated command deletes nothing, and so counts nothing.
  countQos0(
    txn,
    found.opened.group,
    Math.min(command.extension?.sentAtQos0 ?? 0, command.sequences.length - unassigned.length),
  )
  if (command.demand !== undefined) {
    for (const sequence of unassigned) endReturned(txn, found.opened, sequence)
    returnListed(txn, found.opened, found.member, command.demand.returned)
    // In an unordered group, a backlog holds only declined entries, which another member may be able to take.
    const hasStalled = command.demand.progress === 'stalled' && found.member.progress !== 'stalled'
    if (hasStalled && !isOrdered(found.opened)) returnBacklog(txn, found.opened, found.member)
    recordDemand(found.opened, found.member, command.demand, command.sequences)
  }
  recordProgress(txn, found.opened.group, found.member, command.sequences)
  const { division } = found.opened.group
  if (division?.assignedAtMs && command.sequences.some((sequence) => sequence <= division.cut))
    division.assignedAtMs = 0
  const ended = assignOrEnd(txn, found.opened)
  if (ended !== null || command.demand === undefined) return doneOrEnded(ended)
  const { group } = found.opened
  return {
    type: 'member-trimmed',
    load: loadOf(found.opened.queue, unassignedCount(found.opened)),
    ...((group.extension?.pauseMs !== undefined || awaitsSuccess(group)) && { hasPause: true }),
  }
}

function countQos0(txn: InboxTxn, group: SharedGroupRecord, count: number): void {
  if (count === 0) return
  const sentAtQos0 = (group.extension?.sentAtQos0 ?? 0) + count
  group.extension = { ...group.extension, sentAtQos0, qos0AtMs: Math.floor(txn.nowMs) }
}

/**
 * Moves the keys whose holds have timed out, or ends a queue that no member has rejoined. A timer with a number ends the
 * wait of that suspect instead, or begins a probe.
 */
export function handoverDue(txn: InboxTxn, { key }: InboxState, command: DueCommand): Status {
  const opened = openGroup(txn, key)
  if (opened === null) return 'none'
  if (command.number === PROBE_TIMER) {
    if (!beginProbe(opened, onlineMembers(opened.group), command.dueMs)) return 'none'
    assignAll(txn, opened)
    return 'done'
  }
  const { handover, pins } = opened.group
  const timed = command.number === 0 ? handover : pins?.find(({ sequence }) => sequence === command.number)
  if (timed?.dueMs !== command.dueMs) return 'none'
  timed.dueMs = 0
  if (isAbandoned(opened.group)) endGroup(txn, opened)
  else assignAll(txn, opened)
  return 'done'
}

export function declineEntry(txn: InboxTxn, command: MemberDeclineCommand): Status | 'dropped' {
  const found = findMember(txn, command)
  if (found === null) return 'conflict'
  const response = decline(txn, found.opened, found.member, command)
  assignAll(txn, found.opened)
  return response
}

/**
 * Stores how far the delivery of a shared subscription's queued message has got. Called with the packet id before the
 * PUBLISH is sent, and again once the client has sent PUBREC.
 */
export function bind(
  txn: InboxTxn,
  command: Member & { sequence: number; packetId: number; released: boolean },
): Status {
  const found = findMember(txn, command)
  if (found === null) return 'conflict'
  const { opened, member } = found
  const assignments = assignmentsOf(opened, member)
  const boundTo = assignments.packetId(command.sequence)
  if (boundTo === undefined) return 'none'
  // The release deletes the message, but many clients process it only after the PUBREL, so its key must stay known.
  const isRepeat = boundTo > 0 && boundTo === command.packetId
  const keepsKey = (command.released || isRepeat) && opened.group.handover !== undefined
  const keyHash = keepsKey ? assignedKeyHash(txn, opened, member, command.sequence) : undefined
  assignments.bind(command.sequence, command.packetId, keyHash)
  if (command.released) txn.releaseEntry(opened.inbox, opened.queue, command.sequence)
  return 'done'
}

export function openOrCreateGroup(txn: InboxTxn, key: Uint8Array, limits: InboxLimits): GroupContext {
  const inbox = txn.inbox(key)
  const queue = inbox.queue.get() ?? newQueueState(nextIncarnation(txn), toQueueLimits(limits))
  const group: SharedGroupRecord = inbox.group.get() ?? { members: [], turn: 0, returned: 0 }
  if (inbox.partition > 0) group.division ??= newDivision(inbox.partition, limits)
  inbox.queue.set(queue)
  inbox.group.set(group)
  return { inbox, queue, group }
}

export function openGroup(txn: InboxTxn, key: Uint8Array): GroupContext | null {
  const inbox = txn.inbox(key)
  const queue = inbox.queue.get()
  const group = inbox.group.get()
  if (queue === null || group === null) return null
  inbox.queue.set(queue)
  inbox.group.set(group)
  return { inbox, queue, group }
}

export function findMember(txn: InboxTxn, command: Member): { opened: GroupContext; member: GroupMember } | null {
  const opened = openGroup(txn, command.key)
  const member = opened?.group.members.find((each) => each.inbox === command.member)
  if (opened === null || member === undefined || member.connection !== command.connection) return null
  return { opened, member }
}

function assignedEntry(txn: InboxTxn, opened: GroupContext, member: GroupMember, each: Assigned): FeedEntry | null {
  const value = txn.entry(opened.inbox, opened.queue.incarnation, each.sequence)
  if (value === undefined) return null
  return forMember(
    withGroupQos(opened.group, decodeEntry(each.sequence, each.packetId, each.packetId > 0, value)),
    member,
  )
}

/**
 * Deletes the messages that a member has fully acknowledged from a shared subscription's queue. Returns those that it
 * skipped, because they are not assigned to this member.
 *
 * A message outside the blocks of `assignments.ts` must first be read to learn its size. These reads are batched,
 * because single reads would cost more than all other work for a message (bench: `persistent-shared`).
 */
function endEntries(txn: InboxTxn, opened: GroupContext, member: GroupMember, sequences: readonly number[]): number[] {
  const { inbox, queue } = opened
  const assignments = assignmentsOf(opened, member)
  const averageBytes = Math.max(1, queue.bytes) / Math.max(1, queue.messages)
  const step = Math.min(READ_ENTRIES_MAX, Math.ceil(READ_BYTES / averageBytes))
  const isAssigned = (sequence: number): boolean => assignments.packetId(sequence) !== undefined
  const skipped: number[] = []
  for (let from = 0; from < sequences.length; from += step) {
    const part = sequences.slice(from, from + step)
    const sizes = part.map((sequence) => assignments.takeFromBlock(sequence))
    const others = part.filter((_, i) => sizes[i] === 0)
    assignments.load(others)
    inbox.entries(queue.incarnation).load(others.filter(isAssigned))
    for (let i = 0; i < part.length; i++) {
      const sequence = part[i]!
      if (sizes[i] === 0 && !isAssigned(sequence)) {
        skipped.push(sequence)
        continue
      }
      if (sizes[i] === 0) assignments.delete(sequence)
      member.assigned--
      txn.removeEntry(inbox, queue, sequence, sizes[i] || null)
    }
  }
  return skipped
}
