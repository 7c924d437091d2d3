/**
 * The query that reads sessions, shared groups and their queues in bulk, for a backup. Results are paged, and a page
 * may end in the middle of a queue. The paging position is a storage key, so it stays valid across range splits, merges
 * and leader changes.
 */
import { compareBytes, earlierEnd, equalKeys, laterStart } from '../../../kv/engine/bytes.ts'
import type { Cursor, Scan } from '../../../kv/engine/engine.ts'
import type { QueryContext, Reader } from '../../../kv/range/coprocessor.ts'
import { GROUP_RECORD } from '../../groups/store/group-record.ts'
import { entriesAt, rowBounds, type StoredEntry } from '../../queue/store/entry-pack.ts'
import { failureOf, isReleased, packetIdOf, qosOf, withFailure } from '../../queue/store/queue-entry-codec.ts'
import { decodeQueueState, type QueueState } from '../../queue/store/queue-record.ts'
import { NUMBERS_RECORD } from '../../sessions/store/numbers-record.ts'
import { decodeSession, type Session, sessionEndMs } from '../../sessions/store/session-record.ts'
import { decodeSubscription } from '../../sessions/store/subscription-record.ts'
import { readRecord } from '../../store/records.ts'
import {
  after,
  assignedPrefix,
  inboxEnd,
  isConnectorStart,
  isDeadLetterStart,
  isGroupStart,
  isSessionStart,
  isTransientMember,
  KIND_QUEUE_STATE,
  KIND_SESSION,
  PART_DEAD,
  PART_ENTRY,
  PART_FILTER,
  partStart,
  rangeMetadataEnd,
  sequenceKey,
  sequenceOf,
  startOf,
  textKey,
  textOf,
  withKind,
} from '../../store/schema.ts'
import { createRecordReader } from '../../store/wire.ts'
import type { ExportPosition, ExportQuery, ExportResult, InboxPart, InboxPosition } from './types.ts'

/** Maximum bytes in one page of a backup export. An entry that is larger than this gets a page of its own. */
const PAGE_BYTES_MAX = 2 ** 20
/**
 * Maximum work for reading one page of a backup, which blocks the event loop. Work is counted in key reads, each of
 * which takes about 3 us on RocksDB.
 */
const PAGE_COST_MAX = 4_000
const SEEK_COST = 12

export function exportPage(query: ExportQuery, reader: Reader, { boundary, nowMs }: QueryContext): ExportResult {
  const start = laterStart(query.from, boundary.start)!
  const end = earlierEnd(query.to, boundary.end)!
  const rest = compareBytes(end, query.to) < 0 ? { from: end, inside: null } : null
  if (compareBytes(start, end) >= 0) return { type: 'export', parts: [], next: rest }
  const cursor = reader.cursor({ start, end })
  try {
    const page = new PageReader(reader, cursor, nowMs)
    const next = page.read(query) ?? rest
    return { type: 'export', parts: page.parts, next }
  } finally {
    cursor.close()
  }
}

/** Returns the keys that an export query is likely to read, so that they can be prefetched from disk. */
export function exportScan({ kind, from, to, inside }: ExportQuery): Scan | null {
  if (inside === null && kind === 'shared') return null
  const start = inside === null ? from : sequenceKey(partStart(from, inside.incarnation, PART_ENTRY), inside.sequence)
  return compareBytes(start, to) < 0 ? { start, end: to, keysMax: PAGE_COST_MAX, bytesMax: PAGE_BYTES_MAX } : null
}

class PageReader {
  readonly parts: InboxPart[] = []
  readonly #reader: Reader
  readonly #cursor: Cursor
  readonly #nowMs: number
  #bytes = 0
  #cost = 0

  constructor(reader: Reader, cursor: Cursor, nowMs: number) {
    this.#reader = reader
    this.#cursor = cursor
    this.#nowMs = nowMs
  }

