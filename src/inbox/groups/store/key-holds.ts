/**
 * A member *holds* an ordering key while it has unacknowledged entries of that key, but does not own it. Holds are found
 * by reading the assigned entries when owners change, so a stable group tracks no keys.
 */

import { isKeyAside } from '../../dead-letters/store/aside-jobs.ts'
import { pinOfKey } from '../../dead-letters/store/suspect-pins.ts'
import { isReleased } from '../../queue/store/queue-entry-codec.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { arm, disarm } from '../../timers/store/timers.ts'
import { assignedTo, assignmentsOf, type GroupContext, orderingKeyIn, unassign } from './group-entries.ts'
import type { GroupMember, SharedGroupRecord } from './group-record.ts'
import type { Hold } from './handover-record.ts'
import { hashKey } from './rendezvous.ts'

const cachedKeys = new WeakMap<readonly Hold[], ReadonlySet<number>>()

/** A key also waits with a suspect that has no member yet, and with a job that has stepped aside. */
export function isHeld(group: SharedGroupRecord, keyHash: number): boolean {
  const { holds } = group.handover!
  if (holds.length > 0 && keysOf(holds).has(keyHash)) return true
  return pinOfKey(group, keyHash)?.connection === '' || isKeyAside(group, keyHash)
}

export function keysOf(holds: readonly Hold[]): ReadonlySet<number> {
  let keys = cachedKeys.get(holds)
  if (keys === undefined) {
    keys = new Set(holds.flatMap(({ entries }) => entries.map(({ keyHash }) => keyHash)))
    cachedKeys.set(holds, keys)
  }
  return keys
}

/** Returns the key of an assigned entry. It is unknown if the entry was released before 0.5.0, or by an operator. */
export function assignedKeyHash(
  txn: InboxTxn,
  opened: GroupContext,
  member: GroupMember,
  sequence: number,
): number | undefined {
  const value = txn.entry(opened.inbox, opened.queue.incarnation, sequence)
  if (value === undefined || isReleased(value)) return assignmentsOf(opened, member).keyHash(sequence)
  return hashKey(orderingKeyIn(opened.group, value))
}

/** Begins a hold for the member's entries that are in none yet. */
export function addHold(
  txn: InboxTxn,
  opened: GroupContext,
  member: GroupMember,
  isExempt?: (keyHash: number) => boolean,
): void {
  if (member.assigned === 0) return
  const handover = opened.group.handover!
  const earlier = handover.holds.flatMap((hold) => (hold.member === member.inbox ? hold.entries : []))
  const known = new Set(earlier.map(({ sequence }) => sequence))
  const assigned = assignedTo(opened, member)
  const entries = assigned.flatMap(({ sequence }) => {
    const keyHash = known.has(sequence) ? undefined : assignedKeyHash(txn, opened, member, sequence)
    return keyHash === undefined || isExempt?.(keyHash) ? [] : { sequence, keyHash }
  })
  if (entries.length === 0) return
  const hold = { member: member.inbox, cut: assigned.at(-1)!.sequence, progressAtMs: Math.ceil(txn.nowMs), entries }
  handover.holds = [...handover.holds, hold]
}

/** Removes entries from the holds, and ends those of former members. */
export function releaseWhere(
  group: SharedGroupRecord,
  isReleasable: (member: GroupMember, entry: Hold['entries'][number], hold: Hold) => boolean,
): void {
  const handover = group.handover!
  if (handover.holds.length === 0) return
  const before = keysOf(handover.holds).size
  const members = new Map(group.members.map((member) => [member.inbox, member]))
  handover.holds = handover.holds.filter((hold) => {
    const member = members.get(hold.member)
    hold.entries = member === undefined ? [] : hold.entries.filter((entry) => !isReleasable(member, entry, hold))
    return hold.entries.length > 0
  })
  if (keysOf(handover.holds).size < before) handover.needsPlacement = true
}

/** Restarts the timeout while a member works through the entries that it had, however many are ahead of the held ones. */
export function recordProgress(
  txn: InboxTxn,
  { handover }: SharedGroupRecord,
  member: GroupMember,
  acknowledged: readonly number[],
): void {
  if (handover === undefined) return
  for (const hold of handover.holds) {
    if (hold.member !== member.inbox || acknowledged.every((sequence) => sequence > hold.cut)) continue
    hold.progressAtMs = Math.ceil(txn.nowMs)
  }
}

/** Releases the entries that are no longer assigned, and those that have timed out, which return if their QoS allows it. */
export function releaseFinished(txn: InboxTxn, opened: GroupContext): void {
  const { timeoutMs } = opened.group.handover!
  releaseWhere(opened.group, (member, { sequence }, { progressAtMs }) => {
    const packetId = assignmentsOf(opened, member).packetId(sequence)
    if (packetId === undefined) return true
    if (timeoutMs === 0 || txn.nowMs < progressAtMs + timeoutMs) return false
    unassign(txn, opened, member, [{ sequence, packetId }])
    return true
  })
}

/** Sets the group's timer for the earliest timeout. Progress leaves it alone, so it may fire early. */
export function scheduleTimeout(txn: InboxTxn, opened: GroupContext): void {
  const { handover, members, declared } = opened.group
  // The timer of such a queue ends it.
  if (members.length === 0 && declared === undefined) return
  const { holds, timeoutMs, dueMs: before } = handover!
  let dueMs = 0
  if (timeoutMs > 0 && holds.length > 0) {
    dueMs = before > txn.nowMs ? before : Number.POSITIVE_INFINITY
    for (const { progressAtMs } of holds) dueMs = Math.min(dueMs, progressAtMs + timeoutMs)
  }
  setTimer(txn, opened, dueMs)
}

/** Replaces the group's timer. 0 removes it. */
export function setTimer(txn: InboxTxn, { inbox, group }: GroupContext, dueMs: number): void {
  const handover = group.handover!
  const before = handover.dueMs
  if (dueMs === before) return
  if (before > 0) disarm(txn, { dueMs: before, kind: 'handover', number: 0, start: inbox.key })
  if (dueMs > 0) arm(txn, { dueMs, kind: 'handover', number: 0, start: inbox.key })
  handover.dueMs = dueMs
}
