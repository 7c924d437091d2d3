/**
 * The message currently being routed, held as byte ranges of the buffer in which it arrived.
 *
 * Hot path: one Publication is reused for all messages. The packet is encoded at most once per wire format (MQTT 3.x or
 * 5, with or without packet id) and copied into each subscriber's output with the packet id patched in. If the incoming
 * packet already has the right format, it serves as the template (bench: `pairs`, `fan-out`).
 */

import { Buffer } from 'node:buffer'
import { utf8Length, writeUtf8 } from '../../base/bytes/utf8.ts'
import { type Message, NO_BYTES, NO_EXPIRY, type QoS, setWithdrawal } from '../../domain/message.ts'
import type { Identity } from '../../inbox/index.ts'
import {
  copyBytes,
  forwardProperties,
  type ProtocolVersion,
  PublishOut,
  type PublishView,
  publishSize,
  writePublish,
} from '../codec/index.ts'
import { isShared } from '../memory/kept-messages.ts'

/** An encoded PUBLISH that is shared by subscribers. The flags and the packet id are patched in for each of them. */
export class Template {
  buffer: Buffer = NO_BUFFER
  start = 0
  end = 0
  /** Offset in bytes of the packet id from the start of the encoded PUBLISH, or -1 if the packet has none. */
  packetIdAt = -1
  valid = false
}

const NO_BUFFER = Buffer.alloc(0)
const out = new PublishOut()

/**
 * Supplies the message that is being routed, but only on request. A consumer that ignores the message therefore does
 * not pay for loading it.
 */
export interface PublicationSource {
  loadPublication(): Publication
}

export interface RoutedIdentity extends Identity {
  /** True on the origin's process if the message may have been routed before. It is not forwarded. */
  readonly mayBeRepeat?: boolean
}

export class Publication implements PublicationSource {
  topic = ''
  topicBuffer: Uint8Array = NO_BUFFER
  topicStart = 0
  topicEnd = 0
  payloadBuffer: Uint8Array = NO_BUFFER
  payloadStart = 0
  payloadEnd = 0
  /** The message's encoded MQTT 5 properties that are forwarded to subscribers. */
  properties: Uint8Array = NO_BYTES
  qos: QoS = 0
  retain = false
  /**
   * `expirySeconds` is the remaining Message Expiry Interval, which outgoing packets carry. `originalExpirySeconds` is
   * the interval that the publisher set, counted from the message's `timestamp`.
   */
  expirySeconds = NO_EXPIRY
  originalExpirySeconds = NO_EXPIRY
  /** See {@link Message.withdrawEarlyMs}. It is 0 for an ordinary message. */
  withdrawEarlyMs = 0
  timestamp = 0
  publisher = ''
  /**
   * True if this shared subscription message was rerouted because it reached a node without a group member. Other
   * nodes then get it as an offer, which they do not reroute.
   */
  redirected = false
  /** Set if the message may be published again, so that the `RepeatFilter` of each subscriber's process can drop it. */
  identity: RoutedIdentity | null = null
  readonly #templates = [new Template(), new Template(), new Template(), new Template()]
  #message: Message | null = null
  /** The reused buffer for the topic of a message that did not arrive as a packet. */
  #ownTopic: Buffer = NO_BUFFER

  /**
   * Loads a PUBLISH packet that was just read, without copying it. The contents are valid only until the next socket
   * read.
   */
  fromView(view: PublishView, version: ProtocolVersion, topic: string, publisher: string, timestamp: number): void {
    this.#reset(topic, publisher, timestamp)
    // Consecutive packets share a buffer. Storing it again would cost a write barrier of the garbage collector each time.
    if (this.topicBuffer !== view.buffer) this.topicBuffer = view.buffer
    if (this.payloadBuffer !== view.buffer) this.payloadBuffer = view.buffer
    this.topicStart = view.topicStart
    this.topicEnd = view.topicEnd
    this.payloadStart = view.payloadStart
    this.payloadEnd = view.end
    this.properties = version === 5 ? forwardProperties(view) : NO_BYTES
    this.qos = view.qos as QoS
    this.retain = view.retain
    this.expirySeconds = this.originalExpirySeconds = view.messageExpirySeconds
    const asIs = version === 5 ? view.topicAlias === 0 : true
    if (!asIs) return
    const template = this.#templates[(version === 5 ? 2 : 0) + (view.qos > 0 ? 1 : 0)]!
    if (template.buffer !== view.buffer) template.buffer = view.buffer
    template.start = view.frameStart
    template.end = view.end
    template.packetIdAt = view.qos > 0 ? view.topicEnd - view.frameStart : -1
    template.valid = true
  }

  /** Gives a packet that was just read another topic. */
  moveTo(topic: string, bytes: Uint8Array): void {
    this.#reset(topic, this.publisher, this.timestamp)
    this.setTopicBytes(bytes)
  }

  /** Sets the topic's bytes, for a packet that carried only a topic alias. */
  setTopicBytes(bytes: Uint8Array): void {
    this.topicBuffer = bytes
    this.topicStart = 0
    this.topicEnd = bytes.length
  }

