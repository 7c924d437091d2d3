/**
 * Format of the stored value of a queued message:
 *
 *     flags u8 | subscription identifiers (optional) | failure (optional) | message
 *
 * The low two bits of the flags are the QoS. The other flags are:
 * - 4: deliver with RETAIN set.
 * - 8: subscription identifiers follow, as a varint count and then one varint each.
 * - 16 (released): PUBREC has arrived for this QoS 2 message, and only PUBREL remains to be sent.
 * - 32 (standing): a retained message that is sent because of a new subscription.
 * - 64: the record of `failure-record.ts` follows (since 0.5.0).
 * - 128: that record ends with a `FailureExtension` (feature gate `dead-letter-queues`).
 *
 * Hot path: a message for many queues is encoded once per batch, and queues that need the same flags share the bytes
 * (bench: `insert`, 1 message to 10,000 inboxes).
 */

import { Buffer } from 'node:buffer'
import { asBuffer, BinaryWriter } from '../../../base/bytes/binary.ts'
import { type Message, messageBytes, type QoS, readMessage, writeMessage } from '../../../domain/message.ts'
import type { FeedEntry, InsertTarget } from '../../contract.ts'
import { readExtension, writeExtension } from '../../store/extensions.ts'
import { createRecordReader } from '../../store/wire.ts'
import { FAILURE, type Failure } from './failure-record.ts'

const RETAIN = 4
const IDENTIFIERS = 8
const RELEASED = 16
const STANDING = 32
const FAILED = 64
const EXTENDED = 128

/**
 * The stored value of a queued QoS 2 message after the client's PUBREC. It has no payload, because only PUBREL remains
 * to be sent.
 */
export const RELEASED_VALUE: Uint8Array = Uint8Array.of(2 | RELEASED)

/**
 * A message of at most this size is kept out of the queue on disk if a client is about to acknowledge it. Its Raft log
 * entry is stored instead. For a larger message that saves little, and doubles the disk writes if the client is slow.
 */
export const SHORT_LIVED_BYTES_MAX = 512

const NO_IDS: readonly number[] = []
const NOTHING = { retain: false, standing: false, subscriptionIds: NO_IDS }

export function isReleased(value: Uint8Array): boolean {
  return (value[0]! & RELEASED) !== 0
}

export function qosOf(value: Uint8Array): QoS {
  return (value[0]! & 3) as QoS
}

type Delivery = Pick<FeedEntry, 'qos' | 'retain' | 'standing' | 'subscriptionIds' | 'failure'>

/** Whether an entry has nothing between its flags and its message. */
function isPlain({ subscriptionIds, failure }: Delivery): boolean {
  return subscriptionIds.length === 0 && failure === undefined
}

export function failureOf(value: Uint8Array): Failure | undefined {
  return (value[0]! & FAILED) === 0 ? undefined : decodeEntry(0, 0, false, value).failure
}

/** Returns a copy of an entry with another failure record, or with none. */
export function withFailure(value: Uint8Array, failure: Failure | undefined): Buffer {
  const entry = decodeEntry(0, 0, false, value)
  entry.failure = failure
  return encodeEntry(entry.message!, entry)
}

function flagsOf({ qos, retain, standing }: Delivery): number {
  return qos | (retain ? RETAIN : 0) | (standing ? STANDING : 0)
}

export function encodeEntry(message: Message, delivery: Delivery): Buffer {
  const flags = flagsOf(delivery)
  if (!isPlain(delivery)) return encodeExtended(message, flags, delivery)
  const value = Buffer.allocUnsafe(1 + messageBytes(message))
  value[0] = flags
  writeMessage(value, 1, message)
  return value
}

