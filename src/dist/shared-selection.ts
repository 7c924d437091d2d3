import { FNV_OFFSET, fnvStep, hashText, murmurFinish, pickByRendezvous, weightedScore } from '../base/bytes/hash.ts'
import type { Random } from '../base/time/clock.ts'
import type { GroupMember } from './contract.ts'

export interface PickOptions {
  /** True for `$oshare`: every message of one publisher goes to the same member. */
  ordered: boolean
  /**
   * Identifies the publisher. Used only for ordered shared subscriptions (`$oshare`), which send all messages of one
   * publisher to the same member.
   */
  publisherKey: string
  random: Random
  localNode: string
  /** The other processes of the local node (`node.workers`). Their members count as local. */
  siblings?: ReadonlySet<string> | undefined
  /**
   * Returns how many more messages of a shared subscription the node can accept; 0 or less means none. Ordered shared
   * subscriptions (`$oshare`) ignore this limit.
   */
  creditOf: (node: string) => number
}

/**
 * When a shared subscription's receiver is picked at random, all members with persistent sessions together count as this
 * many members, because they share one queue.
 */
const INBOX_WEIGHT = 1

/**
 * Selects the receiver of a shared subscription's message. Returns null if no member can accept another message.
 *
 * For `$share`, the choice is random, weighted by member count. The candidates are this node's processes and the queue
 * of the members with persistent sessions. If this node has no member or cannot accept more, the other nodes that can
 * accept a message take its place.
 *
 * For `$oshare` (ordered), the choice is made by rendezvous hashing of the publisher. It ignores flow control, because
 * switching members would reorder messages. A member that joins or leaves moves only the publishers that it gains or
 * loses.
 */
export function pickMember(members: readonly GroupMember[], options: PickOptions): GroupMember | null {
  if (!options.ordered) return pickByCredit(members, options)
  return pickByRendezvous(members, hashName(options.publisherKey, FNV_OFFSET), scoreOf)
}

function pickByCredit(members: readonly GroupMember[], options: PickOptions): GroupMember | null {
  const { creditOf } = options
  let localOnly = false
  for (const member of members) {
    localOnly ||= member.kind === 'node' && isLocal(member.node, options) && creditOf(member.node) > 0
  }
  let total = 0
  let picked: GroupMember | null = null
  for (const member of members) {
    if (member.kind === 'node' && ((localOnly && !isLocal(member.node, options)) || creditOf(member.node) <= 0))
      continue
    const weight = weightOf(member)
    if (weight <= 0) continue
    total += weight
    // Weighted random choice in a single pass (reservoir sampling): this member replaces the current pick with the
    // probability `weight / total`.
    if (total === weight || options.random.float() * total < weight) picked = member
  }
  return picked
}

function isLocal(node: string, { localNode, siblings }: PickOptions): boolean {
  return node === localNode || siblings?.has(node) === true
}

function scoreOf(member: GroupMember, publisherHash: number): number {
  const name = member.kind === 'node' ? `n${member.node}` : `i${member.inbox}`
  return weightedScore(weightOf(member), murmurFinish(hashName(name, publisherHash)))
}

function weightOf(member: GroupMember): number {
  return member.kind === 'node' ? member.count : INBOX_WEIGHT
}

/**
 * Hashes a string with FNV-1a (Fowler, Noll, Vo) over its UTF-16 code units, plus one extra unit that marks the end of
 * the string.
 */
function hashName(name: string, seed: number): number {
  return fnvStep(hashText(name, seed), 0x1_0000)
}
