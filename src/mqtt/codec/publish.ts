/**
 * Parses a PUBLISH into offsets, without allocating an object per packet or field.
 *
 * Hot path: every message passes here. One view is reused for all packets, and the topic and payload are extracted only
 * on demand (a native copy costs 40 ns, the whole parse 16-22 ns: bench/micro/codec.ts).
 *
 * Source: MQTT 5.0 section 3.3.
 */
import { NO_BYTES, NO_EXPIRY } from '../../domain/message.ts'
import { isMinimalLength } from './frame.ts'
import type { ProtocolVersion } from './packet-type.ts'
import { PROPERTY, stripProperties } from './property-bytes.ts'
import { REASON } from './reason.ts'
import { isStrictUtf8 } from './utf8.ts'
import { readVarint, varintSize } from './varint.ts'

const HASH = 0x23
const PLUS = 0x2b

/** The fields and offsets of a parsed PUBLISH. The caller owns it, and every {@link parsePublish} overwrites it. */
export class PublishView {
  buffer: Buffer = Buffer.alloc(0)
  frameStart = 0
  topicStart = 0
  topicEnd = 0
  /** The packet id, or 0 for QoS 0. */
  packetId = 0
  qos = 0
  retain = false
  dup = false
  /** Start of the properties, after their length. Equal to `propertiesEnd` if there are none. */
  propertiesStart = 0
  propertiesEnd = 0
  payloadStart = 0
  end = 0
  /** The topic alias, or 0 if the packet has none. */
  topicAlias = 0
  /** The Message Expiry Interval in seconds, or NO_EXPIRY (-1) if the packet has none. */
  messageExpirySeconds = NO_EXPIRY
  /** The Payload Format Indicator: 1 if the publisher declares the payload to be UTF-8. */
  payloadFormat = 0
  /**
   * True if all of the packet's properties are forwarded to subscribers, so that their bytes can be passed on
   * unchanged.
   */
  forwardable = true
}

/**
 * Parses the PUBLISH frame at [start, end) into `view` and validates everything except the topic's characters. The
 * caller checks those with {@link checkTopicName}, and only if the topic is not in its cache.
 * @returns 0, or the reason code to close the connection with
 */
export function parsePublish(
  view: PublishView,
  buffer: Buffer,
  first: number,
  start: number,
  body: number,
  end: number,
  version: ProtocolVersion,
  fromServer = false,
): number {
  const qos = (first >> 1) & 3
  const dup = (first & 8) !== 0
  // QoS 3 does not exist [MQTT-3.3.1-4].
  if (qos === 3) return REASON.MALFORMED_PACKET
  // QoS 0 must not have DUP set [MQTT-3.3.1-2].
  if (dup && qos === 0) return REASON.MALFORMED_PACKET
  const topicStart = body + 2
  if (topicStart > end) return REASON.MALFORMED_PACKET
  const topicEnd = topicStart + ((buffer[body]! << 8) | buffer[body + 1]!)
  if (topicEnd > end) return REASON.MALFORMED_PACKET
  let at = topicEnd
  let packetId = 0
  if (qos !== 0) {
    at += 2
    if (at > end) return REASON.MALFORMED_PACKET
    packetId = (buffer[topicEnd]! << 8) | buffer[topicEnd + 1]!
    // A packet id must not be 0 [MQTT-2.2.1-3].
    if (packetId === 0) return REASON.PROTOCOL_ERROR
  }
  if (view.buffer !== buffer) view.buffer = buffer // Skips a write barrier of the garbage collector.
  view.frameStart = start
  view.topicStart = topicStart
  view.topicEnd = topicEnd
  view.packetId = packetId
  view.qos = qos
  view.retain = (first & 1) !== 0
  view.dup = dup
  view.propertiesStart = view.propertiesEnd = view.payloadStart = at
  view.end = end
  view.topicAlias = 0
  view.messageExpirySeconds = NO_EXPIRY
  view.payloadFormat = 0
  view.forwardable = true
  if (version < 5) return topicStart === topicEnd ? REASON.PROTOCOL_ERROR : 0 // Without topic aliases, the topic must not be empty [MQTT-4.7.3-1].
  if (!isMinimalLength(buffer, first, body, end)) return REASON.MALFORMED_PACKET
  if (at < end && buffer[at] === 0) view.propertiesStart = view.propertiesEnd = view.payloadStart = at + 1
  else {
    const failure = parseProperties(view, at, fromServer)
    if (failure !== 0) return failure
  }
  return topicStart === topicEnd && view.topicAlias === 0 ? REASON.PROTOCOL_ERROR : 0
}

/**
 * Checks that a topic name is non-empty, strict UTF-8, and contains neither U+0000 nor a wildcard. Returns 0 or a
 * reason code.
 */
export function checkTopicName(buffer: Uint8Array, start: number, end: number): number {
  if (start === end) return REASON.PROTOCOL_ERROR
  let multibyte = false
  for (let i = start; i < end; i++) {
    const byte = buffer[i]!
    // A topic name must not contain wildcards or U+0000 [MQTT-3.3.2-2].
    if (byte === HASH || byte === PLUS || byte === 0) return REASON.MALFORMED_PACKET
    if (byte >= 0x80) multibyte = true
  }
  return multibyte && !isStrictUtf8(buffer, start, end) ? REASON.MALFORMED_PACKET : 0
}

/**
 * Returns the encoded properties that are forwarded to subscribers. The result may be a view into the packet, so copy
 * it to keep it.
 */
