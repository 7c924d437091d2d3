/**
 * Divides a partition of a group's queue in two (since 0.4.0). No entry moves:
 *
 * 1. `plan`: from now on, members join and leave the child too. The caller adds the present members to it.
 * 2. `cut`: the partition rejects inserts that name its old depth, so their nodes send them again by the new one.
 * 3. Release: members are notified to read the child, once the entries from before the cut cannot be overtaken.
 */

import { BY_PUBLISHER, type OrderBy } from '../../../domain/group-order.ts'
import type { Reader } from '../../../kv/range/coprocessor.ts'
import type { InboxLimits } from '../../contract.ts'
import {
  assignedTo,
  type GroupContext,
  isOrdered,
  onlineMembers,
  returnedEntries,
  unplacedCount,
} from '../../groups/store/group-entries.ts'
import { awaitsAcknowledgement } from '../../groups/store/group-legacy-order.ts'
import { waitingFor } from '../../groups/store/group-ordered.ts'
import {
  type Division,
  NO_MEMBER,
  readGroup,
  type SharedGroupRecord,
  UNCHANGED,
  WHOLE_SHARE,
} from '../../groups/store/group-record.ts'
import type { DeclareCommand, JoinCommand } from '../../groups/store/types.ts'
import type { QueueState } from '../../queue/store/queue-record.ts'
import { applyLimits } from '../../queue/store/refusal.ts'
import type { HasChildren, Status } from '../../store/command.ts'
import { isTransientMember, nameOf, sequenceOf } from '../../store/schema.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { childrenOf, firstDepth, partitionIn } from './partitions.ts'

/** One step of dividing the partition of a group's queue that has this depth (since 0.4.0). */
export interface DivideCommand {
  type: 'divide'
  key: Uint8Array
  step: 'plan' | 'cut'
  depth: number
}

export interface PlannedResponse {
  type: 'planned'
  members: Pick<JoinCommand, 'member' | 'incarnation' | 'options'>[]
  limits: InboxLimits
  definition?: Pick<DeclareCommand, 'declared' | 'orderBy' | 'extension'>
}

/** An entry is overdue once twice as many later ones were distributed as the members have at present, and this many more. */
const OVERDUE_SLACK = 4_096

export function newDivision(
  partition: number,
  { messagesMax, bytesMax }: Pick<InboxLimits, 'messagesMax' | 'bytesMax'>,
): Division {
  const depth = firstDepth(partition)
  const depths = { depth, plannedDepth: depth, readableDepth: depth }
  return { ...depths, cut: 0, assignedAtMs: 0, share: WHOLE_SHARE / 2 ** depth, messagesMax, bytesMax }
}

/** Returns the field with which a response names a partition's children. It is absent in an undivided group. */
export function childrenField(partition: number, division: Division | undefined): { children?: number[] } {
  return division === undefined ? {} : { children: childrenOf(partition, division.plannedDepth) }
}

/** Reads the children of a divided queue's partition, for the result of a query. */
export function readChildren(key: Uint8Array, reader: Reader): HasChildren {
  return childrenField(partitionIn(nameOf(key)), readGroup(reader, key)?.division)
}

/** Replaces a group's limits. A partition applies its share of them. */
export function applyGroupLimits(opened: GroupContext, limits: InboxLimits): void {
  applyLimits(opened.queue, limits)
  const { division } = opened.group
  if (division === undefined) return
  division.messagesMax = limits.messagesMax
  division.bytesMax = limits.bytesMax
  applyShare(opened, division.share)
}

export function applyShare({ queue, group }: GroupContext, share: number): void {
  const division = group.division!
  division.share = share
  const part = (limit: number): number => Math.max(1, Math.floor(limit * (share / WHOLE_SHARE)))
  queue.limits = { ...queue.limits, messagesMax: part(division.messagesMax), bytesMax: part(division.bytesMax) }
}

