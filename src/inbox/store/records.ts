import { asBuffer, BinaryWriter } from '../../base/bytes/binary.ts'
import { shortLived } from '../../base/bytes/slab.ts'
import type { SubscriptionOptions } from '../../dist/index.ts'
import { NO_BYTES, type QoS, STORED_MESSAGE } from '../../model/message.ts'
import type { InboxLimits, InboxSubscription, StreamPosition, Will } from '../contract.ts'
import { readUpkeep, UPKEEP_BYTES, UPKEEP_BYTES_MAX, type Upkeep, writeUpkeep } from '../queue/store/upkeep-record.ts'
import { createRecordReader, damaged, type RecordReader } from './wire.ts'

/**
 * Format version of the session store's records. It is the first byte of every value stored under the keys in
 * `schema.ts`.
 */
const VERSION = 1

/** Session expiry interval that never ends [MQTT 5.0 3.1.2.11.2]. */
export const NEVER_SECONDS = 0xffffffff

/** A command that changes an offline session has no connection, so it passes this value as its connection id. */
export const NO_CONNECTION = ''

/**
 * The stored record of a session's owning connection and expiry. It changes only when a client connects or disconnects,
 * or when a subscription changes.
 */
export interface Session {
  incarnation: number
  /** The id of the connection that owns the session, or of its last connection if the session is offline. */
  connection: string
  attached: boolean
  /** The number of times that a connection has attached to this session. */
  attachment: number
  /**
   * The Session Present flag of the current connection's CONNACK. It is stored so that a retry of the command that
   * opened the session returns the same flag.
   */
  resumed: boolean
  node: string
  /**
   * The incarnation number of the node that the client connected to, or 0 if unknown. The number changes each time that
   * node restarts.
   */
  nodeIncarnation: number
  user: string
  /** Set if the user owns the client id (feature gate `session-owners`). */
  ownsClientId?: true
  address: string
  protocol: 3 | 4 | 5
  expirySeconds: number
  /** Unix time in ms at which the client disconnected, or 0 while it is connected. */
  detachedAtMs: number
  filters: number
  filtersMax: number
  /** True while the session's connection is recorded as online: see `presence.ts`. */
  hasPresence?: boolean
  /** See `InboxLimits.origin` (feature gate `queue-upkeep`). */
  limitsSource?: string
}

/** Returns the Unix time in ms at which the session expires, or Infinity if it is attached or never expires. */
export function sessionEndMs(session: Pick<Session, 'attached' | 'expirySeconds' | 'detachedAtMs'>): number {
  if (session.attached || session.expirySeconds === NEVER_SECONDS) return Number.POSITIVE_INFINITY
  return session.detachedAtMs + session.expirySeconds * 1_000
}

/**
 * Adds a session to the counts of persistent sessions, or subtracts it. A session that ends with its connection is
 * stored only for its will, and does not count.
 */
export function countSession(counts: { sessions: number; attached: number }, session: Session, sign: 1 | -1): void {
  if (session.expirySeconds === 0) return
  counts.sessions += sign
  if (session.attached) counts.attached += sign
}

export function encodeSession(session: Session): Buffer {
  const writer = new BinaryWriter()
  writer.u8(VERSION)
  writer.u8(
    (session.attached ? 1 : 0) |
      (session.resumed ? 2 : 0) |
      (session.hasPresence ? 4 : 0) |
      (session.ownsClientId ? 64 : 0),
  )
  writer.varint(session.incarnation)
  writer.text(session.connection)
  writer.text(session.node)
  writer.text(session.user)
  writer.text(session.address)
  writer.u8(session.protocol)
  writer.varint(session.expirySeconds)
  writer.varint(session.detachedAtMs)
  writer.varint(session.filters)
  writer.varint(session.filtersMax)
  writer.varint(session.attachment)
  writer.varint(session.nodeIncarnation)
  if (session.limitsSource !== undefined) writer.text(session.limitsSource)
  return writer.finish()
}

