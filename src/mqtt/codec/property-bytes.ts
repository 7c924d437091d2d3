/**
 * Property identifiers, and operations on encoded properties that are already validated.
 *
 * A message keeps its properties as the bytes that arrived. Properties that apply to one hop only are removed here.
 *
 * Source: MQTT 5.0 section 2.2.2.2.
 */
import { NO_BYTES } from '../../domain/message.ts'
import { copyBytes, readVarint, varintSize } from './varint.ts'

export const PROPERTY = {
  PAYLOAD_FORMAT_INDICATOR: 0x01,
  MESSAGE_EXPIRY_INTERVAL: 0x02,
  CONTENT_TYPE: 0x03,
  RESPONSE_TOPIC: 0x08,
  CORRELATION_DATA: 0x09,
  SUBSCRIPTION_IDENTIFIER: 0x0b,
  SESSION_EXPIRY_INTERVAL: 0x11,
  ASSIGNED_CLIENT_IDENTIFIER: 0x12,
  SERVER_KEEP_ALIVE: 0x13,
  AUTHENTICATION_METHOD: 0x15,
  AUTHENTICATION_DATA: 0x16,
  REQUEST_PROBLEM_INFORMATION: 0x17,
  WILL_DELAY_INTERVAL: 0x18,
  REQUEST_RESPONSE_INFORMATION: 0x19,
  RESPONSE_INFORMATION: 0x1a,
  SERVER_REFERENCE: 0x1c,
  REASON_STRING: 0x1f,
  RECEIVE_MAXIMUM: 0x21,
  TOPIC_ALIAS_MAXIMUM: 0x22,
  TOPIC_ALIAS: 0x23,
  MAXIMUM_QOS: 0x24,
  RETAIN_AVAILABLE: 0x25,
  USER_PROPERTY: 0x26,
  MAXIMUM_PACKET_SIZE: 0x27,
  WILDCARD_SUBSCRIPTION_AVAILABLE: 0x28,
  SUBSCRIPTION_IDENTIFIERS_AVAILABLE: 0x29,
  SHARED_SUBSCRIPTION_AVAILABLE: 0x2a,
} as const

/**
 * Returns a copy of the PUBLISH or will properties that are forwarded to subscribers, in their original order: payload
 * format, content type, response topic, correlation data and user properties. Topic alias, subscription identifiers,
 * message expiry and will delay are removed. The bytes from `start` to `end` must already be validated.
 */
export function stripProperties(bytes: Uint8Array, start: number, end: number): Uint8Array {
  let kept = 0
  for (let at = start; at < end;) {
    const next = afterProperty(bytes, at, end)
    if (isForwarded(bytes[at]!)) kept += next - at
    at = next
  }
  if (kept === 0) return NO_BYTES
  const target = new Uint8Array(kept)
  let offset = 0
  let run = start // Kept properties are copied in consecutive runs. This is the start offset of the current run.
  for (let at = start; at < end;) {
    const next = afterProperty(bytes, at, end)
    if (!isForwarded(bytes[at]!)) {
      offset = copyBytes(bytes, run, at, target, offset)
      run = next
    }
    at = next
  }
  copyBytes(bytes, run, end, target, offset)
  return target
}

function isForwarded(id: number): boolean {
  switch (id) {
    case PROPERTY.PAYLOAD_FORMAT_INDICATOR:
    case PROPERTY.CONTENT_TYPE:
    case PROPERTY.RESPONSE_TOPIC:
    case PROPERTY.CORRELATION_DATA:
    case PROPERTY.USER_PROPERTY:
      return true
    default:
      return false
  }
}

/** Skips the encoded PUBLISH or will property that starts at offset `at`, and returns the offset of the next one. */
function afterProperty(bytes: Uint8Array, at: number, end: number): number {
  const value = at + 1
  switch (bytes[at]) {
    case PROPERTY.PAYLOAD_FORMAT_INDICATOR:
      return value + 1
    case PROPERTY.TOPIC_ALIAS:
      return value + 2
    case PROPERTY.MESSAGE_EXPIRY_INTERVAL:
    case PROPERTY.WILL_DELAY_INTERVAL:
      return value + 4
    case PROPERTY.SUBSCRIPTION_IDENTIFIER:
      return value + varintSize(readVarint(bytes, value, end))
    case PROPERTY.USER_PROPERTY:
      return afterBytes(bytes, afterBytes(bytes, value))
    default:
      return afterBytes(bytes, value)
  }
}

function afterBytes(bytes: Uint8Array, at: number): number {
  return at + 2 + ((bytes[at]! << 8) | bytes[at + 1]!)
}
