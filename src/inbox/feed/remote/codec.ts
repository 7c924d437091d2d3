/**
 * Wire format for watching a session's queue from another node. The watching node sends batches of requests to the
 * leader of the range that stores the queue. The leader responds with a stream of updates.
 *
 *     batch of requests:  format u8 | stream varint | (type u8 | name | fields)...
 *     chunk of updates:   format u8 | (type u8 | name | fields)...
 *
 * `format` is the format version, and `stream` is the id of the update stream. `name` identifies the queue: it is the
 * queue's storage key prefix as a string (see `nameOf`). The `fields` depend on the `type` of the request or update.
 *
 * Format 2 adds the session's incarnation number to the end of the updates that report new messages (`tail` and
 * `grown`). A late update could otherwise be mistaken for one of a newer session with the same name and sequence
 * numbers.
 *
 * Format 3 adds a counter to the update `attached`: how many times a connection has attached to the session.
 *
 * Hot path: each queue entry is encoded once, and a message for several queues is written once per chunk.
 */

import { BinaryWriter } from '../../../base/bytes/binary.ts'
import { type Message, STORED_MESSAGE } from '../../../domain/message.ts'
import type { FeedEntry } from '../../contract.ts'
import { decodeEntry, EntryCache, packetIdOf, RELEASED_VALUE } from '../../queue/store/queue-entry-codec.ts'
import type { Identity } from '../../repeat-filter.ts'
import type { EndedEffect } from '../../store/effects.ts'
import { createRecordReader, damaged, type RecordReader } from '../../store/wire.ts'

export type WatchRequest =
  /**
   * Asks the Raft leader that stores the message queue `name` to send its changes. For a shared subscription,
   * `connection` identifies one member, and the leader sends the messages assigned to that member.
   */
  | { type: 'watch'; name: string; connection: string }
  | { type: 'unwatch'; name: string; connection: string }
  /**
   * Flow control: asks for the messages queued for the session `name`, up to sequence number `upTo`. Of later messages,
   * the Raft leader sends only the newest sequence number.
   */
  | { type: 'limit'; name: string; upTo: number }
  | ForwardedQos0

/**
 * A QoS 0 message for a persistent session, forwarded to the node where its client is believed to be connected. `hops`
 * counts how often the message was already forwarded.
 */
export interface ForwardedQos0 {
  type: 'pass'
  name: string
  incarnation: number
  hops: number
  message: Message
  retain: boolean
  subscriptionIds: readonly number[]
  /**
   * Keeps a forwarded QoS 0 message from overtaking the client's queued messages: it must be delivered after the one
   * with sequence number `after`. For a shared subscription, `inbox` names the member's session; otherwise it is empty.
   */
  position?: { inbox: string; after: number }
  /** Lets the client's process drop a repeat (since 0.7.0). It is sent only with a position. */
  identity?: Identity
}

export type FeedUpdate =
  /**
   * Confirms to the requesting node that it will be notified of all future changes to a session's message queue. That
   * node must now query the queue, because earlier changes are not sent.
   */
  | { type: 'watching'; name: string; connection: string }
  /**
   * The sender will send no more updates of this session queue, because it is not the leader of the range that stores
   * the queue.
   */
  | { type: 'lost'; name: string; connection: string }
  | { type: 'tail'; name: string; sequence: number; incarnation: number | undefined }
  | { type: 'grown'; name: string; entry: FeedEntry; bytes: number; incarnation: number | undefined }
  | { type: 'assigned'; name: string; member: string; connection: string; entry: FeedEntry }
  | { type: 'attached'; name: string; incarnation: number; connection: string; attachment: number | undefined }
  /** Since 0.4.0. */
  | { type: 'edited'; name: string; connection: string }
  /** Since 0.4.0. */
  | { type: 'divided'; name: string; connection: string }
  | { type: 'ended'; name: string; incarnation: number; reason: EndedEffect['reason'] }

const REQUESTS_FORMAT = 1
/**
 * The newest wire format version of session queue updates. A stream uses the newest version that both of its nodes
 * support.
 */
export const FEED_UPDATE_FORMAT = 3
const REQUEST_TYPES = ['watch', 'unwatch', 'limit', 'pass', 'pass-after', 'pass-once'] as const
const UPDATE_TYPES = [
  'watching',
  'lost',
  'tail',
  'grown',
  'assigned',
  'attached',
  'ended',
  'edited',
  'divided',
] as const
const REASONS = ['expired', 'removed', 'replaced'] as const