export function decodeSession(bytes: Uint8Array): Session {
  const reader = open(bytes)
  const flags = reader.u8()
  const session: Session = {
    incarnation: reader.varint(),
    connection: reader.text(),
    attached: (flags & 1) !== 0,
    resumed: (flags & 2) !== 0,
    node: reader.text(),
    user: reader.text(),
    address: reader.text(),
    protocol: reader.u8() as 3 | 4 | 5,
    expirySeconds: reader.varint(),
    detachedAtMs: reader.varint(),
    filters: reader.varint(),
    filtersMax: reader.varint(),
    attachment: reader.varint(),
    // Records written by earlier releases lack this last field, so it defaults to 0 (unknown).
    nodeIncarnation: reader.left > 0 ? reader.varint() : 0,
  }
  if (reader.left > 0) session.limitsSource = reader.text()
  if ((flags & 4) !== 0) session.hasPresence = true
  if ((flags & 64) !== 0) session.ownsClientId = true
  return session
}

/**
 * The header of a stored message queue: its positions, counters and limits. It is small and of fixed size because every
 * append and deletion rewrites it. It holds all that an append needs, so that appends never read the session record.
 */
export interface QueueState {
  incarnation: number
  attached: boolean
  limits: QueueLimits
  /** No stored queue entry has a lower sequence number than this, so scans start here. */
  head: number
  /** The sequence number of the last entry added to the queue, or 0 if none was added yet. */
  tail: number
  /**
   * The highest sequence number in this queue that may be sent to the client. The connection raises it before sending
   * more. Messages up to it may be in flight and are never dropped. Later messages have never been sent.
   */
  window: number
  /**
   * The highest sequence number that was dropped because the queue was full. Only unsent messages are dropped. Messages
   * numbered up to `window` are kept, because the client may already have received them.
   */
  droppedTo: number
  /**
   * The highest sequence number that an earlier connection may have sent to the client. Entries up to it are resent
   * with the DUP flag.
   */
  sentUpTo: number
  messages: number
  bytes: number
  /**
   * A connection numbers the commands that delete acknowledged messages from the queue (trims). This is the number of
   * the last one applied, so that a retried command is not applied twice.
   */
  trim: number
  /** The number of publishers for which this queue stores deduplication state. */
  publishers: number
  /** With `limits.refuses`: the refusals that their nodes have not confirmed, and the deadline for that. See `refusal.ts`. */
  unconfirmedRefusals?: number
  refusingUntilMs?: number
  /** The number of messages dropped because the queue was full. It is stored up to 2^32 - 1. */
  dropped: number
  /** True while the connected client keeps up. See `queue-grace.ts`. */
  keepsUp?: boolean
  /** The number of queued messages that the broker was too slow to deliver. */
  excused?: number
  /** A declared group's dead letters, which `messages` and `bytes` do not include. */
  deadLetters?: number
  deadLetterBytes?: number
  /** Set in a declared group whose dead letters have their own limits, and which keeps declined jobs (feature gate `job-rules`). */
  hasJobRules?: true
  /** Set from the first command that needs the feature gate `queue-upkeep`. */
  upkeep?: Upkeep
}

/** Returns the number of messages that count in a tenant's usage. */
export function storedMessages({ messages, deadLetters = 0 }: Pick<QueueState, 'messages' | 'deadLetters'>): number {
  return messages + deadLetters
}

export function storedBytes({ bytes, deadLetterBytes = 0 }: Pick<QueueState, 'bytes' | 'deadLetterBytes'>): number {
  return bytes + deadLetterBytes
}

type LimitedQueue = Pick<QueueState, 'messages' | 'bytes' | 'deadLetters' | 'deadLetterBytes' | 'hasJobRules'> & {
  limits: Pick<QueueLimits, 'messagesMax' | 'bytesMax' | 'refuses'>
}

/**
 * Returns the number of messages that count against a queue's limit. A queue with the policy `refuse` drops no dead
 * letter, so those beyond their own limit count too.
 */
export function limitedMessages(queue: LimitedQueue): number {
  if (!queue.hasJobRules) return storedMessages(queue)
  const { messages, deadLetters = 0, limits } = queue
  return messages + (limits.refuses ? Math.max(0, deadLetters - limits.messagesMax) : 0)
}