/** Each step names the depth before the division, so a repeated or late one changes nothing. */
export function divide(opened: GroupContext, { step, depth }: DivideCommand): Status | PlannedResponse {
  const { inbox, queue, group } = opened
  if (step === 'plan' && wouldDelayChild(opened)) return 'none'
  if (step === 'plan') group.division ??= newDivision(inbox.partition, queue.limits)
  const { division } = group
  if (division?.depth !== depth || division.readableDepth !== depth) return 'none'
  if (step === 'cut') {
    division.depth = division.plannedDepth
    division.cut = queue.tail
    division.assignedAtMs = 0
    return 'done'
  }
  division.plannedDepth = depth + 1
  const members = group.members
    .filter((member) => !isTransientMember(member))
    .map(({ inbox: member, incarnation, options }) => ({ member, incarnation, options }))
  // Clean members join the child themselves, so it is created without a member.
  if (members.length === 0 && group.handover !== undefined && group.declared === undefined)
    members.push({ member: NO_MEMBER, incarnation: 0, options: UNCHANGED })
  return {
    type: 'planned',
    members,
    limits: wholeLimitsOf(queue, group),
    ...(group.declared && {
      definition: {
        declared: group.declared,
        orderBy: declaredOrderOf(group),
        ...(group.extension && {
          extension: {
            requireAcks: group.extension.requireAcks === true,
            ...(group.extension.skipsPause && { skipsPause: true }),
          },
        }),
      },
    }),
  }
}

/** Returns the limits of the whole group, given one of its partitions. */
export function wholeLimitsOf({ limits }: QueueState, { division }: SharedGroupRecord): InboxLimits {
  const { messagesMax, bytesMax } = division ?? limits
  const dropPolicy = limits.refuses ? 'refuse' : limits.dropNewest ? 'newest' : 'oldest'
  return { messagesMax, bytesMax, dropPolicy, queueQos0: limits.queueQos0, filtersMax: 0 }
}

export function declaredOrderOf({ isListedOrdered, orderBy = BY_PUBLISHER }: SharedGroupRecord): OrderBy | null {
  return isListedOrdered ? orderBy : null
}

export function releaseChildIfDue(txn: InboxTxn, opened: GroupContext): void {
  const { inbox, queue, group } = opened
  const { division } = group
  if (division === undefined || division.readableDepth === division.depth) return
  if (Math.max(queue.window, queue.droppedTo) < division.cut) return
  if (isOrdered(opened) && holdsOlder(txn, opened, division)) return
  division.readableDepth = division.depth
  for (const { connection } of onlineMembers(group)) txn.effects.push({ type: 'divided', name: inbox.name, connection })
}

/** Whether entries from before the cut are waiting, or are unacknowledged and have not timed out. */
function holdsOlder(txn: InboxTxn, opened: GroupContext, division: Division): boolean {
  const online = onlineMembers(opened.group)
  const isOlder = ({ key }: { key: Uint8Array }): boolean => sequenceOf(key) <= division.cut
  const isWaiting =
    (unplacedCount(opened.group) > 0 && returnedEntries(txn, opened, 1).some(isOlder)) ||
    [...online, opened.group.unclaimed].some(
      (backlog) => backlog?.waiting && waitingFor(txn, opened, backlog, 1).some(isOlder),
    )
  division.assignedAtMs = isWaiting ? 0 : division.assignedAtMs || Math.ceil(txn.nowMs)
  if (isWaiting) return true
  const { handover } = opened.group
  if (handover === undefined) return awaitsAcknowledgement(txn, opened, division)
  if (handover.holds.some(({ entries }) => entries[0]!.sequence <= division.cut)) return true
  const hasTimedOut = handover.timeoutMs > 0 && txn.nowMs - division.assignedAtMs >= handover.timeoutMs
  // A silent member is about to time out itself, and the entries that it then returns must go first.
  const awaited = hasTimedOut ? online.filter(({ progress }) => progress === 'stalled') : online
  return awaited.some((member) => assignedTo(opened, member).some(({ sequence }) => sequence <= division.cut))
}

/**
 * Whether an ordered group's child would probably wait long for its release. All its keys wait together, so an omitted
 * acknowledgement would stop them until the timeout, or permanently if there is none.
 */
function wouldDelayChild(opened: GroupContext): boolean {
  const { handover, members, returned } = opened.group
  if (handover === undefined) return false
  if (handover.timeoutMs === 0 || opened.group.unclaimed?.waiting || opened.group.aside) return true
  const distributed = members.reduce((sum, { assigned }) => sum + assigned, returned)
  const overdue = opened.queue.window - 2 * distributed - OVERDUE_SLACK
  const entries = [
    ...handover.holds.flatMap((hold) => hold.entries),
    ...onlineMembers(opened.group).flatMap((member) => assignedTo(opened, member)),
  ]
  return entries.some(({ sequence }) => sequence < overdue)
}