/**
 * Encodes a batch of requests to the node that stores sessions' message queues. Each request starts, stops or limits
 * the notifications that this node gets about one queue.
 */
export class WatchRequestWriter {
  readonly #writer = new BinaryWriter(1_024)
  #empty = true

  get length(): number {
    return this.#empty ? 0 : this.#writer.length
  }

  /**
   * Adds a request about one session queue to the batch. The batch is later sent to the leader of the range that stores
   * the queue.
   * @param stream the id of the RPC stream on which the leader should send the queue's updates, or 0 for none
   */
  write(stream: number, request: WatchRequest): void {
    const writer = this.#writer
    if (this.#empty) {
      writer.u8(REQUESTS_FORMAT)
      writer.varint(stream)
      this.#empty = false
    }
    writer.u8(REQUEST_TYPES.indexOf(request.type === 'pass' ? passTypeOf(request) : request.type))
    writer.text(request.name)
    if (request.type === 'limit') writer.varint(request.upTo)
    else if (request.type === 'pass') writePass(writer, request)
    else writer.text(request.connection)
  }

  finish(): Buffer {
    this.#empty = true
    return this.#writer.finish()
  }
}

function passTypeOf({ position, identity }: ForwardedQos0): 'pass' | 'pass-after' | 'pass-once' {
  if (position === undefined) return 'pass'
  return identity === undefined ? 'pass-after' : 'pass-once'
}

function writePass(writer: BinaryWriter, request: ForwardedQos0): void {
  const { incarnation, hops, message, retain, subscriptionIds, position, identity } = request
  writer.varint(incarnation)
  writer.u8(hops)
  writer.u8(retain ? 1 : 0)
  writer.varints(subscriptionIds)
  writer.nested(STORED_MESSAGE, message)
  if (position === undefined) return
  writer.text(position.inbox)
  writer.varint(position.after)
  if (identity === undefined) return
  writer.text(identity.publisher)
  writer.varint(identity.number)
  writer.varint(identity.floor)
}

/**
 * Decodes a batch of requests from a node that subscribes to updates of session queues. Throws STORAGE_FAILED if the
 * batch is malformed.
 */
export function readWatchRequests(bytes: Uint8Array): { stream: number; requests: WatchRequest[] } {
  const { reading } = begin(bytes, REQUESTS_FORMAT)
  const stream = reading.varint()
  const requests: WatchRequest[] = []
  while (reading.left > 0) requests.push(readRequest(reading))
  return { stream, requests }
}

function readRequest(reading: RecordReader): WatchRequest {
  const type = oneOf(REQUEST_TYPES, reading.u8())
  const name = reading.text()
  if (type === 'limit') return { type, name, upTo: reading.varint() }
  if (type === 'watch' || type === 'unwatch') return { type, name, connection: reading.text() }
  const incarnation = reading.varint()
  const hops = reading.u8()
  const retain = reading.u8() === 1
  const subscriptionIds = reading.varints()
  const message = copyMessage(reading.nested(STORED_MESSAGE))
  const request: ForwardedQos0 = { type: 'pass', name, incarnation, hops, message, retain, subscriptionIds }
  if (type !== 'pass') request.position = { inbox: reading.text(), after: reading.varint() }
  if (type === 'pass-once')
    request.identity = { publisher: reading.text(), number: reading.varint(), floor: reading.varint() }
  return request
}

/** Encodes one chunk of the stream of session queue updates that a range leader sends to another node. */
export class FeedUpdateWriter {
  readonly #writer = new BinaryWriter(4_096)
  readonly #cache = new EntryCache()
  readonly #format: number
  #last: Uint8Array | null = null
  #empty = true

  /** @param formatMax the newest wire format version that the receiving node supports */
  constructor(formatMax = FEED_UPDATE_FORMAT) {
    this.#format = Math.min(formatMax, FEED_UPDATE_FORMAT)
  }

  get length(): number {
    return this.#empty ? 0 : this.#writer.length
  }

  watch(type: 'watching' | 'lost' | 'divided', name: string, connection: string): void {
    this.#begin(type, name)
    this.#writer.text(connection)
  }

