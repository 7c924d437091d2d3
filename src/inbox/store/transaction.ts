import type { TenantId } from '../../domain/ids.ts'
import { compareBytes, equalKeys } from '../../kv/engine/bytes.ts'
import type { Bounds, Cursor, Write } from '../../kv/engine/engine.ts'
import { getMany } from '../../kv/range/boundary.ts'
import type { MutateContext, Reader } from '../../kv/range/coprocessor.ts'
import { RESTORE_RECORD, type RestoreMark } from '../backup/store/restore-mark.ts'
import { CONNECTOR_RECORD, type ConnectorRecord } from '../connectors/store/connector-record.ts'
import { groupHolders, type Holder, sessionHolders } from '../fencing/store/holders.ts'
import { Assignments } from '../groups/store/assignments.ts'
import {
  GROUP_RECORD,
  type GroupTombstone,
  qos0AtMsOf,
  type SharedGroupRecord,
  TOMBSTONE_RECORD,
} from '../groups/store/group-record.ts'
import { partitionIn } from '../partitions/store/partitions.ts'
import { PRESENCE_RECORD, type PresenceRecord } from '../presence/store/presence-record.ts'
import { EntryTable } from '../queue/store/entry-table.ts'
import { EntryCache, isReleased, RELEASED_VALUE } from '../queue/store/queue-entry-codec.ts'
import { QUEUE_RECORD, type QueueState } from '../queue/store/queue-record.ts'
import { NUMBERS_RECORD, type PublishNumbers } from '../sessions/store/numbers-record.ts'
import { NO_CONNECTION, SESSION_RECORD, type Session } from '../sessions/store/session-record.ts'
import { type StoredWill, WILL_RECORD } from '../wills/store/will-record.ts'
import type { Fenced, Keyed } from './command.ts'
import type { CountEffect, Effect, QueueChange } from './effects.ts'
import type { RecordKind } from './records.ts'
import { assignedPrefix, isConnectorStart, isGroupStart, nameOf, PART_ENTRY, partStart, withKind } from './schema.ts'
import { SequenceTable } from './sequence-table.ts'
import { WrittenKeys } from './written-keys.ts'

/**
 * Caches one stored record of a persistent session, such as its metadata or will, during a batch of commands. The
 * record is decoded on first access and written once at the end of the batch. A null value means that it does not
 * exist.
 */
class Slot<Value extends object> {
  readonly #key: Buffer
  readonly #codec: RecordKind<Value>
  readonly #reader: Reader
  #value: Value | null | undefined
  #changed = false

  constructor(reader: Reader, start: Uint8Array, codec: RecordKind<Value>) {
    this.#reader = reader
    this.#key = withKind(start, codec.kind)
    this.#codec = codec
  }

  get(): Value | null {
    return this.#value === undefined ? this.#load(this.#reader.get(this.#key)) : this.#value
  }

