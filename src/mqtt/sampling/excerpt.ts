import { type Message, NO_BYTES } from '../../domain/message.ts'
import type { PublicationSource } from '../routing/publication.ts'

/** A copy of a message whose payload may be truncated. */
export interface Excerpt {
  message: Message
  /** The size in bytes of the original payload, before it was truncated. */
  payloadBytes: number
}

/**
 * Copies the message that is being routed, with at most `payloadBytesMax` bytes of its payload. Properties larger than
 * `propertyBytesMax` are omitted.
 */
export function excerptOf(source: PublicationSource, payloadBytesMax: number, propertyBytesMax: number): Excerpt {
  const publication = source.loadPublication()
  const { topic, qos, retain, timestamp, publisher, properties, payloadBuffer, payloadStart, payloadEnd } = publication
  const payload = payloadBuffer.subarray(payloadStart, payloadEnd)
  const message = {
    topic,
    // Copy into a plain Uint8Array. A Buffer could be a slice of Node's shared pool, and would keep the whole pool
    // block in memory.
    payload: new Uint8Array(truncatePayload(payload, payloadBytesMax)),
    qos,
    retain,
    properties: properties.length === 0 || properties.length > propertyBytesMax ? NO_BYTES : new Uint8Array(properties),
    expirySeconds: publication.originalExpirySeconds,
    timestamp,
    publisher,
  }
  return { message, payloadBytes: payload.length }
}

/** Returns the first bytes of a payload. It does not cut through a UTF-8 sequence, so that text remains text. */
export function truncatePayload(payload: Uint8Array, bytesMax: number): Uint8Array {
  if (payload.length <= bytesMax) return payload
  let end = bytesMax
  while (end > 0 && end > bytesMax - 3 && (payload[end]! & 0xc0) === 0x80) end--
  return payload.subarray(0, end)
}
