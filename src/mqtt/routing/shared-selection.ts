import type { LocalGroup } from './local-table.ts'
import type { LocalTarget } from './subscriber.ts'

/**
 * Chooses the local member that gets the next message of a shared group.
 *
 * Unordered groups use round robin over the members with capacity. Ordered groups use rendezvous hashing of the
 * publisher over the members that are not suspended, so a publisher stays with one member and few publishers move when
 * membership changes.
 * @param ignoreCapacity true to choose a member even if none has capacity
 */
export function pickLocalMember(group: LocalGroup, publisher: string, ignoreCapacity: boolean): LocalTarget | null {
  const members = group.members
  if (members.length === 0) return null
  let chosen = -1
  if (group.ordered) chosen = rendezvous(group, publisher)
  else {
    for (let i = 0; i < members.length && chosen < 0; i++) {
      const candidate = (group.next + i) % members.length
      if (members[candidate]!.subscriber.credit() > 0) chosen = candidate
    }
    if (chosen < 0 && ignoreCapacity) chosen = group.next % members.length
    group.next = (chosen + 1) % members.length
  }
  if (chosen < 0) return null
  return members[chosen]!
}

/**
 * Picks the group member for a publisher by rendezvous (highest random weight) hashing. Source: Thaler and Ravishankar,
 * "A Name-Based Mapping Scheme for Rendezvous", 1996.
 */
function rendezvous(group: LocalGroup, publisher: string): number {
  let best = -1
  let bestWeight = -1
  const { members, suspended } = group
  const skipsSuspended = suspended.size > 0 && suspended.size < members.length
  for (let i = 0; i < members.length; i++) {
    if (skipsSuspended && suspended.has(members[i]!.subscriber)) continue
    const weight = hashText(members[i]!.subscriber.clientId, hashText(publisher, 0x811c9dc5))
    if (weight > bestWeight) {
      bestWeight = weight
      best = i
    }
  }
  return best
}

function hashText(text: string, seed: number): number {
  let hash = seed
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193)
  hash ^= hash >>> 16
  hash = Math.imul(hash, 0x7feb352d)
  return (hash ^ (hash >>> 15)) >>> 0
}
