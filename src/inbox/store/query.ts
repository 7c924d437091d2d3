/**
 * Queries of one range (shard) of the session store: session state, pages of queued messages, and listings. Each
 * response is limited in size and says where to continue.
 */

import { compareBytes, earlierEnd, laterStart, within } from '../../kv/engine/bytes.ts'
import type { Scan } from '../../kv/engine/engine.ts'
import { readFirst, rowsOf } from '../../kv/engine/scan.ts'
import { getMany } from '../../kv/range/boundary.ts'
import type { QueryContext, Reader } from '../../kv/range/coprocessor.ts'
import { exportPage, exportScan } from '../backup/store/export.ts'
import { previewRestore } from '../backup/store/restore.ts'
import type { InboxHead, InboxSubscription, PersistentMembers } from '../contract.ts'
import { lastAssigned } from '../groups/store/assignments.ts'
import { isOnline } from '../groups/store/group-entries.ts'
import { decodeGroup, type SharedGroupRecord } from '../groups/store/group-record.ts'
import { childrenField } from '../partitions/store/group-division.ts'
import { partitionIn } from '../partitions/store/partitions.ts'
import { isFeedRevoked } from '../queue/store/discard.ts'
import { describeOffline } from '../queue/store/limit-review.ts'
import { decodeEntry } from '../queue/store/queue-entry-codec.ts'
import { isExpiryDue, isPassRunning } from '../queue/store/queue-expiry.ts'
import { refusesMessages, spaceOf } from '../queue/store/refusal.ts'
import { countTenant } from '../tenants/store/tenant-removal.ts'
import type { BacklogState, HasChildren, InboxQueryResult, InboxRef, Location, Query } from './command.ts'
import {
  decodeConnector,
  decodeNumbers,
  decodeQueueState,
  decodeSession,
  decodeSubscription,
  type QueueState,
  type Session,
  sessionEndMs,
} from './records.ts'
import { scanInboxes } from './scan.ts'
import {
  after,
  assignedPrefix,
  isConnectorStart,
  isGroupStart,
  isTransientMember,
  KIND_CONNECTOR,
  KIND_GROUP,
  KIND_NUMBERS,
  KIND_QUEUE_STATE,
  KIND_SESSION,
  KIND_WILL,
  nameOf,
  PART_DEAD,
  PART_ENTRY,
  PART_FILTER,
  parseStart,
  partStart,
  sequenceKey,
  sequenceOf,
  textOf,
  withKind,
} from './schema.ts'

