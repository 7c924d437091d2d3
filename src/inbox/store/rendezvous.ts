import { hashText, murmurFinish, pickByRendezvous } from '../../base/hash.ts'

/**
 * Picks the shared subscription member that receives the messages with an ordering key. It uses rendezvous hashing, so a member
 * that joins or leaves affects only the keys that it gains or loses.
 * @param members must not be empty
 */
export function rendezvous<Member extends { inbox: string }>(key: string, members: readonly Member[]): Member {
  return pickByRendezvous<Member>(members, murmurFinish(hashText(key)), scoreOf, hasSmallerName)!
}

/** Sorts the members by their scores for a key, highest first. */
export function byRendezvous<Member extends { inbox: string }>(key: string, members: readonly Member[]): Member[] {
  const hash = murmurFinish(hashText(key))
  const scored = members.map((member) => ({ member, score: scoreOf(member, hash) }))
  return scored.sort((a, b) => b.score - a.score).map(({ member }) => member)
}

function scoreOf(member: { inbox: string }, keyHash: number): number {
  return murmurFinish(hashText(member.inbox, keyHash))
}

function hasSmallerName(member: { inbox: string }, other: { inbox: string }): boolean {
  return member.inbox < other.inbox
}
