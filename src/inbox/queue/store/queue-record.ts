import type { BinaryWriter } from '../../../base/bytes/binary.ts'
import type { Field } from '../../../base/bytes/fields.ts'
import { shortLived } from '../../../base/bytes/slab.ts'
import type { InboxLimits } from '../../contract.ts'
import { RECORD_VERSION, recordKind } from '../../store/records.ts'
import { KIND_QUEUE_STATE } from '../../store/schema.ts'
import { damaged, type RecordReader } from '../../store/wire.ts'
import { readUpkeep, UPKEEP_BYTES, UPKEEP_BYTES_MAX, type Upkeep, writeUpkeep } from './upkeep-record.ts'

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
  /** True while an earlier release reports that the connected client keeps up. See `released-grace.ts`. */
  keepsUp?: boolean
  /** The number of queued messages that an earlier release has exempted from the limit. */
  excused?: number
  /** A declared group's dead letters, which `messages` and `bytes` do not include. */
  deadLetters?: number
  deadLetterBytes?: number
  /** Set in a declared group whose dead letters have their own limits, and which keeps declined jobs (since 0.6.0). */
  hasJobRules?: true
  /** Set from the first command that needs it. Absent in data before 0.5.0. */
  upkeep?: Upkeep
}

/** The value of `QueueState.trim` or `GroupMember.credit` from an operator's deletion of entries until the next connection. */
export const REVOKED = Number.MAX_SAFE_INTEGER

/** Whether a session's connection has lost its feed. Its trims would subtract the deleted entries a second time. */
export function isFeedRevoked(queue: QueueState | null): boolean {
  return queue?.trim === REVOKED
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

/** How full a queue is. The response to a trim reports it, unless the leader runs an earlier release. */
export interface QueueLoad {
  tail: number
  messages: number
  /** The used part of the message limit or of the byte limit, whichever is larger. */
  fill: number
  /** The messages of a group that no member has. */
  unassigned?: number
}

export function loadOf(queue: QueueState, unassigned = 0): QueueLoad {
  const { tail, messages, bytes, limits } = queue
  const messagesMax = Math.max(1, limits.messagesMax - (limitedMessages(queue) - messages))
  const bytesMax = Math.max(1, limits.bytesMax - (limitedBytes(queue) - bytes))
  return { tail, messages, fill: Math.max(messages / messagesMax, bytes / bytesMax), unassigned }
}

export interface QueueLimits {
  messagesMax: number
  bytesMax: number
  dropNewest: boolean
  queueQos0: boolean
  /** True for the drop policy `refuse` (since 0.4.0). `dropNewest` is then set too. */
  refuses?: true
}

const QUEUE_STATE_BYTES = 102
/** The version of the state of a queue with `hasJobRules`. It has the same layout, but its limits exclude dead letters. */
const JOB_RULES_VERSION = 2
/** Flags the state of a queue with the drop policy `refuse`, which is followed by `refusingUntilMs` and `unconfirmedRefusals`. */
const REFUSES = 8
/** Flags for `keepsUp`, and for a state that ends with `excused` (since 0.4.0). */
const KEEPS_UP = 16
const HAS_EXCUSED = 32
/** Flags a state whose last fields are the counts of its dead letters (since 0.5.0). */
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
  queueStateBytes[0] = queue.hasJobRules ? JOB_RULES_VERSION : RECORD_VERSION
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
  if (!isWhole || (bytes[0] !== RECORD_VERSION && bytes[0] !== JOB_RULES_VERSION))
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

export const QUEUE_RECORD = recordKind(KIND_QUEUE_STATE, encodeQueueState, decodeQueueState)

const DROP_POLICY_FLAGS = { oldest: 0, newest: 1, refuse: 4 } as const
/** A flag of limits that end with their origin (since 0.5.0). */
const HAS_ORIGIN = 8

/** A queue's limits, as a field of a command. */
export const LIMITS: Field<InboxLimits> = { write: writeLimits, read: readLimits }

function writeLimits(writer: BinaryWriter, limits: InboxLimits): void {
  writer.varint(limits.messagesMax)
  writer.varint(limits.bytesMax)
  writer.u8(DROP_POLICY_FLAGS[limits.dropPolicy] | (limits.queueQos0 ? 2 : 0) | (limits.origin ? HAS_ORIGIN : 0))
  writer.varint(limits.filtersMax)
  if (limits.origin === undefined) return
  writer.text(limits.origin.source)
  writer.varint(limits.origin.atMs)
}

function readLimits(reader: RecordReader): InboxLimits {
  const messagesMax = reader.varint()
  const bytesMax = reader.varint()
  const flags = reader.u8()
  const dropPolicy = (flags & DROP_POLICY_FLAGS.refuse) !== 0 ? 'refuse' : (flags & 1) !== 0 ? 'newest' : 'oldest'
  const limits: InboxLimits = {
    messagesMax,
    bytesMax,
    dropPolicy,
    queueQos0: (flags & 2) !== 0,
    filtersMax: reader.varint(),
  }
  if ((flags & HAS_ORIGIN) !== 0) limits.origin = { source: reader.text(), atMs: reader.varint() }
  return limits
}
