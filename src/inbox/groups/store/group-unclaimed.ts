/**
 * The jobs of a declared group that every connected member has declined (since 0.6.0). They stay queued in a
 * backlog that belongs to no member, and cost nothing until they are offered again: when a member connects, and when the
 * group is declared, which is repeated every five minutes while it has such jobs.
 */

import type { InboxTxn } from '../../store/transaction.ts'
import type { GroupContext } from './group-entries.ts'
import { addToBacklog, dropOldestOf, isDeclined, returnFromBacklog, waitingFor } from './group-ordered.ts'
import { unclaimedBacklog } from './group-record.ts'

export function addUnclaimed(txn: InboxTxn, opened: GroupContext, sequence: number, round: Uint8Array): void {
  opened.group.unclaimed ??= unclaimedBacklog(0, sequence)
  addToBacklog(txn, opened, opened.group.unclaimed, sequence, round)
}

/** Drops the oldest unclaimed job of a full queue, for the drop policy `oldest`. Returns false if there is none. */
export function dropUnclaimed(txn: InboxTxn, opened: GroupContext): boolean {
  return opened.group.unclaimed !== undefined && dropOldestOf(txn, opened, opened.group.unclaimed)
}

/** Returns the unclaimed jobs to the group, together with the later ones that are still passed from member to member. */
export function offerUnclaimed(txn: InboxTxn, opened: GroupContext): void {
  if (!opened.queue.hasJobRules) return
  const { unclaimed, members } = opened.group
  for (const backlog of [unclaimed, ...members]) {
    if (!backlog?.waiting) continue
    for (const row of waitingFor(txn, opened, backlog)) {
      if (isDeclined(row.value)) returnFromBacklog(txn, opened, backlog, row)
    }
  }
}