  /**
   * Fills this reusable object from a message that did not arrive as a PUBLISH packet, such as a will, a queued message
   * or one from the HTTP API.
   */
  fromMessage(message: Message, expirySeconds: number = message.expirySeconds): void {
    this.#reset(message.topic, message.publisher, message.timestamp)
    const topicBytes = utf8Length(message.topic)
    if (topicBytes > this.#ownTopic.length) this.#ownTopic = Buffer.allocUnsafeSlow(topicBytes)
    this.topicBuffer = this.#ownTopic
    this.topicStart = 0
    this.topicEnd = writeUtf8(this.#ownTopic, 0, message.topic)
    this.payloadBuffer = message.payload
    this.payloadStart = 0
    this.payloadEnd = message.payload.length
    this.properties = message.properties
    this.qos = message.qos
    this.retain = message.retain
    this.expirySeconds = expirySeconds
    this.originalExpirySeconds = message.expirySeconds
    this.withdrawEarlyMs = message.withdrawEarlyMs ?? 0
    this.#message = message
  }

  /**
   * Returns this message as an encoded PUBLISH for the given MQTT version. It is encoded on first use and then cached.
   * @param withId whether the packet has space for a packet id, as QoS 1 and 2 need
   */
  template(version: ProtocolVersion, withId: boolean): Template {
    const template = this.#templates[(version === 5 ? 2 : 0) + (withId ? 1 : 0)]!
    if (!template.valid) this.#encode(template, version, withId)
    return template
  }

  /**
   * Returns a copy of the message that outlives the socket read buffer, for persistent sessions, the retained store and
   * queues. The copy is created only once.
   */
  message(): Message {
    this.#message ??= {
      topic: this.topic,
      payload: copy(this.payloadBuffer, this.payloadStart, this.payloadEnd),
      qos: this.qos,
      retain: this.retain,
      properties: this.properties.length === 0 ? NO_BYTES : Buffer.from(this.properties),
      expirySeconds: this.originalExpirySeconds,
      timestamp: this.timestamp,
      publisher: this.publisher,
    }
    return setWithdrawal(this.#message, this.withdrawEarlyMs)
  }

  loadPublication(): Publication {
    return this
  }

  get payloadBytes(): number {
    return this.payloadEnd - this.payloadStart
  }

  get contentBytes(): number {
    return this.payloadEnd - this.payloadStart + this.properties.length
  }

  /** Whether subscribers share its payload or its properties, instead of each getting a copy of a {@link template}. */
  get isShared(): boolean {
    return isShared(this.payloadEnd - this.payloadStart) || isShared(this.properties.length)
  }

  /** Loads the message into the reused PUBLISH encoder. The caller then sets the fields that differ per subscriber. */
  prepare(version: ProtocolVersion): PublishOut {
    out.version = version
    out.dup = false
    out.sendTopic = true
    out.topicAlias = 0
    out.retain = false
    out.messageExpirySeconds = this.expirySeconds
    out.subscriptionIds = NO_IDS
    out.setTopic(this.topicBuffer, this.topicStart, this.topicEnd)
    out.setForwarded(this.properties)
    out.setPayload(this.payloadBuffer, this.payloadStart, this.payloadEnd)
    return out
  }

  #encode(template: Template, version: ProtocolVersion, withId: boolean): void {
    const prepared = this.prepare(version)
    prepared.qos = withId ? 1 : 0
    prepared.packetId = withId ? 1 : 0
    const size = publishSize(prepared)
    // Allocate a new buffer instead of reusing one, because a transport may take the packet without copying it and send
    // it later.
    template.buffer = Buffer.allocUnsafe(size)
    template.start = 0
    template.end = writePublish(template.buffer, 0, prepared)
    template.packetIdAt = prepared.packetIdAt
    template.valid = true
  }

  /**
   * Starts loading a new message into this reused object, with the given topic, publisher and timestamp. The caller
   * sets the remaining fields directly.
   */
  begin(topic: string, publisher: string, timestamp: number): void {
    this.#reset(topic, publisher, timestamp)
  }

  #reset(topic: string, publisher: string, timestamp: number): void {
    this.topic = topic
    this.publisher = publisher
    this.timestamp = timestamp
    this.redirected = false
    this.identity = null
    this.withdrawEarlyMs = 0
    this.#message = null
    for (let i = 0; i < 4; i++) this.#templates[i]!.valid = false
  }
}

const NO_IDS: readonly number[] = []

function copy(source: Uint8Array, start: number, end: number): Uint8Array {
  const target = Buffer.allocUnsafe(end - start)
  copyBytes(source, start, end, target, 0)
  return target
}

const sized = new PublishOut()

/** Returns the size of the message as an MQTT 5 PUBLISH packet. */
export function packetBytes(message: Message, qos: QoS = message.qos, subscriptionId = 0): number {
  sized.version = 5
  sized.qos = qos
  sized.subscriptionIds = subscriptionId === 0 ? NO_IDS : [subscriptionId]
  sized.messageExpirySeconds = message.expirySeconds
  sized.topicEnd = Buffer.byteLength(message.topic)
  sized.forwardedEnd = message.properties.length
  sized.payloadEnd = message.payload.length
  return publishSize(sized)
}
