/**
 * Encodes messages for one other node into a batch, which is sent at the end of the event loop turn.
 *
 * Hot path: every forwarded message passes here, without an allocation (bench/micro/deliver.ts).
 *
 * A batch is a header followed by four types of record. A `topic` record describes a topic once per batch, from bytes
 * that are cached with the topic's routes. Later records refer to it by number, counted from 0 in order of appearance.
 * A `message` record holds one message. A `packets` record holds consecutive QoS 0 PUBLISH packets, copied as they
 * arrived. An `identity` record belongs to the `message` record after it (since 0.7.0).
 *
 *     batch   = format u8 | 0 u8 | sender's incarnation f64 | record ...
 *     topic   = 1 u8 | length u32 | block
 *     block   = kind u8 | tenant | topic name | filter count u16 | matched filter ... | [group name]
 *     message = 2 u8 | flags u8 | topic's number u16 | timestamp f64 | [publisher] | [expiry u32] |
 *               [withdrawEarlyMs u16] | [length u32 | properties] | length u32 | payload
 *     packets = 3 u8 | flags u8 | topic's number u16 | timestamp f64 | [publisher] | MQTT version u8 | count u16 |
 *               length u32 | PUBLISH ...
 *     identity = 4 u8 | isQuery u8 | number f64 | floor f64 | length u32 | publisher
 *
 * `kind` is 0 for ordinary subscriptions, 1 for a shared subscription and 2 for an ordered one. Fields in brackets are
 * optional. Strings are `length u16 | UTF-8`, and numbers are big endian. The publisher is omitted if it equals that of
 * the previous record.
 */

import { assert } from '../../base/assert.ts'
import type { Identity } from '../../inbox/index.ts'
import type { ProtocolVersion } from '../codec/index.ts'
import type { Publication } from '../routing/publication.ts'

export const FORMAT = 1
export const HEADER_BYTES = 10
export const RECORD = { topic: 1, message: 2, packets: 3, identity: 4 } as const
export const FLAG = { qos: 3, retain: 4, publisher: 8, expiry: 16, properties: 32, force: 64, withdraw: 128 } as const
export const KIND = { nodes: 0, group: 1, ordered: 2 } as const

const TOPIC_BYTES = 5
/** Maximum bytes of a message's record in a forwarding batch, excluding publisher, properties and payload. */
const MESSAGE_BYTES = 12 + 2 + 4 + 2 + 4 + 4
const IDENTITY_BYTES = 2 + 8 + 8 + 4
const PACKETS_BYTES = 12 + 2 + 1 + 2 + 4
/** Maximum distinct topics in one batch, because messages refer to their topic by a 16-bit index. */
const TOPICS_MAX = 65_535
const COUNT_MAX = 65_535

/** A topic, encoded for the batches of messages that are forwarded to other nodes. */
export interface BatchTopic {
  readonly block: Uint8Array
  /**
   * The id of the last batch of forwarded messages that contained this topic. `number` is the topic's index in that
   * batch, by which messages refer to it instead of repeating it.
   */
  batch: number
  number: number
}

let lastBatch = 0

export class BatchWriter {
  messages = 0
  #buffer: Buffer
  #at = 0
  #batch = 0
  #topics = 0
  #publisher: string | null = null
  readonly #incarnation: number
  readonly #bytes: number

  /**
   * @param incarnation this node's incarnation, which increases with every start
   * @param bytes maximum batch size; a larger message gets a batch of its own
   */
  constructor(incarnation: number, bytes: number) {
    this.#incarnation = incarnation
    this.#bytes = bytes
    this.#buffer = Buffer.allocUnsafeSlow(HEADER_BYTES)
    this.#begin()
  }

  get empty(): boolean {
    return this.messages === 0
  }

  /** The current size of the forwarding batch in bytes, or 0 if it has no messages. */
  get bytes(): number {
    return this.empty ? 0 : this.#at
  }