export function limitedBytes(queue: LimitedQueue): number {
  if (!queue.hasJobRules) return storedBytes(queue)
  const { bytes, deadLetterBytes = 0, limits } = queue
  return bytes + (limits.refuses ? Math.max(0, deadLetterBytes - limits.bytesMax) : 0)
}

export interface QueueLimits {
  messagesMax: number
  bytesMax: number
  dropNewest: boolean
  queueQos0: boolean
  /** True for the drop policy `refuse` (feature gate `queue-limits`). `dropNewest` is then set too. */
  refuses?: true
}

const QUEUE_STATE_BYTES = 102
/** The version of the state of a queue with `hasJobRules`. It has the same layout, but its limits exclude dead letters. */
const JOB_RULES_VERSION = 2
/** Flags the state of a queue with the drop policy `refuse`, which is followed by `refusingUntilMs` and `unconfirmedRefusals`. */
const REFUSES = 8
/** Flags for `keepsUp`, and for a state that ends with `excused` (feature gate `delivery-windows`). */
const KEEPS_UP = 16
const HAS_EXCUSED = 32
/** Flags a state whose last fields are the counts of its dead letters (feature gate `declared-groups`). */
const HAS_DEAD = 128
/** Flags a state that is followed by the fields of `upkeep-record.ts`. */
const HAS_UPKEEP = 64

function queueStateLength(flags: number): number {
  return QUEUE_STATE_BYTES + (flags & REFUSES ? 12 : 0) + (flags & HAS_EXCUSED ? 8 : 0) + (flags & HAS_DEAD ? 16 : 0)
}

export function newQueueState(incarnation: number, limits: QueueLimits): QueueState {
  return {
    incarnation,
    attached: false,
    limits,
    head: 1,
    tail: 0,
    window: 0,
    droppedTo: 0,
    sentUpTo: 0,
    messages: 0,
    bytes: 0,
    trim: 0,
    publishers: 0,
    dropped: 0,
  }
}

export function toQueueLimits(limits: InboxLimits): QueueLimits {
  return {
    messagesMax: limits.messagesMax,
    bytesMax: limits.bytesMax,
    dropNewest: limits.dropPolicy !== 'oldest',
    queueQos0: limits.queueQos0 === true,
    ...(limits.dropPolicy === 'refuse' && { refuses: true }),
  }
}

/**
 * Reused buffer for the queue state record, which is decoded and encoded for every queued message. A DataView is much
 * faster than Buffer's methods.
 */
const queueStateBytes = new Uint8Array(queueStateLength(REFUSES | HAS_EXCUSED | HAS_DEAD) + UPKEEP_BYTES_MAX)
/** Its first bytes, by their number. */
const queueStatePrefixes: Uint8Array[] = []
const queueStateView = new DataView(queueStateBytes.buffer)

export function encodeQueueState(queue: QueueState): Uint8Array {
  const { limits } = queue
  queueStateBytes[0] = queue.hasJobRules ? JOB_RULES_VERSION : VERSION
  queueStateBytes[1] = (queue.attached ? 1 : 0) | (limits.dropNewest ? 2 : 0) | (limits.queueQos0 ? 4 : 0)
  queueStateView.setFloat64(2, queue.incarnation)
  queueStateView.setFloat64(10, limits.messagesMax)
  queueStateView.setFloat64(18, limits.bytesMax)
  queueStateView.setFloat64(26, queue.head)
  queueStateView.setFloat64(34, queue.tail)
  queueStateView.setFloat64(42, queue.window)
  queueStateView.setFloat64(50, queue.droppedTo)
  queueStateView.setFloat64(58, queue.sentUpTo)
  queueStateView.setFloat64(66, queue.messages)
  queueStateView.setFloat64(74, queue.bytes)
  queueStateView.setFloat64(82, queue.trim)
  queueStateView.setFloat64(90, queue.publishers)
  queueStateView.setUint32(98, Math.min(queue.dropped, 0xffff_ffff))
  if (queue.keepsUp) queueStateBytes[1] |= KEEPS_UP
  queueStateBytes[1] |= (limits.refuses ? REFUSES : 0) | (queue.excused ? HAS_EXCUSED : 0)
  const length = queueStateLength(queueStateBytes[1])
  if (limits.refuses) {
    queueStateView.setFloat64(QUEUE_STATE_BYTES, queue.refusingUntilMs ?? 0)
    queueStateView.setUint32(QUEUE_STATE_BYTES + 8, queue.unconfirmedRefusals ?? 0)
  }
  if (queue.excused) queueStateView.setFloat64(length - 8, queue.excused)
  if (queue.deadLetters) {
    queueStateBytes[1] |= HAS_DEAD
    queueStateView.setFloat64(length, queue.deadLetters)
    queueStateView.setFloat64(length + 8, queue.deadLetterBytes!)
  }
  let end = queueStateLength(queueStateBytes[1])
  if (queue.upkeep !== undefined) {
    queueStateBytes[1] |= HAS_UPKEEP
    end += writeUpkeep(queueStateView, end, queue.upkeep)
  }
  return shortLived.copy((queueStatePrefixes[end] ??= queueStateBytes.subarray(0, end)))
}

