/**
 * Applies a declared group's definition to one partition of its queue (since 0.5.0).
 *
 * A queue's versions only rise, also from a deleted definition to the next one, and `undeclare` leaves a tombstone with
 * its version. So a late command can neither bring a deleted group back, nor delete the messages of its successor.
 */

import { awaitsSuccess, releaseAside } from '../../dead-letters/store/aside-jobs.ts'
import { applyGroupLimits, childrenField, declaredOrderOf } from '../../partitions/store/group-division.ts'
import { childrenOf, firstDepth } from '../../partitions/store/partitions.ts'
import { REVOKED } from '../../queue/store/queue-record.ts'
import { isTransientMember } from '../../store/schema.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { disarm, groupTimers } from '../../timers/store/timers.ts'
import { endGroup, offlineMember, openGroup, openOrCreateGroup } from './group.ts'
import { assignAll, setOrder } from './group-assign.ts'
import { type GroupContext, isOnline, onlineMembers } from './group-entries.ts'
import { offerUnclaimed } from './group-unclaimed.ts'
import type { DeclareCommand, DeclareResponse, UndeclareCommand, UndeclaredResponse } from './types.ts'

/** Creates the partition if it does not exist. Otherwise it keeps its messages and members. */
export function declare(txn: InboxTxn, { key, declared, limits, orderBy, extension }: DeclareCommand): DeclareResponse {
  const inbox = txn.inbox(key)
  const tombstone = inbox.undeclared.get()
  const versionMin = inbox.group.get()?.declared?.version ?? (tombstone?.version ?? 0) + 1
  if (declared.version < versionMin) return { type: 'outdated', versionMin }
  if (tombstone !== null) inbox.undeclared.set(null)
  const opened = openOrCreateGroup(txn, key, limits)
  opened.group.declared = declared
  if (extension !== undefined)
    opened.group.extension = { ...opened.group.extension, requireAcks: extension.requireAcks === true }
  if (extension !== undefined) opened.queue.hasJobRules = true
  if (extension?.skipsPause) {
    opened.group.extension!.skipsPause = true
    if (awaitsSuccess(opened.group)) releaseAside(txn, opened)
  } else delete opened.group.extension?.skipsPause
  applyGroupLimits(opened, limits)
  // A member may have gained a permission without connecting again.
  if (opened.group.unclaimed?.waiting) offerUnclaimed(txn, opened)
  if (orderBy !== declaredOrderOf(opened.group)) {
    setOrder(txn, opened, orderBy !== null, orderBy ?? undefined)
    // The members open again, because they may have sent their handover terms before the queue was ordered.
    for (const { connection } of onlineMembers(opened.group))
      txn.effects.push({ type: 'divided', name: inbox.name, connection })
  }
  assignAll(txn, opened)
  const { incarnation } = opened.queue
  return { type: 'declared', incarnation, ...childrenField(inbox.partition, opened.group.division) }
}

/** Deletes the partition with its messages. A repeated command gets the same response, so its caller can continue. */
export function undeclare(txn: InboxTxn, command: UndeclareCommand): UndeclaredResponse | 'none' {
  const { key, version } = command
  const inbox = txn.inbox(key)
  if (version <= (inbox.group.get()?.declared?.version ?? 0)) return 'none'
  let tombstone = inbox.undeclared.get()
  if (tombstone === null || tombstone.version < version) {
    const opened = openGroup(txn, key)
    const depth = opened?.group.division?.plannedDepth ?? firstDepth(inbox.partition)
    tombstone = { version, incarnation: opened?.queue.incarnation ?? 0, depth }
    inbox.undeclared.set(tombstone)
    if (opened !== null) deletePartition(txn, opened, command)
  }
  return {
    type: 'undeclared',
    endedIncarnation: tombstone.incarnation,
    incarnation: inbox.queue.get()?.incarnation ?? null,
    children: childrenOf(inbox.partition, tombstone.depth),
  }
}

/**
 * The members' feeds end as after a purge. Persistent members are still subscribed, so they move to the empty queue of an
 * undeclared group.
 */
function deletePartition(txn: InboxTxn, opened: GroupContext, { key, limits }: UndeclareCommand): void {
  const { inbox, queue, group } = opened
  for (const { connection } of onlineMembers(group)) txn.effects.push({ type: 'edited', name: inbox.name, connection })
  // Replicas of earlier releases keep these timers until they are due.
  if (queue.hasJobRules) for (const timer of groupTimers(key, group)) disarm(txn, timer)
  endGroup(txn, opened)
  const persistent = group.members.filter((member) => !isTransientMember(member))
  if (inbox.partition > 0 || persistent.length === 0) return
  const next = openOrCreateGroup(txn, key, limits)
  // The sequence numbers continue, so that a late acknowledgement matches no new message.
  next.queue.tail = next.queue.window = queue.tail
  next.queue.head = queue.tail + 1
  next.group.members = persistent.map((member) => {
    const moved = offlineMember(member.inbox, member.incarnation, member.options)
    return isOnline(member) ? { ...moved, attachment: member.attachment + 1, credit: REVOKED } : moved
  })
}
