import type { GroupMember, SharedGroupRecord } from '../../groups/store/group-record.ts'
import type { Session } from '../../sessions/store/session-record.ts'
import { isTransientMember } from '../../store/schema.ts'

/** An incarnation of a node that serves a session, or a member of a shared subscription. */
export interface Holder {
  readonly node: string
  readonly nodeIncarnation: number
}

export const NO_HOLDERS: readonly Holder[] = []

export function sessionHolders(session: Session | null): readonly Holder[] {
  return session?.attached ? [{ node: session.node, nodeIncarnation: session.nodeIncarnation }] : NO_HOLDERS
}

/** Whether a node serves the member. It is listed without a connection while it is silent. */
export function hasHolder(member: GroupMember): boolean {
  return member.connection !== '' || member.silentConnection !== undefined || isTransientMember(member)
}

/** Returns each node incarnation once, however many of the group's members it serves. */
export function groupHolders(group: SharedGroupRecord | null): readonly Holder[] {
  const holders: Holder[] = []
  for (const { node, nodeIncarnation } of group?.members.filter(hasHolder) ?? []) {
    const isListed = holders.some((each) => each.node === node && each.nodeIncarnation === nodeIncarnation)
    if (!isListed) holders.push({ node, nodeIncarnation })
  }
  return holders
}