  /** Upper bound on the bytes that a message takes in a forwarding batch. */
  sizeOf(topic: BatchTopic, publication: Publication): number {
    const { properties, publisher, identity } = publication
    const fixed = MESSAGE_BYTES + (identity === null ? 0 : IDENTITY_BYTES + identity.publisher.length * 3)
    return this.#topicBytes(topic) + fixed + publisher.length * 3 + properties.length + publication.payloadBytes
  }

  /**
   * Returns an upper bound on the space that consecutive QoS 0 PUBLISH packets need in this batch. `bytes` is their
   * total size.
   */
  sizeOfPackets(topic: BatchTopic, publisher: string, bytes: number): number {
    return this.#topicBytes(topic) + PACKETS_BYTES + publisher.length * 3 + bytes
  }

  /** True if `size` more bytes fit in the batch. An empty batch accepts any size. */
  fits(size: number): boolean {
    return this.empty || (this.#at + size <= this.#bytes && this.#topics < TOPICS_MAX)
  }

  /**
   * Appends a message to the batch for another node.
   * @param force true if every member of the message's shared subscription is at capacity. The receiving node then
   * delivers to one of its members anyway.
   * @param isQuery true if the receiving node must only report whether it has delivered this numbered message before
   */
  add(topic: BatchTopic, publication: Publication, force = false, isQuery = false): void {
    this.#reserve(this.sizeOf(topic, publication))
    if (publication.identity !== null) this.#identity(topic, publication.identity, isQuery)
    const { qos, retain, originalExpirySeconds, withdrawEarlyMs, properties } = publication
    let flags: number = qos
    if (retain) flags |= FLAG.retain
    if (originalExpirySeconds >= 0) flags |= FLAG.expiry
    if (properties.length > 0) flags |= FLAG.properties
    if (withdrawEarlyMs !== 0) flags |= FLAG.withdraw
    if (force) flags |= FLAG.force
    this.#head(RECORD.message, flags, topic, publication.timestamp, publication.publisher)
    if (originalExpirySeconds >= 0) this.#uint32(originalExpirySeconds)
    if (withdrawEarlyMs !== 0) this.#uint16(withdrawEarlyMs)
    if (properties.length > 0) this.#sized(properties, 0, properties.length)
    this.#sized(publication.payloadBuffer, publication.payloadStart, publication.payloadEnd)
    this.messages++
  }

  /**
   * Copies `count` consecutive PUBLISH packets, still encoded, into the forwarding batch. All must have QoS 0, no
   * RETAIN flag, and the same topic and publisher.
   */
  addPackets(
    topic: BatchTopic,
    publisher: string,
    timestamp: number,
    packets: { version: ProtocolVersion; buffer: Buffer; start: number; end: number; count: number },
  ): void {
    const { version, buffer, start, end, count } = packets
    assert(count <= COUNT_MAX, 'Too many packets for one record')
    this.#reserve(this.sizeOfPackets(topic, publisher, end - start))
    this.#head(RECORD.packets, 0, topic, timestamp, publisher)
    this.#buffer[this.#at++] = version
    this.#uint16(count)
    this.#sized(buffer, start, end)
    this.messages += count
  }

  /** Returns the encoded batch and starts a new one. The bytes are valid only until the next message is added. */
  take(): Buffer {
    const batch = this.#buffer.subarray(0, this.#at)
    if (this.#buffer.length > this.#bytes) this.#buffer = Buffer.allocUnsafeSlow(this.#bytes)
    this.#begin()
    return batch
  }

  /** Frees the buffer if the batch is empty. It is allocated again on the next add. */
  freeBuffer(): void {
    if (!this.empty) return
    this.#buffer = Buffer.allocUnsafeSlow(HEADER_BYTES)
    this.#begin()
  }

  #begin(): void {
    this.#batch = ++lastBatch
    this.#topics = 0
    this.#publisher = null
    this.messages = 0
    this.#buffer[0] = FORMAT
    this.#buffer[1] = 0
    this.#buffer.writeDoubleBE(this.#incarnation, 2)
    this.#at = HEADER_BYTES
  }

  #topicBytes(topic: BatchTopic): number {
    return topic.batch === this.#batch ? 0 : TOPIC_BYTES + topic.block.length
  }