  tail(name: string, sequence: number, incarnation: number): void {
    this.#begin('tail', name)
    this.#writer.varint(sequence)
    if (this.#format >= 2) this.#writer.varint(incarnation)
  }

  grown(name: string, entry: FeedEntry, incarnation: number): void {
    this.#begin('grown', name)
    this.#entry(entry)
    if (this.#format >= 2) this.#writer.varint(incarnation)
  }

  assigned(name: string, member: string, connection: string, entry: FeedEntry): void {
    this.#begin('assigned', name)
    this.#writer.text(member)
    this.#writer.text(connection)
    this.#entry(entry)
  }

  attached(name: string, incarnation: number, connection: string, attachment: number): void {
    this.#begin('attached', name)
    this.#writer.varint(incarnation)
    this.#writer.text(connection)
    if (this.#format >= 3) this.#writer.varint(attachment)
  }

  edited(name: string, connection: string): void {
    this.#begin('edited', name)
    this.#writer.text(connection)
  }

  ended(name: string, incarnation: number, reason: EndedEffect['reason']): void {
    this.#begin('ended', name)
    this.#writer.varint(incarnation)
    this.#writer.u8(REASONS.indexOf(reason))
  }

  finish(): Buffer {
    if (this.#empty) this.#writer.u8(this.#format)
    this.#empty = true
    this.#last = null
    return this.#writer.finish()
  }

  #begin(type: FeedUpdate['type'], name: string): void {
    if (this.#empty) this.#writer.u8(this.#format)
    this.#empty = false
    this.#writer.u8(UPDATE_TYPES.indexOf(type))
    this.#writer.text(name)
  }

  /**
   * Writes a session queue entry. If its bytes equal those of the previous entry, an empty value is written instead, to
   * save space.
   */
  #entry(entry: FeedEntry): void {
    const { sequence, message } = entry
    const value = message === null ? RELEASED_VALUE : this.#cache.encode(message, entry)
    this.#writer.varint(sequence)
    if (value === this.#last) this.#writer.varint(0)
    else this.#writer.bytes(value)
    this.#last = value
  }
}

/** Decodes a chunk of session queue updates from a range leader. Throws STORAGE_FAILED if it is malformed. */
export function readFeedUpdates(bytes: Uint8Array): FeedUpdate[] {
  const { reading, format } = begin(bytes, FEED_UPDATE_FORMAT)
  const values: { last: Uint8Array | null } = { last: null }
  const updates: FeedUpdate[] = []
  while (reading.left > 0) updates.push(readOne(reading, format, values))
  return updates
}

function readOne(reading: RecordReader, format: number, values: { last: Uint8Array | null }): FeedUpdate {
  const type = oneOf(UPDATE_TYPES, reading.u8())
  const name = reading.text()
  switch (type) {
    case 'tail':
      return { type, name, sequence: reading.varint(), incarnation: format >= 2 ? reading.varint() : undefined }
    case 'grown': {
      const entry = readEntry(reading, values)
      if (entry.qos > 0) entry.packetId = packetIdOf(entry.sequence)
      return { type, name, entry, bytes: values.last!.length, incarnation: format >= 2 ? reading.varint() : undefined }
    }
    case 'assigned':
      return { type, name, member: reading.text(), connection: reading.text(), entry: readEntry(reading, values) }
    case 'attached': {
      const [incarnation, connection] = [reading.varint(), reading.text()]
      return { type, name, incarnation, connection, attachment: format >= 3 ? reading.varint() : undefined }
    }
    case 'ended':
      return { type, name, incarnation: reading.varint(), reason: oneOf(REASONS, reading.u8()) }
    default:
      return { type, name, connection: reading.text() }
  }
}

function readEntry(reading: RecordReader, values: { last: Uint8Array | null }): FeedEntry {
  const sequence = reading.varint()
  const given = reading.bytes()
  // Copy the value out of the network frame, because the entry may be kept for a long time.
  if (given.length > 0) values.last = Buffer.from(given)
  if (values.last === null) throw damaged('an entry has no value')
  const entry = decodeEntry(sequence, 0, false, values.last)
  if (entry.qos > 2) throw damaged('an entry has an invalid QoS')
  return entry
}

function begin(bytes: Uint8Array, formatMax: number): { reading: RecordReader; format: number } {
  const reading = createRecordReader(bytes)
  const format = reading.u8()
  if (format < 1 || format > formatMax) throw damaged('it has an unsupported format')
  return { reading, format }
}

function oneOf<Word>(words: readonly Word[], at: number): Word {
  const word = words[at]
  if (word === undefined) throw damaged(`unknown type code ${at}`)
  return word
}

/** Returns a copy of the message that does not reference the network frame. */
function copyMessage(message: Message): Message {
  return { ...message, payload: Buffer.from(message.payload), properties: Buffer.from(message.properties) }
}
