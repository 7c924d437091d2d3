import { within } from '../../../kv/engine/bytes.ts'
import type { Scan } from '../../../kv/engine/engine.ts'
import { readFirst } from '../../../kv/engine/scan.ts'
import type { QueryContext, Reader } from '../../../kv/range/coprocessor.ts'
import { CONNECTOR_RECORD } from '../../connectors/store/connector-record.ts'
import type { PersistentMembers, QueueSize } from '../../contract.ts'
import { lastAssigned } from '../../groups/store/assignments.ts'
import { isOnline } from '../../groups/store/group-entries.ts'
import { readGroup } from '../../groups/store/group-record.ts'
import { childrenField } from '../../partitions/store/group-division.ts'
import { partitionIn } from '../../partitions/store/partitions.ts'
import { SESSION_RECORD } from '../../sessions/store/session-record.ts'
import type { Fenced, HasChildren, InboxRef } from '../../store/command.ts'
import { readRecord } from '../../store/records.ts'
import {
  after,
  assignedPrefix,
  isTransientMember,
  nameOf,
  PART_DEAD,
  PART_ENTRY,
  partStart,
  sequenceKey,
  sequenceOf,
} from '../../store/schema.ts'
import { isFeedRevoked } from './discard.ts'
import { describeOffline } from './limit-review.ts'
import { decodeEntry } from './queue-entry-codec.ts'
import { isExpiryDue, isPassRunning } from './queue-expiry.ts'
import { QUEUE_RECORD, type QueueState } from './queue-record.ts'
import { refusesMessages, spaceOf } from './refusal.ts'
import type { BacklogState, FeedStart, Location } from './types.ts'

export const QUEUE_QUERIES = {
  open: { read: readFeedStart },
  entries: { read: readEntries, scan: entriesScan },
  /** Looks up the nodes to which a queue's QoS 0 messages must be forwarded. */
  qos0: { read: locateAll },
  /** Reads the size of a queue, and up to `membersMax` persistent members of a group. Older releases ignore `membersMax`. */
  queue: { read: readSize },
  /** Reads the state of a queue with backpressure. `withSpace` needs the feature gate `queue-upkeep`. */
  backlog: { read: readBacklog },
}

/** Reads up to `limit` queue entries in [from, to]. The result exceeds `bytesMax` by at most one entry. */
export interface EntriesQuery extends InboxRef {
  from: number
  to: number
  limit: number
  bytesMax: number
  /** Reads dead letters instead (feature gate `declared-groups`). */
  isDead?: true
}

/** Contains every requested entry up to the sequence number `examined`, encoded. */
type EntriesResult = { type: 'entries'; sequences: number[]; values: Uint8Array[]; examined: number }

type Qos0Result =
  | 'absent'
  | 'drop'
  | 'queue'
  /** If none of these nodes can deliver a message, it is stored when `queue` is true and dropped otherwise. */
  | { type: 'online'; nodes: string[]; queue: boolean }
  /** The result of a query with `others`, which older releases ignore. An element is null if another range stores it. */
  | { type: 'locations'; locations: (Location | null)[] }

function readFeedStart(request: Fenced, reader: Reader): FeedStart | 'conflict' {
  const session = readRecord(reader, request.key, SESSION_RECORD)
  const owned =
    session?.attached && session.connection === request.connection && session.incarnation === request.incarnation
  const queue = owned ? readRecord(reader, request.key, QUEUE_RECORD) : null
  if (queue === null || isFeedRevoked(queue)) return 'conflict'
  const { head, tail, window, sentUpTo, limits } = queue
  const { messagesMax, queueQos0 } = limits
  return { type: 'feed', head, tail, window, sentUpTo, messagesMax, queueQos0 }
}

function entriesScan(request: EntriesQuery): Scan {
  const { key, incarnation, from, to, limit, bytesMax } = request
  const prefix = partStart(key, incarnation, request.isDead ? PART_DEAD : PART_ENTRY)
  return { start: sequenceKey(prefix, from), end: sequenceKey(prefix, to + 1), keysMax: limit, bytesMax }
}