  #reserve(size: number): void {
    if (this.#at + size <= this.#buffer.length) return
    assert(this.empty, 'Only an empty batch may grow its buffer')
    const grown = Buffer.allocUnsafeSlow(Math.max(this.#bytes, this.#at + size))
    this.#buffer.copy(grown, 0, 0, this.#at)
    this.#buffer = grown
  }

  #head(record: number, flags: number, topic: BatchTopic, timestamp: number, publisher: string): void {
    if (topic.batch !== this.#batch) this.#topic(topic)
    const named = publisher !== this.#publisher
    const buffer = this.#buffer
    buffer[this.#at] = record
    buffer[this.#at + 1] = named ? flags | FLAG.publisher : flags
    buffer[this.#at + 2] = topic.number >> 8
    buffer[this.#at + 3] = topic.number & 0xff
    buffer.writeDoubleBE(timestamp, this.#at + 4)
    this.#at += 12
    if (!named) return
    this.#publisher = publisher
    const bytes = buffer.write(publisher, this.#at + 2)
    this.#uint16(bytes)
    this.#at += bytes
  }

  #identity(topic: BatchTopic, { publisher, number, floor }: Identity, isQuery: boolean): void {
    if (topic.batch !== this.#batch) this.#topic(topic)
    const buffer = this.#buffer
    buffer[this.#at] = RECORD.identity
    buffer[this.#at + 1] = isQuery ? 1 : 0
    buffer.writeDoubleBE(number, this.#at + 2)
    this.#at = buffer.writeDoubleBE(floor, this.#at + 10)
    const bytes = buffer.write(publisher, this.#at + 4)
    this.#uint32(bytes)
    this.#at += bytes
  }

  #topic(topic: BatchTopic): void {
    topic.batch = this.#batch
    topic.number = this.#topics++
    this.#buffer[this.#at++] = RECORD.topic
    this.#sized(topic.block, 0, topic.block.length)
  }

  #sized(source: Uint8Array, start: number, end: number): void {
    const size = end - start
    this.#uint32(size)
    const target = this.#buffer
    const at = this.#at
    this.#at = at + size
    // Below about 24 bytes, a loop is faster than the native copy.
    if (size >= 24) target.set(source.subarray(start, end), at)
    else for (let i = 0; i < size; i++) target[at + i] = source[start + i]!
  }

  #uint16(value: number): void {
    const at = this.#at
    this.#buffer[at] = value >> 8
    this.#buffer[at + 1] = value & 0xff
    this.#at = at + 2
  }

  #uint32(value: number): void {
    const at = this.#at
    const buffer = this.#buffer
    buffer[at] = value >>> 24
    buffer[at + 1] = (value >>> 16) & 0xff
    buffer[at + 2] = (value >>> 8) & 0xff
    buffer[at + 3] = value & 0xff
    this.#at = at + 4
  }
}

export interface TopicNames {
  tenant: string
  topic: string
  /**
   * The destination node's topic filters that match this topic. If the message is for a shared subscription, the list
   * has only that subscription's filter.
   */
  filters: readonly string[]
  group: { name: string; ordered: boolean } | null
}

/**
 * Encodes the description of a topic for a batch of messages that is forwarded to another node: the tenant, the topic
 * name, the matching filters and the shared group. The top of this file shows the format.
 */
export function topicBlock({ tenant, topic, filters, group }: TopicNames): Uint8Array {
  const texts = group === null ? [tenant, topic, ...filters] : [tenant, topic, ...filters, group.name]
  const bytes = texts.reduce((sum, text) => sum + 2 + Buffer.byteLength(text), 3)
  const block = Buffer.allocUnsafeSlow(bytes)
  block[0] = group === null ? KIND.nodes : group.ordered ? KIND.ordered : KIND.group
  let at = 1
  texts.forEach((text, index) => {
    if (index === 2) at = block.writeUInt16BE(filters.length, at)
    const length = block.write(text, at + 2)
    block.writeUInt16BE(length, at)
    at += 2 + length
  })
  return block
}
