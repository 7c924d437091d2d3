/** Operations on single queue entries that keep the queue's counters up to date. */

import { isReleased, RELEASED_VALUE } from './queue-entry-codec.ts'
import type { Tally } from './records.ts'
import type { Box, Draft } from './transaction.ts'

/** Deletes one entry. Returns false if it does not exist. */
export function removeEntry(txn: Draft, box: Box, tally: Tally, sequence: number): boolean {
  if (tally.head === sequence) tally.head++
  const value = txn.entry(box, tally.incarnation, sequence)
  if (value === undefined) return false
  txn.deleteEntry(box, tally.incarnation, sequence)
  addTo(txn, tally, -1, -value.length)
  return true
}

/** After PUBREC, replaces the entry's payload with a marker that PUBREL is due. Returns false if nothing changed. */
export function releaseEntry(txn: Draft, box: Box, tally: Tally, sequence: number): boolean {
  const value = txn.entry(box, tally.incarnation, sequence)
  if (value === undefined || isReleased(value)) return false
  txn.putEntry(box, tally.incarnation, sequence, RELEASED_VALUE)
  addTo(txn, tally, 0, RELEASED_VALUE.length - value.length)
  return true
}

export function addTo(txn: Draft, tally: Tally, messages: number, bytes: number): void {
  tally.messages += messages
  tally.bytes += bytes
  txn.count.messages += messages
  txn.count.bytes += bytes
}