export function decodeQueueState(bytes: Uint8Array): QueueState {
  const rest = bytes.length - queueStateLength(bytes[1]!)
  const isWhole = bytes[1]! & HAS_UPKEEP ? rest === UPKEEP_BYTES || rest === UPKEEP_BYTES_MAX : rest === 0
  if (!isWhole || (bytes[0] !== VERSION && bytes[0] !== JOB_RULES_VERSION))
    throw damaged(`a queue state record has the wrong length or an unsupported format version (${bytes[0]})`)
  queueStateBytes.set(bytes)
  const flags = queueStateBytes[1]!
  const queue: QueueState = {
    incarnation: queueStateView.getFloat64(2),
    attached: (flags & 1) !== 0,
    limits: {
      messagesMax: queueStateView.getFloat64(10),
      bytesMax: queueStateView.getFloat64(18),
      dropNewest: (flags & 2) !== 0,
      queueQos0: (flags & 4) !== 0,
    },
    head: queueStateView.getFloat64(26),
    tail: queueStateView.getFloat64(34),
    window: queueStateView.getFloat64(42),
    droppedTo: queueStateView.getFloat64(50),
    sentUpTo: queueStateView.getFloat64(58),
    messages: queueStateView.getFloat64(66),
    bytes: queueStateView.getFloat64(74),
    trim: queueStateView.getFloat64(82),
    publishers: queueStateView.getFloat64(90),
    dropped: queueStateView.getUint32(98),
  }
  if (bytes[0] === JOB_RULES_VERSION) queue.hasJobRules = true
  if (rest > 0) queue.upkeep = readUpkeep(queueStateView, bytes.length - rest, rest)
  if ((flags & KEEPS_UP) !== 0) queue.keepsUp = true
  const length = queueStateLength(flags & ~HAS_DEAD)
  if ((flags & HAS_EXCUSED) !== 0) queue.excused = queueStateView.getFloat64(length - 8)
  if ((flags & HAS_DEAD) !== 0) {
    queue.deadLetters = queueStateView.getFloat64(length)
    queue.deadLetterBytes = queueStateView.getFloat64(length + 8)
  }
  if ((flags & REFUSES) !== 0) {
    queue.limits.refuses = true
    queue.refusingUntilMs = queueStateView.getFloat64(QUEUE_STATE_BYTES)
    queue.unconfirmedRefusals = queueStateView.getUint32(QUEUE_STATE_BYTES + 8)
  }
  return queue
}

/**
 * A connector's queue is stored like a persistent session. This record holds the extra fields that only connectors
 * need.
 */
export interface ConnectorRecord {
  /** The version of the connector's definition that the queue was last configured with. */
  version: number
  /** Number of messages that the queue has dropped because it was full. */
  dropped: number
  /**
   * After a connector's queue has refused a message, it refuses all messages until this time. That keeps a publisher's
   * later messages from overtaking the refused one.
   */
  refusingUntilMs: number
  /**
   * True if the connector was deleted. Its queued messages are then removed, and this record remains as a tombstone.
   */
  retired: boolean
}

export function encodeConnector(record: ConnectorRecord): Buffer {
  const writer = new BinaryWriter()
  writer.u8(VERSION)
  writer.u8(record.retired ? 1 : 0)
  writer.varint(record.version)
  writer.varint(record.dropped)
  writer.varint(record.refusingUntilMs)
  return writer.finish()
}

