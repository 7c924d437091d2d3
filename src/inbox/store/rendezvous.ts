import { hashText, murmurFinish, pickByRendezvous } from '../../base/hash.ts'

/**
 * Picks the shared subscription member that receives a publisher's messages. It uses rendezvous hashing, so a member
 * that joins or leaves affects only the publishers that it gains or loses.
 * @param members must not be empty
 */
export function rendezvous<Member extends { inbox: string }>(publisher: string, members: readonly Member[]): Member {
  return pickByRendezvous<Member>(members, murmurFinish(hashText(publisher)), scoreOf, hasSmallerName)!
}

function scoreOf(member: { inbox: string }, publisherHash: number): number {
  return murmurFinish(hashText(member.inbox, publisherHash))
}

function hasSmallerName(member: { inbox: string }, other: { inbox: string }): boolean {
  return member.inbox < other.inbox
}
