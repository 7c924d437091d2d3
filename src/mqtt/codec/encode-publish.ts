/**
 * Encodes a PUBLISH into a caller's buffer, copying topic, properties and payload as raw bytes.
 *
 * Hot path: one {@link PublishOut} is reused for every packet, and its parts are byte ranges, so no Buffer view is
 * allocated (bench/micro/codec.ts).
 *
 * Source: MQTT 5.0 section 3.3.
 */
import { assert } from '../../base/assert.ts'
import { NO_BYTES, NO_EXPIRY } from '../../domain/message.ts'
import { PACKET, type ProtocolVersion } from './packet-type.ts'
import { PROPERTY } from './property-bytes.ts'
import { copyBytes, varintSize, writeVarint } from './varint.ts'

const NO_IDENTIFIERS: readonly number[] = []

/**
 * The input of the PUBLISH encoder. The object is reused and keeps its values, so the caller must set every field that
 * differs from the last packet that it encoded.
 */
export class PublishOut {
  version: ProtocolVersion = 4
  qos = 0
  retain = false
  dup = false
  /** The packet id, from 1 to 65,535. Ignored for QoS 0. */
  packetId = 0
  /** Whether the PUBLISH includes the topic name. False if the client already knows the topic by `topicAlias`. */
  sendTopic = true
  /** The topic alias, or 0 for none. Like the other properties, it is ignored for MQTT 3.x. */
  topicAlias = 0
  /** The remaining message expiry interval in seconds, or NO_EXPIRY (-1). */
  messageExpirySeconds = NO_EXPIRY
  subscriptionIds: readonly number[] = NO_IDENTIFIERS

  topic: Uint8Array = NO_BYTES
  topicStart = 0
  topicEnd = 0
  /**
   * The MQTT 5 properties that are forwarded from the publisher, in their original encoding: see `forwardProperties`.
   */
  forwarded: Uint8Array = NO_BYTES
  forwardedStart = 0
  forwardedEnd = 0
  payload: Uint8Array = NO_BYTES
  payloadStart = 0
  payloadEnd = 0

  /** Set by {@link writePublish}: the offset of the packet id, for patching copies of the packet. -1 for QoS 0. */
  packetIdAt = -1

  /** Sets the topic from its UTF-8 bytes. */
  setTopic(bytes: Uint8Array, start = 0, end: number = bytes.length): void {
    this.topic = bytes
    this.topicStart = start
    this.topicEnd = end
  }

  setForwarded(bytes: Uint8Array, start = 0, end: number = bytes.length): void {
    this.forwarded = bytes
    this.forwardedStart = start
    this.forwardedEnd = end
  }

  setPayload(bytes: Uint8Array, start = 0, end: number = bytes.length): void {
    this.payload = bytes
    this.payloadStart = start
    this.payloadEnd = end
  }
}

/** Returns the size in bytes of the PUBLISH packet that {@link writePublish} will encode. */
export function publishSize(out: PublishOut): number {
  const length = remainingLength(out, out.version < 5 ? 0 : propertyLength(out))
  return 1 + varintSize(length) + length
}

/**
 * Writes the PUBLISH packet at `offset`, and returns the offset after it. `target` must have {@link publishSize} bytes
 * left.
 */
export function writePublish(target: Buffer, offset: number, out: PublishOut): number {
  let at = writePublishHead(target, offset, out)
  const forwardedBytes = out.version < 5 ? 0 : out.forwardedEnd - out.forwardedStart
  assert(at + forwardedBytes + out.payloadEnd - out.payloadStart <= target.length, 'A PUBLISH must fit into its buffer')
  if (forwardedBytes > 0) at = copyBytes(out.forwarded, out.forwardedStart, out.forwardedEnd, target, at)
  return copyBytes(out.payload, out.payloadStart, out.payloadEnd, target, at)
}

/** Like {@link writePublish}, but without the end of the packet: the forwarded properties of MQTT 5, and the payload. */
export function writePublishHead(target: Buffer, offset: number, out: PublishOut): number {
  const properties = out.version < 5 ? 0 : propertyLength(out)
  const length = remainingLength(out, properties)
  target[offset] = (PACKET.PUBLISH << 4) | (out.dup ? 8 : 0) | (out.qos << 1) | (out.retain ? 1 : 0)
  let at = writeVarint(target, offset + 1, length)
  const topicBytes = out.sendTopic ? out.topicEnd - out.topicStart : 0
  target[at] = topicBytes >> 8
  target[at + 1] = topicBytes & 0xff
  at = copyBytes(out.topic, out.topicStart, out.topicStart + topicBytes, target, at + 2)
  out.packetIdAt = -1
  if (out.qos > 0) {
    out.packetIdAt = at
    target[at] = out.packetId >> 8
    target[at + 1] = out.packetId & 0xff
    at += 2
  }
  return out.version === 5 ? writeOwnProperties(target, at, out, properties) : at
}

function remainingLength(out: PublishOut, properties: number): number {
  return (
    2 +
    (out.sendTopic ? out.topicEnd - out.topicStart : 0) +
    (out.qos > 0 ? 2 : 0) +
    (out.version === 5 ? varintSize(properties) + properties : 0) +
    (out.payloadEnd - out.payloadStart)
  )
}

function propertyLength(out: PublishOut): number {
  let length = out.forwardedEnd - out.forwardedStart
  if (out.topicAlias !== 0) length += 3
  if (out.messageExpirySeconds >= 0) length += 5
  for (let i = 0; i < out.subscriptionIds.length; i++) length += 1 + varintSize(out.subscriptionIds[i]!)
  return length
}

function writeOwnProperties(target: Buffer, offset: number, out: PublishOut, length: number): number {
  let at = writeVarint(target, offset, length)
  if (length === 0) return at
  if (out.topicAlias !== 0) {
    target[at] = PROPERTY.TOPIC_ALIAS
    target[at + 1] = out.topicAlias >> 8
    target[at + 2] = out.topicAlias & 0xff
    at += 3
  }
  if (out.messageExpirySeconds >= 0) {
    target[at] = PROPERTY.MESSAGE_EXPIRY_INTERVAL
    target[at + 1] = out.messageExpirySeconds >>> 24
    target[at + 2] = (out.messageExpirySeconds >>> 16) & 0xff
    target[at + 3] = (out.messageExpirySeconds >>> 8) & 0xff
    target[at + 4] = out.messageExpirySeconds & 0xff
    at += 5
  }
  for (let i = 0; i < out.subscriptionIds.length; i++) {
    target[at] = PROPERTY.SUBSCRIPTION_IDENTIFIER
    at = writeVarint(target, at + 1, out.subscriptionIds[i]!)
  }
  return at
}