export function decodeConnector(bytes: Uint8Array): ConnectorRecord {
  const reader = createRecordReader(bytes)
  if (reader.u8() !== VERSION) throw damaged(`a connector record has the unsupported format version ${bytes[0]}`)
  const retired = reader.u8() === 1
  const record = { retired, version: reader.varint(), dropped: reader.varint(), refusingUntilMs: reader.varint() }
  reader.end()
  return record
}

/** Records how much of a session or queue has been restored from a backup. It is deleted with the queue. */
export interface RestoreMark {
  /** The id of the backup from which this session or queue is being restored. */
  backup: string
  /** The sequence number, in the backup, of the last queued message that has been restored. */
  sequence: number
  /**
   * A client cannot connect to its session while the session is being restored from a backup. That block ends at this
   * time, even if the restore has not finished.
   */
  heldUntilMs: number
  isComplete: boolean
  /** The sequence number, in a group's queue, of the last restored job. See `restore-place.ts`. */
  placedTo?: number
}

export function encodeRestoreMark(mark: RestoreMark): Buffer {
  const writer = new BinaryWriter()
  writer.u8(VERSION)
  writer.text(mark.backup)
  writer.varint(mark.sequence)
  writer.varint(mark.heldUntilMs)
  writer.u8(mark.isComplete ? 1 : 0)
  if (mark.placedTo !== undefined) writer.varint(mark.placedTo)
  return writer.finish()
}

export function decodeRestoreMark(bytes: Uint8Array): RestoreMark {
  const reader = open(bytes)
  return {
    backup: reader.text(),
    sequence: reader.varint(),
    heldUntilMs: reader.varint(),
    isComplete: reader.u8() === 1,
    ...(reader.left > 0 && { placedTo: reader.varint() }),
  }
}

/** A stored will. `dueMs` is the time at which it is published, or 0 while its connection is open. */
export interface StoredWill extends Will {
  dueMs: number
}

/** The version of a will's record that begins with the name of its listener (feature gate `will-listener`). */
const WILL_LISTENER_VERSION = 2
/** The version of a will's record that begins with its user and its listener, which may be empty (feature gate `will-sender`). */
const WILL_SENDER_VERSION = 3

export function encodeWill(will: StoredWill): Buffer {
  const writer = new BinaryWriter()
  if (will.sender !== undefined) {
    writer.u8(WILL_SENDER_VERSION)
    writer.text(will.sender)
    writer.text(will.listener ?? '')
  } else if (will.listener !== undefined) {
    writer.u8(WILL_LISTENER_VERSION)
    writer.text(will.listener)
  } else writer.u8(VERSION)
  writer.varint(will.delaySeconds)
  writer.varint(will.dueMs)
  writer.nested(STORED_MESSAGE, will.message)
  return writer.finish()
}

export function decodeWill(bytes: Uint8Array): StoredWill {
  if (bytes[0] !== WILL_LISTENER_VERSION && bytes[0] !== WILL_SENDER_VERSION) return readWill(open(bytes))
  const reader = createRecordReader(bytes, 1)
  if (bytes[0] === WILL_LISTENER_VERSION) return { listener: reader.text(), ...readWill(reader) }
  const [sender, listener] = [reader.text(), reader.text()]
  return { sender, ...(listener !== '' && { listener }), ...readWill(reader) }
}

function readWill(reader: RecordReader): StoredWill {
  return { delaySeconds: reader.varint(), dueMs: reader.varint(), message: reader.nested(STORED_MESSAGE) }
}

export interface ReceivedId {
  packetId: number
  number: number
  /**
   * A hash of the message if the broker rejected this QoS 2 publish, and otherwise null. A client that missed the
   * rejection resends the message, and the hash identifies it.
   */
  refused: number | null
}

/**
 * The sequence numbers of a client's QoS 2 publishes and wills, by which subscribers' queues detect duplicates. Each
 * session starts counting at its creation timestamp, so that a client id's numbers keep increasing across sessions.
 */
