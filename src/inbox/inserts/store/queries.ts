import type { QueryContext, Reader } from '../../../kv/range/coprocessor.ts'
import { CONNECTOR_RECORD } from '../../connectors/store/connector-record.ts'
import { isOnline } from '../../groups/store/group-entries.ts'
import { readGroup } from '../../groups/store/group-record.ts'
import { readChildren } from '../../partitions/store/group-division.ts'
import { reachesCeiling, spaceBelowCeiling } from '../../queue/store/ceiling.ts'
import { storedEntries } from '../../queue/store/entry-pack.ts'
import { decodeEntry } from '../../queue/store/queue-entry-codec.ts'
import { isExpiryDue, isPassRunning } from '../../queue/store/queue-expiry.ts'
import { QUEUE_RECORD, type QueueState } from '../../queue/store/queue-record.ts'
import { refusesMessages, spaceOf } from '../../queue/store/refusal.ts'
import type { BacklogState } from '../../queue/store/types.ts'
import { describeOffline } from '../../sessions/store/limit-review.ts'
import { SESSION_RECORD } from '../../sessions/store/session-record.ts'
import { readRecord } from '../../store/records.ts'
import { PART_ENTRY, partStart } from '../../store/schema.ts'
import { locateAll } from './locations.ts'

/** What a publisher's node reads before it sends a message to a queue. */
export const INSERT_QUERIES = {
  /** Looks up the nodes to which a queue's QoS 0 messages must be forwarded. */
  qos0: { read: locateAll },
  /** Reads the state of a queue with backpressure. */
  backlog: { read: readBacklog },
}

function readBacklog(
  { key, withSpace, ceilingBytes }: { key: Uint8Array; withSpace?: true; ceilingBytes?: number },
  reader: Reader,
  { nowMs }: QueryContext,
): BacklogState | null {
  const queue = readRecord(reader, key, QUEUE_RECORD)
  if (queue === null) return null
  const record = readRecord(reader, key, CONNECTOR_RECORD)
  const { messages, bytes } = queue
  const oldestTimestamp = messages === 0 || record === null ? null : readOldestTimestamp(key, queue, reader)
  const refuses = refusesMessages(queue, record, nowMs)
  const state: BacklogState = {
    type: 'backlog',
    messages,
    bytes,
    oldestTimestamp,
    dropped: record?.dropped ?? 0,
    refuses,
    ...readChildren(key, reader),
  }
  const space = withSpace ? spaceBelowCeiling(queue, spaceOf(queue, record !== null), ceilingBytes) : null
  if (space === null) return state
  // A queue with space may still be waiting for the confirmations of its refusals.
  if (nowMs < (queue.refusingUntilMs ?? 0)) space.messages = Math.min(0, space.messages)
  space.mayDrain ||= isPassRunning(queue) || readGroup(reader, key)?.members.some(isOnline) === true
  state.space = space
  state.incarnation = queue.incarnation
  const isStopped = refuses || reachesCeiling(queue, ceilingBytes)
  state.mayHaveExpired = isStopped && (queue.upkeep === undefined || isExpiryDue(queue, nowMs))
  const session = queue.attached || record !== null ? null : readRecord(reader, key, SESSION_RECORD)
  if (session !== null) state.offline = describeOffline(session, queue)
  return state
}

function readOldestTimestamp(key: Uint8Array, { incarnation, head }: QueueState, reader: Reader): number | null {
  const [first] = storedEntries(reader, partStart(key, incarnation, PART_ENTRY), head)
  return (first && decodeEntry(0, 0, false, first.value).message?.timestamp) ?? null
}
