/**
 * Converts a message's forwarded properties between their encoded bytes and an object. Used by code that publishes or
 * displays messages without an MQTT packet, such as the HTTP API.
 */
import { NO_BYTES } from '../../domain/message.ts'
import { ByteReader } from './byte-reader.ts'
import { ByteWriter } from './byte-writer.ts'
import type { MessageProperties } from './packet.ts'
import { PACKET } from './packet-type.ts'
import { readPropertyList, writeProperties } from './properties.ts'
import { readVarint, varintSize } from './varint.ts'

/**
 * The MQTT 5 properties that are forwarded to subscribers unchanged. The message expiry interval is not one of them: it
 * counts down, so it is a separate field of the message.
 */
export type ForwardedProperties = Omit<MessageProperties, 'messageExpiryInterval'>

/**
 * Encodes properties in the form that a message stores. The caller must have checked that strings are well formed and
 * at most 65,535 bytes.
 */
export function encodeForwarded(properties: ForwardedProperties): Uint8Array {
  const writer = new ByteWriter()
  writeProperties(writer, PACKET.PUBLISH, properties)
  const bytes = writer.view()
  const length = readVarint(bytes, 0, bytes.length)
  return length === 0 ? NO_BYTES : bytes.subarray(varintSize(length))
}

/** Decodes a message's properties, which were validated when it was received. */
export function decodeForwarded(bytes: Uint8Array): ForwardedProperties {
  if (bytes.length === 0) return {}
  const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
  return readPropertyList(new ByteReader(buffer, 0, buffer.length), PACKET.PUBLISH)
}
