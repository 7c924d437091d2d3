import { readFirst } from '../../kv/engine/scan.ts'
import { type Mend, under } from '../../kv/mend/mend.ts'
import { REVOKED } from '../store/discard.ts'
import { decodeQueueState, decodeSession, newQueueState, type QueueState } from '../store/records.ts'
import {
  KIND_PARTS,
  KIND_QUEUE_STATE,
  KIND_SESSION,
  PART_ENTRY,
  PART_MARKS,
  partStart,
  readU64,
  sequenceOf,
  withKind,
} from '../store/schema.ts'

/** The capacity of a rebuilt queue beyond its content. The next connection sets the real limits. */
const SPARE = { messages: 100_000, bytes: 64 * 1024 * 1024 }

/** Returns the incarnation that an inbox's remaining records name, or null if none does. */
export function storedIncarnation(mend: Mend, start: Buffer): number | null {
  const head =
    mend.read('inbox', withKind(start, KIND_QUEUE_STATE), decodeQueueState) ??
    mend.read('inbox', withKind(start, KIND_SESSION), decodeSession)
  if (head !== null) return head.incarnation
  const cursor = mend.reader('inbox').cursor(under(withKind(start, KIND_PARTS)))
  return readFirst(cursor, ({ key }) => readU64(Buffer.from(key), start.length + 1))
}

/** Returns a queue's state with the counts of its readable entries. A lost state is rebuilt. */
export function countQueue(mend: Mend, start: Buffer, incarnation: number): QueueState {
  const counts = { messages: 0, bytes: 0, publishers: 0 }
  let head = 0
  // A connected client's feed would ignore sequence numbers that it has passed, and the time exceeds all of them.
  let tail = mend.nowMs
  for (const { key, value } of mend.rows('inbox', under(partStart(start, incarnation, PART_ENTRY)))) {
    tail = sequenceOf(key)
    head ||= tail
    counts.messages++
    counts.bytes += value.length
  }
  for (const _ of mend.rows('inbox', under(partStart(start, incarnation, PART_MARKS)))) counts.publishers++
  const stored = mend.read('inbox', withKind(start, KIND_QUEUE_STATE), decodeQueueState)
  if (stored !== null) return { ...stored, ...counts }
  head ||= tail + 1
  const limits = {
    messagesMax: counts.messages + SPARE.messages,
    bytesMax: counts.bytes + SPARE.bytes,
    dropNewest: false,
    queueQos0: false,
  }
  const attached = mend.read('inbox', withKind(start, KIND_SESSION), decodeSession)?.attached === true
  const positions = { head, tail, window: head - 1, sentUpTo: head - 1, trim: attached ? REVOKED : 0 }
  return { ...newQueueState(incarnation, limits), ...counts, ...positions, attached }
}
