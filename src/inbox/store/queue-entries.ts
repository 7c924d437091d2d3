/** Operations on single queue entries that keep the queue's counters up to date. */

import { isReleased, RELEASED_VALUE } from './queue-entry-codec.ts'
import type { QueueState } from './records.ts'
import type { InboxState, InboxTxn } from './transaction.ts'

/** Deletes one entry. Returns false if it does not exist. */
export function removeEntry(txn: InboxTxn, box: InboxState, tally: QueueState, sequence: number): boolean {
  if (tally.head === sequence) tally.head++
  const value = txn.entry(box, tally.incarnation, sequence)
  if (value === undefined) return false
  txn.deleteEntry(box, tally.incarnation, sequence)
  addTo(txn, tally, -1, -value.length)
  return true
}

/** After PUBREC, replaces the entry's payload with a marker that PUBREL is due. Returns false if nothing changed. */
export function releaseEntry(txn: InboxTxn, box: InboxState, tally: QueueState, sequence: number): boolean {
  const value = txn.entry(box, tally.incarnation, sequence)
  if (value === undefined || isReleased(value)) return false
  txn.putEntry(box, tally.incarnation, sequence, RELEASED_VALUE)
  addTo(txn, tally, 0, RELEASED_VALUE.length - value.length)
  return true
}

export function addTo(txn: InboxTxn, tally: QueueState, messages: number, bytes: number): void {
  tally.messages += messages
  tally.bytes += bytes
  txn.count.messages += messages
  txn.count.bytes += bytes
}