  /**
   * Fills one page of the backup. Returns the position at which the next page starts, or null if there is nothing more
   * to read.
   */
  read({ kind, from, inside }: ExportQuery): ExportPosition | null {
    for (let found = this.#cursor.next(); found;) {
      const start = startOf(this.#cursor.key)
      if (start === null) {
        found = this.#seek(rangeMetadataEnd(undefined))
        continue
      }
      const key = Buffer.from(start)
      const resumed = equalKeys(key, from) ? inside : null
      if (this.#cost >= PAGE_COST_MAX || this.#bytes >= PAGE_BYTES_MAX) return { from: key, inside: null }
      const isShared = !isSessionStart(key)
      if (isShared !== (kind === 'shared')) {
        // A backup exports sessions and shared subscriptions in separate passes, so skip this tenant's keys of the kind
        // not being exported. Within a tenant, shared subscriptions sort before sessions.
        const tenant = key.subarray(0, key.indexOf(0) + 1)
        found = this.#seek(isShared ? withKind(tenant, 2) : after(tenant))
        continue
      }
      const stopped = this.#readInbox(key, resumed)
      if (stopped !== null) return { from: key, inside: stopped }
      found = this.#seek(inboxEnd(key))
    }
    return null
  }

  /**
   * Adds one stored session or shared queue, with its subscriptions and messages, to the current page of a backup. If
   * the page fills up first, returns the position at which the next page must continue. Otherwise returns null.
   */
  #readInbox(key: Buffer, resumed: InboxPosition | null): InboxPosition | null {
    const session = this.#record(key, KIND_SESSION, decodeSession)
    const queue = this.#record(key, KIND_QUEUE_STATE, decodeQueueState)
    if (queue === null || (resumed !== null && resumed.incarnation !== queue.incarnation)) return null
    const part: InboxPart = { key, start: null, subscriptions: [], entries: [] }
    const position = resumed === null ? this.#begin(part, session, queue) : { ...resumed }
    if (position === null) return null
    this.parts.push(part)
    const isComplete = this.#readFilters(part, position) && this.#readEntries(part, position, queue)
    return isComplete ? null : position
  }

  /**
   * Reads the session record or the queue state record stored under `key`. If the export's cursor already points at
   * that record, the value is taken from the cursor, which is faster than a lookup by key.
   */
  #record<Value>(key: Buffer, kind: number, decode: (bytes: Uint8Array) => Value): Value | null {
    const cursor = this.#cursor
    const wanted = withKind(key, kind)
    if (cursor.valid && cursor.key[key.length] === KIND_SESSION && kind !== KIND_SESSION) cursor.next()
    const bytes = cursor.valid && equalKeys(cursor.key, wanted) ? cursor.value : this.#reader.get(wanted)
    return bytes === undefined ? null : decode(bytes)
  }

