import { asBuffer } from '../../../base/bytes/binary.ts'
import { hashText, murmurFinish, pickByRendezvous } from '../../../base/bytes/hash.ts'

/**
 * Picks the shared subscription member that receives the messages with an ordering key. It uses rendezvous hashing, so a member
 * that joins or leaves affects only the keys that it gains or loses.
 * @param members must not be empty
 */
export function rendezvous<Member extends { inbox: string }>(key: string, members: readonly Member[]): Member {
  return rendezvousByHash(hashKey(key), members)
}

export function rendezvousByHash<Member extends { inbox: string }>(
  keyHash: number,
  members: readonly Member[],
): Member {
  return pickByRendezvous<Member>(members, keyHash, scoreOf, hasSmallerName)!
}

/** Returns the unsigned 32-bit hash of an ordering key, or of its UTF-8 bytes. Keys with one hash always stay together. */
export function hashKey(key: string | Uint8Array): number {
  return murmurFinish(hashText(typeof key === 'string' ? key : asBuffer(key).toString()))
}

/** Sorts the members by their scores for a key, highest first. */
export function byRendezvous<Member extends { inbox: string }>(key: string, members: readonly Member[]): Member[] {
  const hash = hashKey(key)
  const scored = members.map((member) => ({ member, score: scoreOf(member, hash) }))
  return scored.sort((a, b) => b.score - a.score).map(({ member }) => member)
}

function scoreOf(member: { inbox: string }, keyHash: number): number {
  return murmurFinish(hashText(member.inbox, keyHash))
}

function hasSmallerName(member: { inbox: string }, other: { inbox: string }): boolean {
  return member.inbox < other.inbox
}