function readEntries(request: EntriesQuery, reader: Reader): EntriesResult {
  const { to, limit, bytesMax } = request
  const sequences: number[] = []
  const values: Uint8Array[] = []
  let bytes = 0
  const cursor = reader.cursor(entriesScan(request))
  try {
    while (cursor.next()) {
      const sequence = sequenceOf(cursor.key)
      sequences.push(sequence)
      values.push(Buffer.from(cursor.value))
      bytes += cursor.value.length
      if (sequences.length >= limit || bytes >= bytesMax)
        return { type: 'entries', sequences, values, examined: sequence }
    }
  } finally {
    cursor.close()
  }
  return { type: 'entries', sequences, values, examined: to }
}

function locateAll(request: InboxRef & { others?: InboxRef[] }, reader: Reader, context: QueryContext): Qos0Result {
  if (request.others !== undefined) {
    const locations = [request, ...request.others].map((inbox) =>
      within(inbox.key, context.boundary) ? locate(inbox, reader) : null,
    )
    return { type: 'locations', locations }
  }
  const location = locate(request, reader)
  if (location === 'absent') return location
  const { receivers, queue } = location
  if (receivers.length > 0) return { type: 'online', nodes: [...new Set(receivers.map(({ node }) => node))], queue }
  return queue ? 'queue' : 'drop'
}

function locate({ key, incarnation }: InboxRef, reader: Reader): Location {
  const queueState = readRecord(reader, key, QUEUE_RECORD)
  if (queueState === null || queueState.incarnation !== incarnation) return 'absent'
  const queue = queueState.limits.queueQos0
  if (queueState.attached)
    return {
      receivers: [{ inbox: '', node: readRecord(reader, key, SESSION_RECORD)!.node, after: queueState.tail }],
      queue,
    }
  const group = readGroup(reader, key)
  if (group?.declared !== undefined) return { receivers: [], queue }
  const online = group?.members.filter(({ connection }) => connection !== '') ?? []
  const receivers = online.map(({ inbox, node, assigned }) => {
    return { inbox, node, after: assigned === 0 ? 0 : lastAssigned(reader, assignedPrefix(key, incarnation, inbox)) }
  })
  return { receivers, queue }
}

function readSize(
  request: { key: Uint8Array; membersMax?: number },
  reader: Reader,
): (QueueSize & HasChildren & { type: 'queue' }) | null {
  const queueState = readRecord(reader, request.key, QUEUE_RECORD)
  if (queueState === null) return null
  const { key, membersMax } = request
  const { messages, bytes } = queueState
  const size = { type: 'queue', messages, bytes, ...readChildren(key, reader) } as const
  return membersMax === undefined ? size : { ...size, members: readMembers(key, reader, membersMax) }
}

function readMembers(key: Uint8Array, reader: Reader, listedMax: number): PersistentMembers {
  const members = readGroup(reader, key)?.members.filter((each) => !isTransientMember(each)) ?? []
  members.sort((a, b) => Number(a.connection === '') - Number(b.connection === ''))
  const listed = members.slice(0, listedMax).map(({ inbox, connection, node, assigned }) => {
    return { client: inbox, node: connection === '' ? null : node, inFlight: assigned }
  })
  return { total: members.length, online: members.filter(({ connection }) => connection !== '').length, listed }
}

function readBacklog(
  { key, withSpace }: { key: Uint8Array; withSpace?: true },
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
  const space = withSpace ? spaceOf(queue, record !== null) : null
  if (space === null) return state
  // A queue with space may still be waiting for the confirmations of its refusals.
  if (nowMs < (queue.refusingUntilMs ?? 0)) space.messages = Math.min(0, space.messages)
  space.mayDrain ||= isPassRunning(queue) || readGroup(reader, key)?.members.some(isOnline) === true
  state.space = space
  state.incarnation = queue.incarnation
  state.mayHaveExpired = refuses && (queue.upkeep === undefined || isExpiryDue(queue, nowMs))
  const session = queue.attached || record !== null ? null : readRecord(reader, key, SESSION_RECORD)
  if (session !== null) state.offline = describeOffline(session, queue)
  return state
}

function readChildren(key: Uint8Array, reader: Reader): HasChildren {
  return childrenField(partitionIn(nameOf(key)), readGroup(reader, key)?.division)
}

function readOldestTimestamp(key: Uint8Array, { incarnation, head }: QueueState, reader: Reader): number | null {
  const prefix = partStart(key, incarnation, PART_ENTRY)
  const cursor = reader.cursor({ start: sequenceKey(prefix, head), end: after(prefix) })
  return readFirst(cursor, ({ value }) => decodeEntry(0, 0, false, value).message?.timestamp ?? null)
}