function encodeExtended(message: Message, flags: number, { subscriptionIds: ids, failure }: Delivery): Buffer {
  const writer = new BinaryWriter(64)
  const extension = failure?.extension
  writer.u8(flags | (ids.length > 0 ? IDENTIFIERS : 0) | (failure ? FAILED : 0) | (extension ? EXTENDED : 0))
  if (ids.length > 0) writer.varints(ids)
  if (failure !== undefined) FAILURE.write(writer, failure)
  if (extension !== undefined) writeExtension(writer, 'FailureExtension', extension)
  const head = writer.finish()
  const value = Buffer.allocUnsafe(head.length + messageBytes(message))
  value.set(head)
  writeMessage(value, head.length, message)
  return value
}

/** Caches the last encoded queue entry, so that all queues that receive one message share its bytes. */
export class EntryCache {
  #message: Message | null = null
  #flags = 0
  #value: Buffer | null = null

  encode(message: Message, delivery: Delivery): Uint8Array {
    if (!isPlain(delivery)) return encodeEntry(message, delivery)
    const flags = flagsOf(delivery)
    if (this.#message === message && this.#flags === flags) return this.#value!
    this.#message = message
    this.#flags = flags
    return (this.#value = encodeEntry(message, delivery))
  }

  /**
   * Decodes a queued message that has no packet id yet. If `value` is the buffer that was encoded last, the original
   * message object is reused instead of being parsed again.
   */
  decode(sequence: number, value: Uint8Array): FeedEntry {
    if (value !== this.#value) return decodeEntry(sequence, 0, false, value)
    const flags = this.#flags
    return {
      sequence,
      packetId: 0,
      qos: (flags & 3) as QoS,
      dup: false,
      released: false,
      message: this.#message,
      retain: (flags & RETAIN) !== 0,
      standing: (flags & STANDING) !== 0,
      subscriptionIds: NO_IDS,
    }
  }
}

/** Decodes a queue entry. The payload is a view into `value`. */
export function decodeEntry(sequence: number, packetId: number, dup: boolean, value: Uint8Array): FeedEntry {
  const flags = value[0]!
  if ((flags & RELEASED) !== 0) {
    return { sequence, packetId, qos: 2, dup, released: true, message: null, ...NOTHING }
  }
  let ids = NO_IDS
  let failure: Failure | undefined
  let at = 1
  if ((flags & (IDENTIFIERS | FAILED)) !== 0) {
    const reader = createRecordReader(value, 1)
    if ((flags & IDENTIFIERS) !== 0) ids = Array.from({ length: reader.varint() }, () => reader.varint())
    if ((flags & FAILED) !== 0) failure = FAILURE.read(reader)
    if (failure !== undefined && (flags & EXTENDED) !== 0) failure.extension = readExtension(reader, 'FailureExtension')
    at = value.length - reader.left
  }
  const message = readMessage(asBuffer(value), at, value.length)
  const qos = (flags & 3) as QoS
  const entry: FeedEntry = {
    sequence,
    packetId,
    qos,
    dup,
    released: false,
    message,
    retain: (flags & RETAIN) !== 0,
    standing: (flags & STANDING) !== 0,
    subscriptionIds: ids,
  }
  if (failure !== undefined) entry.failure = failure
  return entry
}

/**
 * Builds an in-memory queue entry for a QoS 0 message that is delivered without being stored in the session's queue.
 */
export function unqueuedEntry(message: Message, { retain, subscriptionIds }: Omit<InsertTarget, 'inbox'>): FeedEntry {
  return {
    sequence: 0,
    packetId: 0,
    dup: false,
    released: false,
    qos: 0,
    message,
    retain,
    standing: false,
    subscriptionIds,
  }
}

/**
 * Derives an MQTT packet id (1 to 32,767) from a queue entry's sequence number. A message that is resent after a
 * reconnect thus keeps its packet id.
 */
export function packetIdOf(sequence: number): number {
  return 1 + (sequence % 32_767)
}

/**
 * Maximum difference between the queue sequence numbers of the oldest and newest message in flight, so that no two get
 * the same packet id.
 */
export const SEQUENCES_MAX = 32_766