export function query(request: Query, reader: Reader, context: QueryContext): InboxQueryResult {
  switch (request.type) {
    case 'head':
      return request.withWill ? readWill(request.key, reader) : readHead(request, reader, context.nowMs)
    case 'stored':
      return { type: 'stored', indexes: findStored(request.keys, reader, context) }
    case 'open': {
      const session = readSession(reader, request.key)
      const owned =
        session?.attached && session.connection === request.connection && session.incarnation === request.incarnation
      const queue = owned ? readQueueState(reader, request.key) : null
      if (queue === null || isFeedRevoked(queue)) return 'conflict'
      const { head, tail, window, sentUpTo, limits } = queue
      const { messagesMax, queueQos0 } = limits
      return { type: 'feed', head, tail, window, sentUpTo, messagesMax, queueQos0 }
    }
    case 'entries':
      return readEntries(request, reader)
    case 'qos0': {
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
    case 'list':
      return list(request, reader, context)
    case 'count-tenant':
      return countTenant(request.key, reader, context)
    case 'filters':
      return { type: 'filters', subscriptions: readFilters(request.key, reader) }
    case 'queue': {
      const queueState = readQueueState(reader, request.key)
      if (queueState === null) return null
      const { key, membersMax } = request
      const { messages, bytes } = queueState
      const size = { type: 'queue', messages, bytes, ...readChildren(key, reader) } as const
      return membersMax === undefined ? size : { ...size, members: readMembers(key, reader, membersMax) }
    }
    case 'backlog':
      return readBacklog(request, reader, context.nowMs)
    case 'preview-restore':
      return { type: 'preview-restore', outcomes: previewRestore(request, reader, context) }
    case 'filling':
    case 'problems':
    case 'queues':
    case 'report':
      return null // `withFillingQuery` and `withBacklogQueries` respond to these, because they need the node's index.
    case 'export':
      return exportPage(request, reader, context)
  }
}

function readWill(key: Uint8Array, reader: Reader): InboxQueryResult {
  const stored = reader.get(withKind(key, KIND_WILL))
  return { type: 'will', value: stored === undefined ? null : Buffer.from(stored) }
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
  { key, withSpace }: Extract<Query, { type: 'backlog' }>,
  reader: Reader,
  nowMs: number,
): InboxQueryResult {
  const queue = readQueueState(reader, key)
  const stored = reader.get(withKind(key, KIND_CONNECTOR))
  if (queue === null) return null
  const record = stored === undefined ? null : decodeConnector(stored)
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
  const session = queue.attached || record !== null ? null : readSession(reader, key)
  if (session !== null) state.offline = describeOffline(session, queue)
  return state
}

export function readGroup(reader: Reader, key: Uint8Array): SharedGroupRecord | null {
  const stored = isGroupStart(key) ? reader.get(withKind(key, KIND_GROUP)) : undefined
  return stored === undefined ? null : decodeGroup(stored)
}

function readChildren(key: Uint8Array, reader: Reader): HasChildren {
  return childrenField(partitionIn(nameOf(key)), readGroup(reader, key)?.division)
}

function readOldestTimestamp(key: Uint8Array, { incarnation, head }: QueueState, reader: Reader): number | null {
  const prefix = partStart(key, incarnation, PART_ENTRY)
  const cursor = reader.cursor({ start: sequenceKey(prefix, head), end: after(prefix) })
  return readFirst(cursor, ({ value }) => decodeEntry(0, 0, false, value).message?.timestamp ?? null)
}

function locate({ key, incarnation }: InboxRef, reader: Reader): Location {
  const queueState = readQueueState(reader, key)
  if (queueState === null || queueState.incarnation !== incarnation) return 'absent'
  const queue = queueState.limits.queueQos0
  if (queueState.attached)
    return { receivers: [{ inbox: '', node: readSession(reader, key)!.node, after: queueState.tail }], queue }
  const group = readGroup(reader, key)
  if (group?.declared !== undefined) return { receivers: [], queue }
  const online = group?.members.filter(({ connection }) => connection !== '') ?? []
  const receivers = online.map(({ inbox, node, assigned }) => {
    return { inbox, node, after: assigned === 0 ? 0 : lastAssigned(reader, assignedPrefix(key, incarnation, inbox)) }
  })
  return { receivers, queue }
}

/** Every CONNECT of a clean session runs this, so all records are fetched in one read (benchmark: `connect`). */
function findStored(keys: readonly Uint8Array[], reader: Reader, { boundary }: QueryContext): number[] {
  const own = keys.filter((key) => within(key, boundary))
  const recordKeys: Uint8Array[] = []
  for (const key of own) recordKeys.push(withKind(key, KIND_SESSION), withKind(key, KIND_NUMBERS))
  const records = getMany(reader, recordKeys)
  const indexes: number[] = []
  for (let index = 0, at = 0; index < keys.length; index++) {
    if (keys[index] !== own[at]) indexes.push(index)
    else {
      const numbers = records[2 * at + 1]
      const hasWill = numbers !== undefined && decodeNumbers(numbers).firing.length > 0
      if (hasWill || records[2 * at] !== undefined) indexes.push(index)
      at++
    }
  }
  return indexes
}

function readHead({ key, wills }: Extract<Query, { type: 'head' }>, reader: Reader, nowMs: number): InboxQueryResult {
  if (isConnectorStart(key)) return null
  const kinds = wills ? [KIND_SESSION, KIND_NUMBERS] : [KIND_SESSION]
  const keys = kinds.map((kind) => withKind(key, kind))
  const [stored, numbers] = getMany(reader, keys)
  if (numbers !== undefined && decodeNumbers(numbers).firing.length > 0) return 'will-pending'
  const session = stored === undefined ? null : decodeSession(stored)
  if (session === null || sessionEndMs(session) <= nowMs) return null
  return headOf(key, session, readQueueState(reader, key)!)
}

/**
 * Returns the key range that a query scans, so that it can be read from disk ahead of time. Queues may be far larger
 * than memory.
 */
export function scanOf(request: Query): Scan | null {
  if (request.type === 'export') return exportScan(request)
  if (request.type !== 'entries') return null
  const { key, incarnation, from, to, limit, bytesMax } = request
  const prefix = partStart(key, incarnation, request.isDead ? PART_DEAD : PART_ENTRY)
  return { start: sequenceKey(prefix, from), end: sequenceKey(prefix, to + 1), keysMax: limit, bytesMax }
}

function readEntries(request: Extract<Query, { type: 'entries' }>, reader: Reader): InboxQueryResult {
  const { to, limit, bytesMax } = request
  const sequences: number[] = []
  const values: Uint8Array[] = []
  let bytes = 0
  const cursor = reader.cursor(scanOf(request)!)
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

/**
 * Maximum stored sessions and shared subscriptions that are scanned for one page of a session listing. Scanning this
 * many takes about 10 ms.
 */
const SCANNED_MAX = 2_000

function list(request: Extract<Query, { type: 'list' }>, reader: Reader, context: QueryContext): InboxQueryResult {
  const { from, to, limit, detached = false } = request
  const end = earlierEnd(to, context.boundary.end)!
  const heads: InboxHead[] = []
  let last: Buffer | null = null
  let scanned = 0
  const stopped = scanInboxes(reader, { start: laterStart(from, context.boundary.start), end }, (start, cursor) => {
    if (heads.length >= limit || scanned++ >= SCANNED_MAX) return false
    last = start
    if (isConnectorStart(start)) return true
    // The session record and the queue state are usually the first two keys of a stored session, so read them from the
    // cursor instead of with point lookups.
    const isAt = (kind: number) => cursor.key[start.length] === kind
    const session = isAt(KIND_SESSION) ? decodeSession(cursor.value) : readSession(reader, start)
    if (session !== null && sessionEndMs(session) > context.nowMs && !(detached && session.attached)) {
      const queueState =
        cursor.next() && isAt(KIND_QUEUE_STATE) ? decodeQueueState(cursor.value) : readQueueState(reader, start)!
      heads.push(headOf(start, session, queueState))
    }
    return true
  })
  const next = stopped ?? (compareBytes(end, to) < 0 ? end : null)
  return { type: 'list', heads, next, last: last === null ? null : parseStart(last).inbox }
}

function readFilters(key: Uint8Array, reader: Reader): InboxSubscription[] {
  const session = readSession(reader, key)
  if (session === null || session.filters === 0) return []
  const prefix = partStart(key, session.incarnation, PART_FILTER)
  const cursor = reader.cursor({ start: prefix, end: after(prefix) })
  return Array.from(rowsOf(cursor), (row) => decodeSubscription(textOf(row.key, prefix), row.value))
}

export function readSession(reader: Reader, start: Uint8Array): Session | null {
  const bytes = reader.get(withKind(start, KIND_SESSION))
  return bytes === undefined ? null : decodeSession(bytes)
}

export function readQueueState(reader: Reader, start: Uint8Array): QueueState | null {
  const bytes = reader.get(withKind(start, KIND_QUEUE_STATE))
  return bytes === undefined ? null : decodeQueueState(bytes)
}

function headOf(start: Uint8Array, session: Session, queueState: QueueState): InboxHead {
  const { tenant, inbox } = parseStart(start)
  return {
    tenant,
    inbox,
    incarnation: session.incarnation,
    connection: session.attached ? session.connection : null,
    node: session.attached ? session.node : null,
    user: session.user,
    ...(session.ownsClientId && { ownsClientId: true }),
    address: session.address,
    protocol: session.protocol,
    expirySeconds: session.expirySeconds,
    detachedAtMs: session.attached ? null : session.detachedAtMs,
    subscriptions: session.filters,
    queuedMessages: queueState.messages,
    queuedBytes: queueState.bytes,
    droppedMessages: queueState.dropped,
  }
}