export function forwardProperties(view: PublishView): Uint8Array {
  if (view.propertiesStart === view.propertiesEnd) return NO_BYTES
  if (view.forwardable) return view.buffer.subarray(view.propertiesStart, view.propertiesEnd)
  return stripProperties(view.buffer, view.propertiesStart, view.propertiesEnd)
}

/**
 * Used to detect duplicate PUBLISH properties. It maps the id of each property that may occur only once to its own bit.
 * User properties and subscription identifiers may repeat, so they have none.
 */
const ONCE = new Uint8Array(256)
ONCE[PROPERTY.PAYLOAD_FORMAT_INDICATOR] = 1
ONCE[PROPERTY.MESSAGE_EXPIRY_INTERVAL] = 2
ONCE[PROPERTY.CONTENT_TYPE] = 4
ONCE[PROPERTY.RESPONSE_TOPIC] = 8
ONCE[PROPERTY.CORRELATION_DATA] = 16
ONCE[PROPERTY.TOPIC_ALIAS] = 32

/**
 * Parses and validates the properties of a PUBLISH, whose length field is at offset `at`. Returns 0 or a reason code.
 */
function parseProperties(view: PublishView, at: number, fromServer: boolean): number {
  const buffer = view.buffer
  const length = readVarint(buffer, at, view.end)
  if (length < 0) return REASON.MALFORMED_PACKET
  const start = at + varintSize(length)
  const end = start + length
  if (end > view.end) return REASON.MALFORMED_PACKET
  view.propertiesStart = start
  view.propertiesEnd = view.payloadStart = end
  let seen = 0
  let next = start
  while (next < end) {
    const id = buffer[next]!
    const value = next + 1
    const bit = ONCE[id]!
    if ((seen & bit) !== 0) return REASON.PROTOCOL_ERROR
    seen |= bit
    switch (id) {
      case PROPERTY.USER_PROPERTY:
        next = afterString(buffer, afterString(buffer, value, end), end)
        break
      case PROPERTY.CONTENT_TYPE:
        next = afterString(buffer, value, end)
        break
      case PROPERTY.RESPONSE_TOPIC:
        next = afterTopic(buffer, value, end)
        break
      case PROPERTY.CORRELATION_DATA:
        next = afterBinary(buffer, value, end)
        break
      default:
        next = parseNumber(view, id, value, end, fromServer)
    }
    if (next <= 0) return next === 0 ? REASON.MALFORMED_PACKET : -next
  }
  return 0
}

/**
 * Parses a PUBLISH property that has a numeric value. Returns the offset after the property. Returns 0 if it is
 * malformed, and a negated reason code if it is not allowed.
 */
function parseNumber(view: PublishView, id: number, at: number, end: number, fromServer: boolean): number {
  const buffer = view.buffer
  switch (id) {
    case PROPERTY.PAYLOAD_FORMAT_INDICATOR:
      if (at + 1 > end) return 0
      if (buffer[at]! > 1) return -REASON.PROTOCOL_ERROR
      view.payloadFormat = buffer[at]!
      return at + 1
    case PROPERTY.MESSAGE_EXPIRY_INTERVAL:
      if (at + 4 > end) return 0
      view.messageExpirySeconds =
        buffer[at]! * 0x100_0000 + ((buffer[at + 1]! << 16) | (buffer[at + 2]! << 8) | buffer[at + 3]!)
      view.forwardable = false
      return at + 4
    case PROPERTY.TOPIC_ALIAS:
      if (at + 2 > end) return 0
      view.topicAlias = (buffer[at]! << 8) | buffer[at + 1]!
      view.forwardable = false
      return view.topicAlias === 0 ? -REASON.TOPIC_ALIAS_INVALID : at + 2 // A topic alias must not be 0 [MQTT-3.3.2-8].
    case PROPERTY.SUBSCRIPTION_IDENTIFIER: {
      if (!fromServer) return -REASON.PROTOCOL_ERROR // A client must not send a subscription identifier in PUBLISH [MQTT-3.3.4-6].
      const identifier = readVarint(buffer, at, end)
      view.forwardable = false
      return identifier < 0 ? 0 : identifier === 0 ? -REASON.PROTOCOL_ERROR : at + varintSize(identifier)
    }
    default:
      return 0 // Any other property is not allowed in PUBLISH (MQTT 5.0 2.2.2.2).
  }
}

/**
 * Returns the offset after the length-prefixed field at `at`. Returns 0 if the field is truncated, or if `at` is 0
 * because an earlier read failed.
 */
function afterBinary(buffer: Uint8Array, at: number, end: number): number {
  if (at === 0 || at + 2 > end) return 0
  const next = at + 2 + ((buffer[at]! << 8) | buffer[at + 1]!)
  return next > end ? 0 : next
}

/**
 * Returns the offset after a length-prefixed topic name, or 0 if it is truncated or not a valid topic name
 * [MQTT-3.3.2-14].
 */
function afterTopic(buffer: Uint8Array, at: number, end: number): number {
  const next = afterBinary(buffer, at, end)
  return next !== 0 && checkTopicName(buffer, at + 2, next) === 0 ? next : 0
}

/** Returns the offset after a length-prefixed string, or 0 if it is truncated or not valid UTF-8. */
function afterString(buffer: Uint8Array, at: number, end: number): number {
  const next = afterBinary(buffer, at, end)
  return next !== 0 && isStrictUtf8(buffer, at + 2, next) ? next : 0
}
