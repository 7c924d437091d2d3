/**
 * The properties that go on to subscribers, between the bytes that a message carries and a value that people read and
 * write: for what publishes and shows messages without a packet.
 */
import { NO_BYTES } from '../../base/message.ts'
import { ByteReader } from './byte-reader.ts'
import { ByteWriter } from './byte-writer.ts'
import type { MessageProperties } from './packet.ts'
import { PACKET } from './packet-type.ts'
import { readPropertyList, writeProperties } from './properties.ts'
import { readVarint, varintSize } from './varint.ts'

/** Expiry is a field of the message: it counts down. */
export type ForwardedProperties = Omit<MessageProperties, 'messageExpiryInterval'>

/** As a message has them. Texts are well-formed and fit into 65,535 bytes: the caller checked them. */
export function encodeForwarded(properties: ForwardedProperties): Uint8Array {
  const writer = new ByteWriter()
  writeProperties(writer, PACKET.PUBLISH, properties)
  const bytes = writer.bytes()
  const length = readVarint(bytes, 0, bytes.length)
  return length === 0 ? NO_BYTES : bytes.subarray(varintSize(length))
}

/** Of a message whose properties were checked when it came. */
export function decodeForwarded(bytes: Uint8Array): ForwardedProperties {
  if (bytes.length === 0) return {}
  const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
  return readPropertyList(new ByteReader(buffer, 0, buffer.length), PACKET.PUBLISH)
}
