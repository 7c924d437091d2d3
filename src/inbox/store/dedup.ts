/**
 * Keeps duplicate messages out of a session's queue. Two kinds of message carry a sequence number by which duplicates
 * are recognized: wills, and QoS 2 messages published by persistent sessions.
 */
import type { Dedup } from '../contract.ts'
import { type DedupMarks, decodeMarks, encodeMarks, type QueueState } from './records.ts'
import { after, PART_MARKS, partStart, textKey } from './schema.ts'
import type { InboxState, InboxTxn } from './transaction.ts'

/**
 * To detect duplicates, a session's queue remembers this many recent sequence numbers per publisher. {@link
 * OUTSTANDING_MAX} applies instead to publishers that report the lowest number they may still resend.
 */
const SEEN_MAX = 1_024
/**
 * Maximum number of publishers for which one session's queue keeps deduplication state. At this limit, the least
 * recently seen ones are evicted.
 */
export const PUBLISHERS_MAX = 1_024
/**
 * Maximum number of message sequence numbers kept per publisher for deduplication. It equals the number of packet ids,
 * because a client cannot have more QoS 2 publishes in flight than that.
 */
const OUTSTANDING_MAX = 65_535

export function isRepeated(txn: InboxTxn, inbox: InboxState, queue: QueueState, dedup: Dedup): boolean {
  const marks = readMarks(txn, inbox, queue, dedup.publisher)
  return marks !== null && (dedup.number < marks.floor || marks.seen.includes(dedup.number))
}

/**
 * Records a message's sequence number, so that the queue can recognize a duplicate from the same publisher. The list of
 * numbers is sorted. They arrive nearly in order, so the search for the position starts at the end.
 */
export function remember(txn: InboxTxn, inbox: InboxState, queue: QueueState, dedup: Dedup): void {
  const known = readMarks(txn, inbox, queue, dedup.publisher)
  if (known === null) countPublisher(txn, inbox, queue)
  const marks = known ?? { floor: 0, lastMs: 0, seen: [] }
  const { seen } = marks
  let at = seen.length
  while (at > 0 && seen[at - 1]! > dedup.number) at--
  seen.splice(at, 0, dedup.number)
  const keep = dedup.floor === undefined ? SEEN_MAX : OUTSTANDING_MAX
  if (seen.length > keep) marks.floor = Math.max(marks.floor, seen[seen.length - keep]!)
  if (dedup.floor !== undefined) marks.floor = Math.max(marks.floor, dedup.floor)
  marks.seen = seen.filter((number) => number >= marks.floor)
  marks.lastMs = txn.nowMs
  txn.put(marksKey(inbox, queue, dedup.publisher), encodeMarks(marks))
}

function countPublisher(txn: InboxTxn, inbox: InboxState, queue: QueueState): void {
  if (queue.publishers >= PUBLISHERS_MAX) forgetOldest(txn, inbox, queue)
  queue.publishers++
}

/**
 * Deletes the deduplication state of the least recently seen half of the publishers. Evicting many at once keeps
 * eviction rare.
 */
function forgetOldest(txn: InboxTxn, inbox: InboxState, queue: QueueState): void {
  const prefix = partStart(inbox.key, queue.incarnation, PART_MARKS)
  const all = txn.scan({ start: prefix, end: after(prefix) })
  const byAge = all.map(({ key, value }) => ({ key, lastMs: decodeMarks(value).lastMs }))
  byAge.sort((a, b) => a.lastMs - b.lastMs)
  const gone = byAge.slice(0, PUBLISHERS_MAX / 2)
  for (const { key } of gone) txn.delete(key)
  queue.publishers = all.length - gone.length
}

function readMarks(txn: InboxTxn, inbox: InboxState, queue: QueueState, publisher: string): DedupMarks | null {
  const bytes = txn.get(marksKey(inbox, queue, publisher))
  return bytes === undefined ? null : decodeMarks(bytes)
}

function marksKey(inbox: InboxState, queue: QueueState, publisher: string): Buffer {
  return textKey(partStart(inbox.key, queue.incarnation, PART_MARKS), publisher)
}
