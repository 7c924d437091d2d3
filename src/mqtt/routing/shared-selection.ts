import { FNV_OFFSET, hashText, pickByRendezvous } from '../../base/hash.ts'
import type { LocalGroup } from './local-table.ts'
import type { LocalTarget } from './subscriber.ts'

/**
 * Chooses which member of a shared subscription on this node gets the next message.
 *
 * In an unordered group, the members that have capacity take turns. In an ordered group, the member is chosen by
 * rendezvous hashing of the publisher. A publisher thus stays with one member, and few publishers move when members
 * join or leave. Members that are suspended for not acknowledging messages are left out of the hashing.
 * @param ignoreCapacity true to choose a member even if none has capacity
 * @param ordered also true for a `$share` group that the tenant lists in `orderedGroups`
 */
export function pickLocalMember(
  group: LocalGroup,
  publisher: string,
  ignoreCapacity: boolean,
  ordered: boolean = group.ordered,
): LocalTarget | null {
  const members = group.members
  if (members.length === 0) return null
  if (ordered) return pickByRendezvous(activeMembers(group), hashName(publisher, FNV_OFFSET), scoreOf)
  let chosen = -1
  for (let i = 0; i < members.length && chosen < 0; i++) {
    const candidate = (group.next + i) % members.length
    if (members[candidate]!.subscriber.credit() > 0) chosen = candidate
  }
  if (chosen < 0 && ignoreCapacity) chosen = group.next % members.length
  group.next = (chosen + 1) % members.length
  if (chosen < 0) return null
  return members[chosen]!
}

/**
 * Returns the members of a shared subscription that are not suspended for failing to acknowledge messages, or all
 * members if every one is suspended.
 */
function activeMembers({ members, suspended }: LocalGroup): readonly LocalTarget[] {
  if (suspended.size === 0 || suspended.size >= members.length) return members
  return members.filter(({ subscriber }) => !suspended.has(subscriber))
}

function scoreOf(member: LocalTarget, publisherHash: number): number {
  return hashName(member.subscriber.clientId, publisherHash)
}

function hashName(name: string, seed: number): number {
  let hash = hashText(name, seed)
  hash ^= hash >>> 16
  hash = Math.imul(hash, 0x7feb352d)
  return (hash ^ (hash >>> 15)) >>> 0
}