export interface PublishNumbers {
  /**
   * The number for the client's next QoS 2 publish or will. Subscribers' queues use these numbers to detect duplicates.
   */
  next: number
  /** The packet ids of the client's QoS 2 publishes that still await PUBREL, oldest publish first. */
  received: ReceivedId[]
  /**
   * The numbers of this client's wills that are still being published, in ascending order. Subscribers' queues use a
   * will's number to detect duplicates.
   */
  firing: number[]
}

export function encodeNumbers(numbers: PublishNumbers): Buffer {
  const writer = new BinaryWriter(64 + numbers.received.length * 8)
  writer.u8(VERSION)
  writer.varint(numbers.next)
  writer.varint(numbers.received.length)
  for (const { packetId, number } of numbers.received) {
    writer.varint(packetId)
    writer.varint(numbers.next - number)
  }
  writer.varint(numbers.firing.length)
  for (const number of numbers.firing) writer.varint(numbers.next - number)
  for (const [at, { refused }] of numbers.received.entries()) {
    if (refused === null) continue
    writer.varint(at)
    writer.varint(refused)
  }
  return writer.finish()
}

export function decodeNumbers(bytes: Uint8Array): PublishNumbers {
  const reader = open(bytes)
  const numbers: PublishNumbers = { next: reader.varint(), received: [], firing: [] }
  for (let left = reader.varint(); left > 0; left--) {
    const packetId = reader.varint()
    numbers.received.push({ packetId, number: numbers.next - reader.varint(), refused: null })
  }
  for (let left = reader.varint(); left > 0; left--) numbers.firing.push(numbers.next - reader.varint())
  while (reader.left > 0) numbers.received[reader.varint()]!.refused = reader.varint()
  return numbers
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
  writer.u8(VERSION)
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

const SUBSCRIPTION_BYTES = 6
/** Marks a subscription that ends with a stream position. Used only once the feature gate `streams` is enabled. */
const HAS_POSITION = 32

/** A subscription with a position has no route, so it is never stored as pending. */
export function encodeSubscription(options: SubscriptionOptions, pending: boolean, position?: StreamPosition): Buffer {
  const bytes = Buffer.allocUnsafe(SUBSCRIPTION_BYTES)
  const state = position !== undefined ? HAS_POSITION : pending ? 16 : 0
  bytes[0] = VERSION
  bytes[1] = options.qos | (options.noLocal ? 4 : 0) | (options.retainAsPublished ? 8 : 0) | state
  bytes.writeUInt32BE(options.subscriptionId, 2)
  if (position === undefined) return bytes
  const writer = new BinaryWriter(32 + position.offsets.length * 4)
  writePosition(writer, position)
  return Buffer.concat([bytes, writer.view()])
}

export function writePosition(writer: BinaryWriter, { id, offsets }: StreamPosition): void {
  writer.text(id)
  writer.varints(offsets)
}

export function readPosition(reader: RecordReader): StreamPosition {
  return { id: reader.text(), offsets: reader.varints() }
}

export function decodeSubscription(filter: string, bytes: Uint8Array): InboxSubscription {
  const source = asBuffer(bytes)
  const flags = source[1] ?? 0
  const hasPosition = (flags & HAS_POSITION) !== 0
  if (
    (hasPosition ? source.length <= SUBSCRIPTION_BYTES : source.length !== SUBSCRIPTION_BYTES) ||
    source[0] !== VERSION
  )
    throw damaged('a stored subscription record has the wrong length or version')
  const subscription: InboxSubscription = {
    filter,
    options: {
      qos: (flags & 3) as QoS,
      noLocal: (flags & 4) !== 0,
      retainAsPublished: (flags & 8) !== 0,
      subscriptionId: source.readUInt32BE(2),
    },
    pending: (flags & 16) !== 0,
  }
  if (hasPosition) {
    const reader = createRecordReader(source, SUBSCRIPTION_BYTES)
    subscription.position = readPosition(reader)
    reader.end()
  }
  return subscription
}

export function open(bytes: Uint8Array): RecordReader {
  const reader = createRecordReader(bytes.length === 0 ? NO_BYTES : bytes)
  const version = reader.u8()
  if (version !== VERSION) throw damaged(`it has version ${version}`)
  return reader
}
