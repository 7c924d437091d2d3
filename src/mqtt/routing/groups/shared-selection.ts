import { FNV_OFFSET, hashText, pickByRendezvous } from '../../../base/bytes/hash.ts'
import { type OrderBy, orderingKey } from '../../../domain/group-order.ts'
import type { DeclineReason } from '../../../inbox/index.ts'
import type { LocalTarget, Subscriber } from '../clean/subscriber.ts'
import type { LocalGroup } from '../lookup/local-table.ts'
import type { Publication } from '../publication.ts'
import { fitsMember } from './packet-limit.ts'

/** The number of members with capacity whose backlogs are compared. It bounds the work per message in a large group. */
const CANDIDATES_MAX = 8
/** If all others are full, a stalled member gets up to this many messages, because it may only have omitted a PUBACK. */
const TRIAL_MESSAGES = 3
/** Added to a backlog to rank a member behind all that lack it. */
const PENALTY = 2 ** 32

/**
 * Chooses which member of a shared subscription on this node gets the next message.
 *
 * In an unordered group, it is the one with the smallest backlog. In an ordered group, the member is chosen by
 * rendezvous hashing of the ordering key. A key thus stays with one member, and few keys move when members
 * join or leave. Members that are suspended for not acknowledging messages are left out of the hashing.
 * @param ignoreCapacity true to choose a member even if none has capacity
 * @param ordered also true for a `$share` group that the tenant lists in `orderedGroups`
 */
export function pickLocalMember(
  group: LocalGroup,
  key: string,
  ignoreCapacity: boolean,
  ordered: boolean = group.ordered,
): LocalTarget | null {
  const members = group.members
  if (members.length === 0) return null
  if (ordered) return pickByRendezvous(activeMembers(group), hashName(key, FNV_OFFSET), scoreOf)
  let chosen = -1
  let least = ignoreCapacity ? Number.POSITIVE_INFINITY : PENALTY
  for (let i = 0, candidates = 0; i < members.length && least > 0 && candidates < CANDIDATES_MAX; i++) {
    const at = (group.next + i) % members.length
    const rank = rankOf(group, members[at]!.subscriber)
    if (rank < PENALTY) candidates++
    if (rank >= least) continue
    chosen = at
    least = rank
  }
  group.next = (chosen + 1) % members.length
  return members[chosen] ?? null
}

/**
 * Chooses a member like {@link pickLocalMember}, among those that can take the message. If there is none, it chooses
 * among all, and that member reports the drop.
 * @param orderBy undefined for an unordered group
 */
export function pickAllowedMember(
  group: LocalGroup,
  message: Publication,
  ignoreCapacity: boolean,
  orderBy: OrderBy | undefined,
): LocalTarget | null {
  const ordered = orderBy !== undefined
  const key = ordered ? orderingKey(orderBy, message) : ''
  const chosen = pickLocalMember(group, key, ignoreCapacity, ordered)
  if (chosen === null || declineReason(chosen, message) === null) return chosen
  const members = group.members.filter((member) => declineReason(member, message) === null)
  if (members.length === 0) return chosen
  const suspended = new Set(members.flatMap(({ subscriber }) => (group.suspended.has(subscriber) ? subscriber : [])))
  return pickLocalMember({ ...group, members, suspended }, key, ignoreCapacity, ordered)
}

/** Returns why no member of this process can take the message, or null if one can. */
export function declinedByAll({ members }: LocalGroup, message: Publication): DeclineReason | null {
  let reason: DeclineReason | null = null
  for (const member of members) {
    reason = declineReason(member, message)
    if (reason === null) break
  }
  return reason
}

function declineReason(member: LocalTarget, message: Publication): DeclineReason | null {
  if (member.subscriber.mayReceive?.(message.topic, true) === false) return 'not-authorized'
  return fitsMember(message, member) ? null : 'too-large'
}

/** Whether every member of this process has stopped acknowledging. */
export function isStalled(group: LocalGroup): boolean {
  return group.members.every(({ subscriber }) => rankOf(group, subscriber) >= 2 * PENALTY)
}

/** Ranks members with capacity first, then full ones, stalled ones and suspended ones, each by their backlog. */
function rankOf({ members, suspended }: LocalGroup, subscriber: Subscriber): number {
  const { load, backlog = 0 } = subscriber
  if (suspended.size > 0 && suspended.has(subscriber)) return 3 * PENALTY + backlog
  const hasCredit = subscriber.credit() > 0
  // Beside a member that acknowledges in batches, a silent one is probably collecting its first batch.
  if (!load?.isStalled || members.find(isAcknowledging)?.subscriber.load?.isBatching) {
    return hasCredit ? backlog : PENALTY + backlog
  }
  return (hasCredit && load.sentSinceAck < TRIAL_MESSAGES ? PENALTY : 2 * PENALTY) + backlog
}

function isAcknowledging({ subscriber }: LocalTarget): boolean {
  return !subscriber.load?.isStalled
}

/**
 * Returns the members of a shared subscription that are not suspended for failing to acknowledge messages, or all
 * members if every one is suspended.
 */
function activeMembers({ members, suspended }: LocalGroup): readonly LocalTarget[] {
  if (suspended.size === 0 || suspended.size >= members.length) return members
  return members.filter(({ subscriber }) => !suspended.has(subscriber))
}

function scoreOf(member: LocalTarget, keyHash: number): number {
  return hashName(member.subscriber.clientId, keyHash)
}

function hashName(name: string, seed: number): number {
  let hash = hashText(name, seed)
  hash ^= hash >>> 16
  hash = Math.imul(hash, 0x7feb352d)
  return (hash ^ (hash >>> 15)) >>> 0
}
