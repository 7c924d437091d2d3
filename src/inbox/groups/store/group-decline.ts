/**
 * Passes on an entry that a member may not receive, or that is too large for it (since 0.4.0).
 *
 * The connected members are tried in the order of their rendezvous scores. An entry carries the id of that order, so its
 * *round* begins again when the order changes. If all decline, it waits in the backlog of an offline member until any
 * member connects. A declared group keeps it in any case: see `group-unclaimed.ts`.
 */
import { hashText } from '../../../base/bytes/hash.ts'
import { moveToDeadLetters, newFailure } from '../../dead-letters/store/dead-letters.ts'
import type { Status } from '../../store/command.ts'
import type { InboxTxn } from '../../store/transaction.ts'
import { assignmentsOf, type GroupContext, isOnline, isOrdered, orderingKeyIn, putReturned } from './group-entries.ts'
import { addToBacklog } from './group-ordered.ts'
import type { GroupMember } from './group-record.ts'
import { addUnclaimed } from './group-unclaimed.ts'
import { avoidMember, ownerOf } from './key-owners.ts'
import { byRendezvous, hashKey } from './rendezvous.ts'
import type { MemberDeclineCommand } from './types.ts'

/**
 * Maximum declined entries that wait for offline members, for a command without `keepsDeclined`. With it, `BACKLOGS_MAX`
 * bounds them instead, by making later entries wait in the queue.
 */
const WAITING_FOR_OFFLINE_MAX = 10_000

/** Returns `dropped` if no member is left for the entry. Before 0.6.0, a declared group makes it a dead letter. */
export function decline(
  txn: InboxTxn,
  opened: GroupContext,
  member: GroupMember,
  { sequence, isTooLarge, extension }: MemberDeclineCommand,
): Status | 'dropped' {
  const { inbox, queue, group } = opened
  const assignments = assignmentsOf(opened, member)
  if (assignments.packetId(sequence) !== 0) return 'none'
  const key = isOrdered(opened) ? orderingKeyIn(group, txn.entry(inbox, queue.incarnation, sequence)!) : `${sequence}`
  const ranked = byRendezvous(key, group.members)
  const online = ranked.filter(isOnline)
  if (!isOrdered(opened)) online.sort((a, b) => Number(a.progress === 'stalled') - Number(b.progress === 'stalled'))
  const round = Buffer.alloc(5)
  round.writeInt32BE(hashText(online.map(({ connection }) => connection).join('\0')), 1)
  const isInRound = assignments.isInRound(sequence, round)
  const untried = isInRound ? online.slice(online.indexOf(member)) : online
  assignments.delete(sequence)
  member.assigned--
  if (member.awaitedAcks) member.awaitedAcks--
  if (queue.hasJobRules && group.handover !== undefined) {
    if (!isTooLarge) avoidMember(group, member, hashKey(key))
    // The entry moves with its key, which keeps their order.
    if (!isInRound && ownerOf(group, online, hashKey(key)) !== member) {
      putReturned(txn, opened, sequence, key)
      return 'done'
    }
  }
  const waitingMax = extension?.keepsDeclined ? Number.POSITIVE_INFINITY : WAITING_FOR_OFFLINE_MAX
  const next =
    untried.find((other) => other !== member) ?? (queue.hasJobRules ? undefined : offlineMember(ranked, waitingMax))
  if (next !== undefined) addToBacklog(txn, opened, next, sequence, round)
  else if (queue.hasJobRules) addUnclaimed(txn, opened, sequence, round)
  else if (group.declared !== undefined) {
    moveToDeadLetters(txn, opened, sequence, newFailure(txn, member, isTooLarge ? 'too-large' : 'not-authorized'))
  } else {
    txn.removeEntry(inbox, queue, sequence)
    return 'dropped'
  }
  return 'done'
}

function offlineMember(members: readonly GroupMember[], waitingMax: number): GroupMember | undefined {
  const offline = members.filter((member) => !isOnline(member))
  return offline.reduce((sum, { waiting }) => sum + waiting, 0) < waitingMax ? offline[0] : undefined
}
