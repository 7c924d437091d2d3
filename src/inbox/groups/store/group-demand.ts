/** Shares a group's messages by the speed that each member's node reports (since 0.4.0). */

import { capacityOf, type GroupContext } from './group-entries.ts'
import type { GroupMember } from './group-record.ts'
import type { MemberDemand } from './types.ts'

/**
 * A stalled member gets this many more entries if all others are full. One that has merely omitted an acknowledgement
 * then shows that it still works.
 */
const TRIAL_ENTRIES = 2

export function recordDemand(
  { group }: GroupContext,
  member: GroupMember,
  { credit, progress, returned }: MemberDemand,
  acknowledged: readonly number[],
): void {
  group.followsDemand = true
  member.credit = credit
  if (member.progress !== 'stalled' || returned.length + acknowledged.length > 0) {
    member.stalledCredit = member.assigned + TRIAL_ENTRIES
  }
  if (member.progress !== 'joining') member.progress = progress
  member.awaitedAcks = progress === 'stalled' ? 0 : Math.max(0, (member.awaitedAcks ?? 0) - acknowledged.length)
}

/** Where no member is steady, a stalled one is probably collecting a batch, and gets its whole credit. */
function isSteady({ progress = 'steady' }: GroupMember): boolean {
  return progress === 'steady'
}

/** Returns how many more entries the members of an unordered group can take together. */
export function totalCapacity(opened: GroupContext, online: readonly GroupMember[]): number {
  const hasSteady = online.some(isSteady)
  let total = 0
  for (const member of online) {
    let capacity = capacityOf(opened, member, online.length)
    if (hasSteady && member.progress === 'stalled')
      capacity = Math.min(capacity, member.stalledCredit! - member.assigned)
    total += Math.max(0, capacity)
  }
  return total
}

/** Counts the queued messages that no member has. */
export function unassignedCount({ queue, group }: GroupContext): number {
  return group.members.reduce((rest, { assigned }) => rest - assigned, queue.messages)
}

/** Returns the member with the least unacknowledged work that has capacity. Equal members take turns. */
export function chooseLeastLoaded(opened: GroupContext, online: readonly GroupMember[]): GroupMember | null {
  const { group } = opened
  const hasSteady = online.some(isSteady)
  let chosen = -1
  let least = Number.POSITIVE_INFINITY
  for (let i = 0; i < online.length && least > 0; i++) {
    const at = (group.turn + i) % online.length
    const member = online[at]!
    const isLastResort = hasSteady && member.progress === 'stalled'
    if (isLastResort && member.assigned >= member.stalledCredit!) continue
    const load = isLastResort ? Number.MAX_SAFE_INTEGER : member.assigned
    if (load >= least || capacityOf(opened, member, online.length) <= 0) continue
    chosen = at
    least = load
  }
  if (chosen < 0) return null
  group.turn = (chosen + 1) % online.length
  return online[chosen]!
}