  /**
   * Starts adding one stored session or shared subscription queue to a backup. Returns null if it does not belong in a
   * backup, such as an expired session.
   */
  #begin(part: InboxPart, session: Session | null, queue: QueueState): InboxPosition | null {
    const { key } = part
    if (isDeadLetterStart(key) && !queue.deadLetters) return null
    const isClient = session !== null && !isConnectorStart(key)
    // Leave expired and clean sessions out of the backup. A clean session is stored only for its will, and ends with
    // its connection.
    if (isClient && (session.expirySeconds === 0 || sessionEndMs(session) <= this.#nowMs)) return null
    const received = isClient ? (readRecord(this.#reader, key, NUMBERS_RECORD)?.received ?? []) : []
    const receivedPacketIds = received.filter(({ refused }) => refused === null).map(({ packetId }) => packetId)
    part.start = { session, limits: queue.limits, receivedPacketIds }
    this.#bytes += key.length + (session?.user.length ?? 0) * 3 + received.length * 4 + 256
    this.#cost += SEEK_COST
    const { incarnation, head, tail, window } = queue
    const sentUpTo = queue.attached || session === null ? Math.min(window, tail) : queue.sentUpTo
    const sequence = queue.deadLetters ? 1 : head
    return { incarnation, tail, sentUpTo, filter: isClient && session.filters > 0 ? '' : null, sequence }
  }

  /**
   * Adds a stored session's subscriptions to the current page of a backup, and advances `position` past them. Returns
   * false if the page became full.
   */
  #readFilters({ key, subscriptions }: InboxPart, position: InboxPosition): boolean {
    if (position.filter === null) return true
    const cursor = this.#cursor
    const prefix = partStart(key, position.incarnation, PART_FILTER)
    const end = after(prefix)
    let found = this.#seek(textKey(prefix, position.filter))
    for (; found && compareBytes(cursor.key, end) < 0; found = cursor.next()) {
      position.filter = textOf(cursor.key, prefix)
      if (!this.#reserve(cursor.key.length)) return false
      const subscription = decodeSubscription(position.filter, cursor.value)
      delete subscription.owed // A restore renumbers the queue's entries.
      subscriptions.push(subscription)
    }
    position.filter = null
    return true
  }

  /**
   * Adds the messages of a stored queue to the current page of a backup, and advances `position` past them. Returns
   * false if the page became full.
   */
  #readEntries(part: InboxPart, position: InboxPosition, queue: QueueState): boolean {
    if (!queue.deadLetters) return this.#readQueued(part, position, queue, null)
    const prefix = partStart(part.key, position.incarnation, PART_DEAD)
    const dead = this.#reader.cursor({ start: sequenceKey(prefix, position.sequence), end: after(prefix) })
    try {
      dead.next()
      return this.#readQueued(part, position, queue, dead) && this.#readDeadLetters(part, position, dead, position.tail)
    } finally {
      dead.close()
    }
  }

  /** Dead letters share the position of the queue, so a message that fails or is retried between two pages is read once. */
  #readDeadLetters({ entries }: InboxPart, position: InboxPosition, dead: Cursor, upTo: number): boolean {
    for (; dead.valid && sequenceOf(dead.key) <= upTo; dead.next()) {
      position.sequence = sequenceOf(dead.key)
      if (!this.#reserve(dead.value.length)) return false
      entries.push([position.sequence, 0, '', Buffer.from(dead.value)])
    }
    return true
  }

  #readQueued(part: InboxPart, position: InboxPosition, queue: QueueState, dead: Cursor | null): boolean {
    if (queue.messages === 0) return true
    const { key, entries } = part
    const prefix = partStart(key, position.incarnation, PART_ENTRY)
    const bindings = isGroupStart(key) ? this.#bindingsOf(key, position) : null
    for (const { sequence, value: stored } of this.#stored(
      prefix,
      Math.max(position.sequence, queue.head),
      position.tail,
    )) {
      if (dead !== null && !this.#readDeadLetters(part, position, dead, sequence)) return false
      // In a backup, only dead letters have a failure record.
      const value = failureOf(stored) === undefined ? stored : withFailure(stored, undefined)
      position.sequence = sequence
      const isSent = sequence <= position.sentUpTo && qosOf(value) > 0
      const binding = isSent ? bindings?.get(sequence) : undefined
      const member = binding?.member ?? ''
      if (!this.#reserve(value.length + member.length * 3)) return false
      const packetId = isSent && bindings === null ? packetIdOf(sequence) : (binding?.packetId ?? 0)
      // Skip a message that the client received while this queue was being exported. Its entry remains, but no longer
      // has the message's content.
      if (packetId !== 0 || !isReleased(value)) entries.push([sequence, packetId, member, value])
    }
    return true
  }

  *#stored(prefix: Uint8Array, first: number, last: number): Generator<StoredEntry> {
    const cursor = this.#cursor
    const { start, end } = rowBounds(prefix, first, last)
    for (let found = this.#seek(start); found && compareBytes(cursor.key, end) < 0; found = cursor.next()) {
      yield* entriesAt(cursor, first, last)
    }
  }

  /**
   * Returns the QoS 2 messages of a shared subscription that are already being delivered to a member with a persistent
   * session. Maps each message's sequence number to that member and the packet id.
   */
  #bindingsOf(key: Uint8Array, position: InboxPosition): Map<number, { member: string; packetId: number }> {
    const bindings = new Map<number, { member: string; packetId: number }>()
    if (position.sequence > position.sentUpTo) return bindings
    const cursor = this.#cursor
    for (const member of readRecord(this.#reader, key, GROUP_RECORD)!.members) {
      if (member.assigned === 0 || isTransientMember(member)) continue
      const prefix = assignedPrefix(key, position.incarnation, member.inbox)
      const end = after(prefix)
      let found = cursor.seek(sequenceKey(prefix, position.sequence))
      for (; found && compareBytes(cursor.key, end) < 0; found = cursor.next()) {
        const packetId = cursor.value.length === 0 ? 0 : createRecordReader(cursor.value).varint()
        if (packetId !== 0) bindings.set(sequenceOf(cursor.key), { member: member.inbox, packetId })
      }
    }
    return bindings
  }

  /**
   * Reserves space in the backup page for one subscription or queued message. Returns false if the page is full. An
   * empty page accepts an item of any size.
   */
  #reserve(bytes: number): boolean {
    if (this.#bytes > 0 && (this.#bytes + bytes > PAGE_BYTES_MAX || this.#cost >= PAGE_COST_MAX)) return false
    this.#bytes += bytes + 16
    this.#cost++
    return true
  }

  #seek(key: Uint8Array): boolean {
    this.#cost += SEEK_COST
    return this.#cursor.seek(key)
  }
}