  /** Reads this record and `other` with one storage call, which costs a third less than two. */
  loadWith<Other extends object>(other: Slot<Other>): void {
    if (this.#value !== undefined || other.#value !== undefined) return
    const [own, others] = getMany(this.#reader, [this.#key, other.#key])
    this.#load(own)
    other.#load(others)
  }

  /** Reads the records that are not loaded yet with one storage call. */
  static loadAll<Value extends object>(reader: Reader, slots: readonly Slot<Value>[]): void {
    const missing = slots.filter((slot) => slot.#value === undefined)
    const values = getMany(
      reader,
      missing.map((slot) => slot.#key),
    )
    for (let i = 0; i < missing.length; i++) missing[i]!.#load(values[i])
  }

  #load(bytes: Uint8Array | undefined): Value | null {
    return (this.#value = bytes === undefined ? null : this.#codec.decode(bytes))
  }

  /** Saves `get` its storage read, if the cursor is at this record. The cursor must come from the batch's reader. */
  preload(cursor: Cursor): void {
    if (this.#value === undefined && equalKeys(cursor.key, this.#key)) this.#value = this.#codec.decode(cursor.value)
  }

  /**
   * Sets the record's new value, which is written to storage at the end of the batch. `value` may be the object that
   * {@link get} returned, modified in place.
   */
  set(value: Value | null): void {
    this.#value = value
    this.#changed = true
  }

  get isChanged(): boolean {
    return this.#changed
  }

  commit(writes: Write[]): void {
    if (!this.#changed) return
    const value = this.#value!
    const key = this.#key
    writes.push(value === null ? { type: 'delete', key } : { type: 'put', key, value: this.#codec.encode(value) })
  }
}

/**
 * The stored state of one persistent session or shared subscription queue, including the changes that the current batch
 * of commands has made so far.
 */
export class InboxState {
  readonly key: Uint8Array
  readonly name: string
  readonly queue: Slot<QueueState>
  /** True if this is the queue of a connector's partition. */
  readonly isConnector: boolean
  /**
   * A shared subscription reassigns messages that its members left unacknowledged. No such message has a sequence
   * number below this one, so later commands in the same batch start their search here.
   */
  returnedFrom = 0
  /** Likewise, all such messages are below this sequence number, if it is known. */
  returnedBefore: number | null = null
  /** Must be set by a command that may change {@link holders}. The batch then ends with the effect `holders`. */
  reportsHolders = false
  /** This batch's counts for its {@link QueueChange}. */
  evicted = 0
  rejected = 0
  discarded = 0
  hasRetried = false
  readonly #reader: Reader
  readonly #writes: Write[]
  #partition: number | null = null
  #session: Slot<Session> | null = null
  #will: Slot<StoredWill> | null = null
  #numbers: Slot<PublishNumbers> | null = null
  #group: Slot<SharedGroupRecord> | null = null
  #undeclared: Slot<GroupTombstone> | null = null
  #connector: Slot<ConnectorRecord> | null = null
  #restoreMark: Slot<RestoreMark> | null = null
  #presence: Slot<PresenceRecord> | null = null
  /**
   * The incarnation number of the session queue whose contents are cached here. If the queue is deleted and created
   * again, the number changes and the cache is outdated.
   */
  #incarnation = 0
  #entries: EntryTable | null = null
  #assignments: Map<string, Assignments> | null = null

  constructor(reader: Reader, writes: Write[], key: Uint8Array, name: string) {
    this.#reader = reader
    this.#writes = writes
    this.key = key
    this.name = name
    this.isConnector = isConnectorStart(key)
    this.queue = new Slot(reader, key, QUEUE_RECORD)
  }

  /**
   * True if this is the queue of a shared subscription instead of a client's session. The name of such a queue starts
   * with `GROUP_MARK`.
   */
  get isGroup(): boolean {
    return this.name.charCodeAt(this.name.indexOf('\0') + 1) === 1 && isGroupStart(this.key)
  }

  /** The number of this partition of a group's queue. It is 0 for the root, and for any other queue. */
  get partition(): number {
    return (this.#partition ??= this.isGroup ? partitionIn(this.name) : 0)
  }

  /**
   * Returns the queue, unless it has another incarnation. A command for a partition names the incarnation of the root,
   * and the name of a connector's queue is never reused, so neither is checked.
   */
  queueOf(incarnation: number): QueueState | null {
    const queue = this.queue.get()
    return queue?.incarnation === incarnation || this.isConnector || this.partition > 0 ? queue : null
  }

  get session(): Slot<Session> {
    return (this.#session ??= new Slot(this.#reader, this.key, SESSION_RECORD))
  }

  get will(): Slot<StoredWill> {
    return (this.#will ??= new Slot(this.#reader, this.key, WILL_RECORD))
  }

  get numbers(): Slot<PublishNumbers> {
    return (this.#numbers ??= new Slot(this.#reader, this.key, NUMBERS_RECORD))
  }

  get group(): Slot<SharedGroupRecord> {
    return (this.#group ??= new Slot(this.#reader, this.key, GROUP_RECORD))
  }

  get undeclared(): Slot<GroupTombstone> {
    return (this.#undeclared ??= new Slot(this.#reader, this.key, TOMBSTONE_RECORD))
  }

  get connector(): Slot<ConnectorRecord> {
    return (this.#connector ??= new Slot(this.#reader, this.key, CONNECTOR_RECORD))
  }

  get restoreMark(): Slot<RestoreMark> {
    return (this.#restoreMark ??= new Slot(this.#reader, this.key, RESTORE_RECORD))
  }

  get presence(): Slot<PresenceRecord> {
    return (this.#presence ??= new Slot(this.#reader, this.key, PRESENCE_RECORD))
  }

  /** Returns the node incarnations that serve this session, or this group's members. */
  holders(): readonly Holder[] {
    return this.isGroup ? groupHolders(this.group.get()) : sessionHolders(this.session.get())
  }

  deleteQueue(): void {
    this.reportsHolders = true
    this.queue.set(null)
    this.#entries = null
    this.#assignments = null
    if (this.restoreMark.get() !== null) this.restoreMark.set(null)
  }

  /**
   * Returns the queue's messages, keyed by sequence number. `incarnation` distinguishes the queue from deleted ones
   * that had the same name.
   */
  entries(incarnation: number): EntryTable {
    this.#select(incarnation)
    this.#entries ??= new EntryTable(
      new SequenceTable(this.#reader, this.#writes, partStart(this.key, incarnation, PART_ENTRY)),
      this.queue.get()?.tail ?? 0,
    )
    return this.#entries
  }

  assignments(incarnation: number, member: string): Assignments {
    this.#select(incarnation)
    this.#assignments ??= new Map()
    let table = this.#assignments.get(member)
    if (table === undefined) {
      table = new Assignments(
        new SequenceTable(this.#reader, this.#writes, assignedPrefix(this.key, incarnation, member)),
      )
      this.#assignments.set(member, table)
    }
    return table
  }

  /**
   * Discards the cached data of a session's queue if the queue has been deleted and created again, which changes its
   * `incarnation`. The old queue's keys are never read again.
   */
  #select(incarnation: number): void {
    if (this.#incarnation === incarnation) return
    this.#incarnation = incarnation
    this.#entries = null
    this.#assignments = null
  }

  commit(writes: Write[]): void {
    this.#entries?.flush()
    if (this.#assignments !== null) for (const assignments of this.#assignments.values()) assignments.flush()
    this.queue.commit(writes)
    this.#session?.commit(writes)
    this.#will?.commit(writes)
    this.#numbers?.commit(writes)
    this.#group?.commit(writes)
    this.#undeclared?.commit(writes)
    this.#connector?.commit(writes)
    this.#restoreMark?.commit(writes)
    this.#presence?.commit(writes)
  }
}

/**
 * The transaction that applies one batch of commands to the session store. Reads see the stored data plus the writes of
 * the batch's earlier commands. Commands for the same session share its records, which are decoded and encoded once per
 * batch.
 */
export class InboxTxn {
  readonly reader: Reader
  readonly context: MutateContext
  readonly effects: Effect[] = []
  readonly cache = new EntryCache()
  /** The node incarnation that this batch admitted last, or null if a node record has changed since. */
  admitted: Holder | null = null
  /** The usage counters of the tenant that owns the session currently being processed. */
  count = noCount('' as TenantId)
  readonly #uncounted = this.count
  /**
   * The storage key prefix of the tenant whose usage is being counted. It gives a quick test of whether the next
   * session belongs to the same tenant.
   */
  #tenantStart = '\0'
  readonly #counts = new Map<string, CountEffect>()
  readonly #writes: Write[] = []
  readonly #inboxes = new Map<string, InboxState>()
  /** The session that was accessed last. Consecutive commands are often for the same one. */
  #latest: InboxState | null = null
  /** Keys written with `put` or `delete` in this batch (null means deleted). */
  readonly #plain = new Map<string, Uint8Array | null>()
  readonly #written = new WrittenKeys()

  constructor(reader: Reader, context: MutateContext) {
    this.reader = reader
    this.context = context
  }

  get nowMs(): number {
    return this.context.nowMs
  }

  inbox(key: Uint8Array): InboxState {
    if (this.#latest !== null && equalKeys(this.#latest.key, key)) return this.#latest
    const name = nameOf(key)
    if (!name.startsWith(this.#tenantStart)) this.#countFor(name)
    let inbox = this.#inboxes.get(name)
    if (inbox === undefined) {
      inbox = new InboxState(this.reader, this.#writes, key, name)
      this.#inboxes.set(name, inbox)
    }
    if (inbox.isConnector) this.#countNothing()
    this.#latest = inbox
    return inbox
  }

  /** Reads the queue records of these inboxes together. The commands that follow must access them in the same order. */
  loadQueues(inboxes: readonly Keyed[]): void {
    Slot.loadAll(
      this.reader,
      inboxes.map(({ key }) => this.inbox(key).queue),
    )
  }

  /** Returns the stored session if the command comes from the connection that currently owns it, otherwise null. */
  owned(inbox: InboxState, fence: Fenced): Session | null {
    const session = inbox.session.get()
    if (session === null || session.incarnation !== fence.incarnation) return null
    const owner = session.attached ? session.connection : NO_CONNECTION
    return owner === fence.connection ? session : null
  }

  get(key: Uint8Array): Uint8Array | undefined {
    const written = this.#plain.size === 0 ? undefined : this.#plain.get(nameOf(key))
    return written === undefined ? this.reader.get(key) : (written ?? undefined)
  }

  /** Whether the current batch of commands has written or deleted this storage key. */
  hasWritten(key: Uint8Array): boolean {
    return this.#plain.has(nameOf(key))
  }

  put(key: Uint8Array, value: Uint8Array): void {
    const name = nameOf(key)
    this.#plain.set(name, value)
    this.#written.put(name, key, value)
    this.#writes.push({ type: 'put', key, value })
  }

  delete(key: Uint8Array): void {
    const name = nameOf(key)
    this.#plain.set(name, null)
    this.#written.delete(name)
    this.#writes.push({ type: 'delete', key })
  }

  /**
   * Deletes all keys in [start, end). Unlike other writes, this deletion is not visible to later reads in the same
   * batch of commands. Use it only for keys that nothing will read again.
   */
  deleteRange(start: Uint8Array, end: Uint8Array): void {
    this.#writes.push({ type: 'deleteRange', start, end })
  }

  putEntry(inbox: InboxState, incarnation: number, sequence: number, value: Uint8Array): void {
    inbox.entries(incarnation).put(sequence, value)
  }

  /**
   * Deletes one queue entry and updates the queue's counters. Returns false if the entry does not exist.
   * @param knownBytes the size of an entry that is known to exist, which saves reading it
   */
  removeEntry(inbox: InboxState, queue: QueueState, sequence: number, knownBytes: number | null = null): boolean {
    if (queue.head === sequence) queue.head++
    const bytes = knownBytes ?? this.entry(inbox, queue.incarnation, sequence)?.length
    if (bytes === undefined) return false
    inbox.entries(queue.incarnation).delete(sequence)
    this.addUsage(queue, -1, -bytes)
    return true
  }

  /**
   * After PUBREC, replaces the stored payload of a queued QoS 2 message with a marker that PUBREL is due. Returns false
   * if nothing changed.
   */
  releaseEntry(inbox: InboxState, queue: QueueState, sequence: number): boolean {
    const value = this.entry(inbox, queue.incarnation, sequence)
    if (value === undefined || isReleased(value)) return false
    this.putEntry(inbox, queue.incarnation, sequence, RELEASED_VALUE)
    this.addUsage(queue, 0, RELEASED_VALUE.length - value.length)
    return true
  }

  /** Adds to the message and byte counters of a queue and of its tenant. The amounts may be negative. */
  addUsage(queue: QueueState, messages: number, bytes: number): void {
    queue.messages += messages
    queue.bytes += bytes
    this.count.messages += messages
    this.count.bytes += bytes
  }

  entry(inbox: InboxState, incarnation: number, sequence: number): Uint8Array | undefined {
    return inbox.entries(incarnation).get(sequence)
  }

  /**
   * Returns the keys and values within `bounds` in order, including this batch's puts and deletes. Use it only for
   * small results.
   */
  scan(bounds: Bounds, limit = Number.POSITIVE_INFINITY): { key: Uint8Array; value: Uint8Array }[] {
    const found = this.#written.within(bounds)
    const cursor = this.reader.cursor(bounds)
    try {
      for (let left = limit; left > 0 && cursor.next();) {
        if (this.#plain.size > 0 && this.#plain.has(nameOf(cursor.key))) continue
        found.push({ key: Buffer.from(cursor.key), value: Buffer.from(cursor.value) })
        left--
      }
    } finally {
      cursor.close()
    }
    found.sort((a, b) => compareBytes(a.key, b.key))
    return found.length > limit ? found.slice(0, limit) : found
  }

  /** Returns the last key within `bounds`, taking this batch's puts and deletes into account. */
  last(bounds: Bounds): Uint8Array | null {
    let last: Uint8Array | null = null
    for (const { key } of this.#written.within(bounds)) if (last === null || compareBytes(key, last) > 0) last = key
    const cursor = this.reader.cursor(bounds)
    try {
      let found = cursor.seekBefore()
      while (found && this.#plain.has(nameOf(cursor.key))) found = cursor.seekBefore(Buffer.from(cursor.key))
      return found && (last === null || compareBytes(cursor.key, last) > 0) ? Buffer.from(cursor.key) : last
    } finally {
      cursor.close()
    }
  }

  /**
   * Ends the transaction and returns its storage writes and side effects. The changed records of each persistent
   * session (metadata, will and so on) are encoded now, and come last in the writes.
   */
  finish(): { writes: Write[]; effects: Effect[] } {
    const changes: QueueChange[] = []
    for (const inbox of this.#inboxes.values()) {
      inbox.commit(this.#writes)
      const { name, queue, evicted, rejected, discarded } = inbox
      if (queue.isChanged && !inbox.isConnector)
        changes.push({ name, queue: queue.get(), evicted, rejected, discarded })
      else if (queue.isChanged) this.effects.push({ type: 'connector-size', name, queue: queue.get() })
      const qos0AtMs = queue.isChanged && inbox.isGroup ? qos0AtMsOf(inbox.group.get()) : 0
      if (qos0AtMs > 0) changes.at(-1)!.qos0AtMs = qos0AtMs
      if (inbox.hasRetried) changes.at(-1)!.hasRetried = true
      if (inbox.reportsHolders) this.effects.push({ type: 'holders', name: inbox.name, holders: inbox.holders() })
    }
    if (changes.length > 0) this.effects.push({ type: 'queues', changes })
    for (const count of this.#counts.values()) if (hasCounted(count)) this.effects.push(count)
    return { writes: this.#writes, effects: this.effects }
  }

  /**
   * Turns off the counting of tenant usage while a connector's queue is accessed. A connector's queue has its own
   * limits and does not count towards the tenant's quotas.
   */
  #countNothing(): void {
    this.count = this.#uncounted
    this.#tenantStart = '\0'
  }

  #countFor(name: string): void {
    const tenant = name.slice(0, name.indexOf('\0'))
    let count = this.#counts.get(tenant)
    // The tenant name was decoded from a storage key as latin1. It needs no conversion, because tenant names are ASCII.
    if (count === undefined) this.#counts.set(tenant, (count = noCount(tenant as TenantId)))
    this.count = count
    this.#tenantStart = `${tenant}\0`
  }
}

function noCount(tenant: TenantId): CountEffect {
  const stored = { sessions: 0, attached: 0, messages: 0, bytes: 0, subscriptions: 0, members: 0 }
  return { type: 'count', tenant, ...stored, inserts: 0, drops: 0, wills: 0, expired: 0 }
}

function hasCounted(count: CountEffect): boolean {
  const { sessions, attached, messages, bytes, subscriptions, members, inserts, drops, wills, expired } = count
  return (
    (sessions || attached || messages || bytes || subscriptions || members || inserts || drops || wills || expired) !==
    0
  )
}
