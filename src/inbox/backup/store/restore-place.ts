/**
 * Chooses the sequence number of a job that is restored into a group's queue (since 0.6.0). The job takes its
 * number from the backup if that is free, so that it precedes the jobs that were published after the backup. The chosen
 * numbers only rise, which keeps the backup's order in any other queue too.
 */
import { hasDeadLetter } from '../../dead-letters/store/dead-letters.ts'
import type { GroupContext } from '../../groups/store/group-entries.ts'
import { waitingLists } from '../../groups/store/group-ordered.ts'
import { beginUpkeep } from '../../queue/store/queue-expiry.ts'
import { sequenceKey } from '../../store/schema.ts'
import type { InboxTxn } from '../../store/transaction.ts'

/** @param placedTo the number that the previous job of this backup got */
export function takePlace(txn: InboxTxn, opened: GroupContext, sequence: number, placedTo: number): number {
  const { inbox, queue, group } = opened
  const isFree =
    sequence > placedTo &&
    sequence <= queue.tail &&
    txn.entry(inbox, queue.incarnation, sequence) === undefined &&
    !hasDeadLetter(txn, opened, sequence)
  // Jobs that members hold must stay within the window, and are running already.
  if (!isFree || queue.messages === 0 || group.members.some(({ assigned }) => assigned > 0)) return ++queue.tail
  queue.head = Math.min(queue.head, sequence)
  inbox.hasRetried = true
  if (sequence <= Math.max(queue.window, queue.droppedTo)) rewind(txn, opened)
  return sequence
}

/** Makes the group distribute its whole queue again. */
function rewind(txn: InboxTxn, opened: GroupContext): void {
  const { inbox, queue, group } = opened
  for (const { prefix, member } of waitingLists(opened)) {
    const bounds = { start: sequenceKey(prefix, 0), end: sequenceKey(prefix, queue.tail + 1) }
    for (const { key } of txn.scan(bounds)) txn.delete(key)
    if (member !== null) member.waiting = 0
  }
  group.returned = 0
  queue.window = queue.droppedTo = queue.head - 1
  beginUpkeep(inbox, queue).gapsTo = queue.tail
}
