/**
 * Keeps duplicate messages out of a session's queue. Two kinds of message carry a sequence number by which duplicates
 * are recognized: wills, and QoS 2 messages published by persistent sessions.
 */

import { BinaryWriter } from '../../../base/bytes/binary.ts'
import { hashText } from '../../../base/bytes/hash.ts'
import { isMarked, mark } from '../../../kv/range/dedup-marks.ts'
import type { Dedup } from '../../contract.ts'
import { open, RECORD_VERSION } from '../../store/records.ts'
import { after, PART_MARKS, partStart, textKey } from '../../store/schema.ts'
import type { InboxState, InboxTxn } from '../../store/transaction.ts'
import type { QueueState } from './queue-record.ts'

/**
 * A queue evicts no deduplication state while it has fewer publishers than this. For a command without `keepsRecent`, it
 * is also the maximum: the least recently seen half is then evicted.
 */
export const PUBLISHERS_MAX = 1_024
/**
 * With `keepsRecent`, a publisher's state is kept for at least this long, unless the queue has `RECENT_MAX` publishers.
 * When a fleet goes offline, one subscriber receives the wills of all devices before the first of them is retried.
 */
export const RECENT_MS = 3_600_000
const RECENT_MAX = 1_048_576
/**
 * One in `SAMPLE_EVERY` new publishers makes the queue examine `SAMPLE` others for eviction. The work per command is
 * thus bounded, and under a steady stream of new publishers about half of those stored are recent.
 */
const SAMPLE_EVERY = 256
const SAMPLE = 512

export function isRepeated(txn: InboxTxn, inbox: InboxState, queue: QueueState, dedup: Dedup): boolean {
  const marks = readMarks(txn, inbox, queue, dedup.publisher)
  return marks !== null && isMarked(marks, dedup.number)
}

/** Records a message's sequence number, so that the queue can recognize a duplicate from the same publisher. */
export function remember(txn: InboxTxn, inbox: InboxState, queue: QueueState, dedup: Dedup): void {
  const known = readMarks(txn, inbox, queue, dedup.publisher)
  if (known === null) countPublisher(txn, inbox, queue, dedup)
  const marks = known ?? { floor: 0, lastMs: 0, seen: [] }
  mark(marks, dedup)
  marks.lastMs = txn.nowMs
  txn.put(marksKey(inbox, queue, dedup.publisher), encodeMarks(marks))
}

function countPublisher(txn: InboxTxn, inbox: InboxState, queue: QueueState, dedup: Dedup): void {
  if (queue.publishers >= PUBLISHERS_MAX) {
    if (dedup.keepsRecent) forgetStale(txn, inbox, queue, dedup.publisher)
    else forgetOldest(txn, inbox, queue)
  }
  queue.publishers++
}

/**
 * Samples the publishers whose keys follow that of a new one, and deletes the state of those that are not recent. A full
 * queue deletes the older half of the sample, whatever its age.
 */
function forgetStale(txn: InboxTxn, inbox: InboxState, queue: QueueState, publisher: string): void {
  const isFull = queue.publishers >= RECENT_MAX
  if (!isFull && hashText(publisher) % SAMPLE_EVERY !== 0) return
  const prefix = partStart(inbox.key, queue.incarnation, PART_MARKS)
  const from = textKey(prefix, publisher)
  const rows = txn.scan({ start: from, end: after(prefix) }, SAMPLE)
  if (rows.length < SAMPLE) rows.push(...txn.scan({ start: prefix, end: from }, SAMPLE - rows.length))
  const gone = oldestFirst(rows).filter(({ lastMs }, i) => txn.nowMs - lastMs > RECENT_MS || (isFull && i < SAMPLE / 2))
  for (const { key } of gone) txn.delete(key)
  queue.publishers -= gone.length
}

function oldestFirst(rows: readonly { key: Uint8Array; value: Uint8Array }[]): { key: Uint8Array; lastMs: number }[] {
  return rows.map(({ key, value }) => ({ key, lastMs: decodeMarks(value).lastMs })).sort((a, b) => a.lastMs - b.lastMs)
}

/**
 * Deletes the deduplication state of the least recently seen half of the publishers. Evicting many at once keeps
 * eviction rare.
 */
function forgetOldest(txn: InboxTxn, inbox: InboxState, queue: QueueState): void {
  const prefix = partStart(inbox.key, queue.incarnation, PART_MARKS)
  const all = txn.scan({ start: prefix, end: after(prefix) })
  const gone = oldestFirst(all).slice(0, PUBLISHERS_MAX / 2)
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

/**
 * A publisher numbers its messages so that a queue can detect duplicates. This records which numbers a queue has
 * received from one publisher.
 */
export interface DedupMarks {
  /**
   * A queue detects duplicates by the sequence number that the publisher gives each message. Any message numbered below
   * this value counts as a duplicate.
   */
  floor: number
  /** Unix time in ms of the publisher's last message. */
  lastMs: number
  /**
   * The publisher's sequence numbers that this queue has already received, in ascending order, to detect duplicates.
   * Numbers below `floor` are not kept.
   */
  seen: number[]
}

export function encodeMarks(marks: DedupMarks): Buffer {
  const writer = new BinaryWriter(32 + marks.seen.length * 3)
  writer.u8(RECORD_VERSION)
  writer.varint(marks.floor)
  writer.varint(marks.lastMs)
  writer.varint(marks.seen.length)
  let last = marks.floor
  for (const number of marks.seen) {
    writer.varint(number - last)
    last = number
  }
  return writer.finish()
}

export function decodeMarks(bytes: Uint8Array): DedupMarks {
  const reader = open(bytes)
  const marks: DedupMarks = { floor: reader.varint(), lastMs: reader.varint(), seen: [] }
  let last = marks.floor
  for (let left = reader.varint(); left > 0; left--) {
    last += reader.varint()
    marks.seen.push(last)
  }
  return marks
}
