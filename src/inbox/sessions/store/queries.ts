import type { InboxId } from '../../../domain/ids.ts'
import { compareBytes, earlierEnd, keyAfter, laterStart, within } from '../../../kv/engine/bytes.ts'
import { rowsOf } from '../../../kv/engine/scan.ts'
import { getMany } from '../../../kv/range/boundary.ts'
import type { QueryContext, Reader } from '../../../kv/range/coprocessor.ts'
import type { InboxHead, InboxSubscription } from '../../contract.ts'
import { decodeQueueState, isFeedRevoked, QUEUE_RECORD, type QueueState } from '../../queue/store/queue-record.ts'
import type { FeedStart } from '../../queue/store/types.ts'
import type { Fenced } from '../../store/command.ts'
import { readRecord } from '../../store/records.ts'
import { scanInboxes } from '../../store/scan.ts'
import {
  after,
  isConnectorStart,
  KIND_NUMBERS,
  KIND_QUEUE_STATE,
  KIND_SESSION,
  KIND_WILL,
  PART_FILTER,
  parseStart,
  partStart,
  textKey,
  textOf,
  withKind,
} from '../../store/schema.ts'
import { decodeNumbers } from './numbers-record.ts'
import { decodeSession, SESSION_RECORD, type Session, sessionEndMs } from './session-record.ts'
import { decodeSubscription } from './subscription-record.ts'

export const SESSION_QUERIES = {
  head: { read: readHead },
  open: { read: readFeedStart },
  /**
   * Returns the positions of the keys that have a session or a pending will, or belong to another range
   * (since 0.3.0).
   */
  stored: { read: findStored },
  /** Lists the sessions whose keys are in [from, to). The listing stops early at the end of the range. */
  list: { read: list },
  filters: { read: readFilters },
}

export interface HeadQuery {
  key: Uint8Array
  /** Responds `will-pending` for as long as the client's will is being published. */
  wills?: true
  /** Responds with the encoded will instead, or a null `value` if there is none. */
  withWill?: true
}

type HeadResult = InboxHead | null | 'will-pending' | { type: 'will'; value: Uint8Array | null }
type ListQuery = { from: Uint8Array; to: Uint8Array; limit: number; detached?: boolean }
/** `last` is the last session or shared subscription that was scanned, or null if there was none. */
type ListResult = { type: 'list'; heads: InboxHead[]; next: Uint8Array | null; last: InboxId | null }

function readHead({ key, wills, withWill }: HeadQuery, reader: Reader, { nowMs }: QueryContext): HeadResult {
  if (withWill) return readWill(key, reader)
  if (isConnectorStart(key)) return null
  const kinds = wills ? [KIND_SESSION, KIND_NUMBERS] : [KIND_SESSION]
  const keys = kinds.map((kind) => withKind(key, kind))
  const [stored, numbers] = getMany(reader, keys)
  if (numbers !== undefined && decodeNumbers(numbers).firing.length > 0) return 'will-pending'
  const session = stored === undefined ? null : decodeSession(stored)
  if (session === null) return null
  // The will of an expired session is due, although its timer may not have fired yet.
  if (sessionEndMs(session) <= nowMs)
    return wills && reader.get(withKind(key, KIND_WILL)) !== undefined ? 'will-pending' : null
  const head = headOf(key, session, readRecord(reader, key, QUEUE_RECORD)!)
  if (session.limitsSource) head.limitsSource = session.limitsSource
  return head
}

function readWill(key: Uint8Array, reader: Reader): HeadResult {
  const stored = reader.get(withKind(key, KIND_WILL))
  return { type: 'will', value: stored === undefined ? null : Buffer.from(stored) }
}

/** Every CONNECT of a clean session runs this, so all records are fetched in one read (benchmark: `connect`). */
function findStored(
  { keys }: { keys: readonly Uint8Array[] },
  reader: Reader,
  { boundary }: QueryContext,
): { type: 'stored'; indexes: number[] } {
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
  return { type: 'stored', indexes }
}

/**
 * Maximum stored sessions and shared subscriptions that are scanned for one page of a session listing. Scanning this
 * many takes about 10 ms.
 */
const SCANNED_MAX = 2_000

function list(request: ListQuery, reader: Reader, context: QueryContext): ListResult {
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
    const session = isAt(KIND_SESSION) ? decodeSession(cursor.value) : readRecord(reader, start, SESSION_RECORD)
    if (session !== null && sessionEndMs(session) > context.nowMs && !(detached && session.attached)) {
      const queueState =
        cursor.next() && isAt(KIND_QUEUE_STATE)
          ? decodeQueueState(cursor.value)
          : readRecord(reader, start, QUEUE_RECORD)!
      heads.push(headOf(start, session, queueState))
    }
    return true
  })
  const next = stopped ?? (compareBytes(end, to) < 0 ? end : null)
  return { type: 'list', heads, next, last: last === null ? null : parseStart(last).inbox }
}

/** Release 0.8.0 ignores `page`, and returns all subscriptions. */
function readFilters(
  { key, page }: { key: Uint8Array; page?: { after: string; limit: number } },
  reader: Reader,
): { type: 'filters'; subscriptions: InboxSubscription[]; hasMore?: true } {
  const session = readRecord(reader, key, SESSION_RECORD)
  if (session === null || session.filters === 0) return { type: 'filters', subscriptions: [] }
  const prefix = partStart(key, session.incarnation, PART_FILTER)
  const start = page === undefined ? prefix : keyAfter(textKey(prefix, page.after))
  const subscriptions: InboxSubscription[] = []
  for (const row of rowsOf(reader.cursor({ start, end: after(prefix) }))) {
    if (subscriptions.length === page?.limit) return { type: 'filters', subscriptions, hasMore: true }
    subscriptions.push(decodeSubscription(textOf(row.key, prefix), row.value))
  }
  return { type: 'filters', subscriptions }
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

/** Reads the positions at which a session's feed starts, unless the connection no longer owns the session. */
function readFeedStart(request: Fenced, reader: Reader): FeedStart | 'conflict' {
  const session = readRecord(reader, request.key, SESSION_RECORD)
  const owned =
    session?.attached && session.connection === request.connection && session.incarnation === request.incarnation
  const queue = owned ? readRecord(reader, request.key, QUEUE_RECORD) : null
  if (queue === null || isFeedRevoked(queue)) return 'conflict'
  const { head, tail, window, sentUpTo, limits } = queue
  const { messagesMax, queueQos0 } = limits
  const start: FeedStart = { type: 'feed', head, tail, window, sentUpTo, messagesMax, queueQos0 }
  if (session!.overtakenAfter !== undefined) start.overtakenAfter = Math.min(session!.overtakenAfter, sentUpTo)
  return start
}
