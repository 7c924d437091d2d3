import type { Random } from '../base/clock.ts'
import type { GroupMember } from './contract.ts'

export interface PickOptions {
  /** True for `$oshare`: every message of one publisher goes to the same member. */
  ordered: boolean
  /** Identifies the publisher. Used only for ordered groups. */
  publisherKey: string
  random: Random
  localNode: string
  /**
   * Returns how many more of the group's messages the node can accept (none if 0 or less). Not used for ordered groups.
   */
  creditOf: (node: string) => number
}

/**
 * The weight of a shared group's persistent queue when a receiver is picked at random. A node's weight is its number of
 * group members.
 */
const INBOX_WEIGHT = 1

/**
 * Selects the member of a shared group that receives a message, or null if no member has credit.
 *
 * Unordered groups pick at random, weighted by member count. The candidates are the group's inbox and the local node,
 * or all nodes with credit if the local node has none. Ordered groups use rendezvous hashing of the publisher and
 * ignore credit, because switching members would reorder messages. A member that joins or leaves moves only the
 * publishers that it gains or loses.
 */
export function pickMember(members: readonly GroupMember[], options: PickOptions): GroupMember | null {
  return options.ordered ? pickByRendezvous(members, options.publisherKey) : pickByCredit(members, options)
}

function pickByCredit(members: readonly GroupMember[], options: PickOptions): GroupMember | null {
  const { localNode, creditOf } = options
  const local = members.find((member) => member.kind === 'node' && member.node === localNode)
  const localOnly = local !== undefined && creditOf(localNode) > 0
  let total = 0
  let picked: GroupMember | null = null
  for (const member of members) {
    if (member.kind === 'node' && (localOnly ? member !== local : creditOf(member.node) <= 0)) continue
    const weight = weightOf(member)
    if (weight <= 0) continue
    total += weight
    // Weighted reservoir sampling: each member so far is selected with a probability proportional to its weight.
    if (total === weight || options.random.float() * total < weight) picked = member
  }
  return picked
}

/** Source: Mosko and Perkins, "Rendezvous hashing with weights"; score = -weight / ln(uniform hash). */
function pickByRendezvous(members: readonly GroupMember[], publisherKey: string): GroupMember | null {
  let best: GroupMember | null = null
  let bestScore = Number.NEGATIVE_INFINITY
  const seed = hashText(0x811c9dc5, publisherKey)
  for (const member of members) {
    const name = member.kind === 'node' ? `n${member.node}` : `i${member.inbox}`
    const score = -weightOf(member) / Math.log((finish(hashText(seed, name)) + 0.5) / 0x1_0000_0000)
    if (score > bestScore) {
      best = member
      bestScore = score
    }
  }
  return best
}

function weightOf(member: GroupMember): number {
  return member.kind === 'node' ? member.count : INBOX_WEIGHT
}

/** FNV-1a (Fowler, Noll, Vo) over UTF-16 code units, with one extra unit that marks the end of the string. */
function hashText(seed: number, text: string): number {
  let hash = seed
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193)
  return Math.imul(hash ^ 0x1_0000, 0x01000193)
}

/** Mixes a hash into an unsigned 32-bit integer. Source: Appleby, MurmurHash3 finalizer, public domain. */
function finish(hash: number): number {
  let h = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b)
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35)
  return (h ^ (h >>> 16)) >>> 0
}
