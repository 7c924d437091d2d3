import { unpooled } from '../base/bytes/unpooled.ts'
import { utf8Length, writeUtf8 } from '../base/bytes/utf8.ts'
import { BrokerError } from '../base/errors.ts'
import { hlcToMs } from '../base/time/hlc.ts'

export type QoS = 0 | 1 | 2

/** The value of the message expiry field that means that the message never expires. */
export const NO_EXPIRY = -1
export const NO_BYTES: Uint8Array = new Uint8Array(0)

/**
 * An application message as it is routed and stored inside the broker.
 *
 * `properties` holds the MQTT 5 properties that are forwarded unaltered to subscribers (payload format, content type,
 * response topic, correlation data, user properties). They stay in their received encoding and are never re-encoded.
 */
export interface Message {
  topic: string
  /**
   * The payload, which may be a view into a reused buffer. A function that receives the message must copy the payload
   * to keep it.
   */
  payload: Uint8Array
  /** The QoS that the message was published with. */
  qos: QoS
  /** The RETAIN flag that the message was published with. */
  retain: boolean
  /** Encoded MQTT 5 properties to forward. Empty if there are none. */
  properties: Uint8Array
  /** Message expiry interval in seconds from `timestamp`, or {@link NO_EXPIRY}. */
  expirySeconds: number
  /** Hybrid logical timestamp at which the broker accepted the message. See `hlc.ts`. */
  timestamp: number
  /** Client id of the publisher. Used for No Local and for per-publisher ordering. */
  publisher: string
  /**
   * Set only for the command of a request (since 0.5.0). It expires this many ms, from 1 to 1,000,
   * before the end of `expirySeconds`. Unlike other messages, it is then not retransmitted either.
   */
  withdrawEarlyMs?: number
}

const FORMAT = 1
const HEADER_BYTES = 24
/** A header is assembled here and then copied, because a DataView writes numbers faster than a Buffer does. */
const headerBytes = new Uint8Array(HEADER_BYTES)
const header = new DataView(headerBytes.buffer)

/** Returns the encoded size of a message, as written by {@link writeMessage}. */
export function messageBytes(message: Message): number {
  return (
    HEADER_BYTES +
    utf8Length(message.topic) +
    utf8Length(message.publisher) +
    message.properties.length +
    message.payload.length
  )
}

/**
 * Encodes a message at `offset`, and returns the offset after it. Numbers are big endian. The layout is:
 *
 *     format u8 | flags u8 | timestamp f64 | expiry u32 (0xFFFFFFFF: none) |
 *     topic length u16 | publisher length u16 | properties length u32 | withdrawEarlyMs u16 (0: none) |
 *     topic | publisher | properties | payload
 */
export function writeMessage(target: Buffer, offset: number, message: Message): number {
  const topicBytes = writeUtf8(target, offset + HEADER_BYTES, message.topic)
  const publisherBytes = writeUtf8(target, offset + HEADER_BYTES + topicBytes, message.publisher)
  if (topicBytes > 0xffff || publisherBytes > 0xffff) throw new RangeError('A topic or client id exceeds 65,535 bytes')
  header.setUint8(0, FORMAT)
  header.setUint8(1, message.qos | (message.retain ? 4 : 0))
  header.setFloat64(2, message.timestamp)
  header.setUint32(10, message.expirySeconds < 0 ? 0xffffffff : message.expirySeconds)
  header.setUint16(14, topicBytes)
  header.setUint16(16, publisherBytes)
  header.setUint32(18, message.properties.length)
  header.setUint16(22, message.withdrawEarlyMs ?? 0)
  target.set(headerBytes, offset)
  let at = offset + HEADER_BYTES + topicBytes + publisherBytes
  if (message.properties.length > 0) target.set(message.properties, at)
  at += message.properties.length
  target.set(message.payload, at)
  return at + message.payload.length
}

/** Decodes the stored message in `source` between `start` and `end`. The payload is a view into `source`. */
export function readMessage(source: Buffer, start = 0, end = source.length): Message {
  if (end - start < HEADER_BYTES || source[start] !== FORMAT) {
    throw new BrokerError('STORAGE_FAILED', `Cannot read a stored message: unknown format ${source[start]}`)
  }
  const flags = source[start + 1]!
  const expiry = source.readUInt32BE(start + 10)
  const topicAt = start + HEADER_BYTES
  const publisherAt = topicAt + source.readUInt16BE(start + 14)
  const propertiesAt = publisherAt + source.readUInt16BE(start + 16)
  const payloadAt = propertiesAt + source.readUInt32BE(start + 18)
  if (payloadAt > end) throw new BrokerError('STORAGE_FAILED', 'Cannot read a stored message: it is truncated')
  const message: Message = {
    topic: source.toString('utf8', topicAt, publisherAt),
    payload: source.subarray(payloadAt, end),
    qos: (flags & 3) as QoS,
    retain: (flags & 4) !== 0,
    properties: payloadAt === propertiesAt ? NO_BYTES : source.subarray(propertiesAt, payloadAt),
    expirySeconds: expiry === 0xffffffff ? NO_EXPIRY : expiry,
    timestamp: source.readDoubleBE(start + 2),
    publisher: source.toString('utf8', publisherAt, propertiesAt),
  }
  return setWithdrawal(message, source.readUInt16BE(start + 22))
}

/** The stored format, for `BinaryWriter.nested` and `BinaryReader.nested`. */
export const STORED_MESSAGE = { bytesOf: messageBytes, write: writeMessage, read: readMessage }

/**
 * Gives the bytes of a message that may wait for long their own memory: see `unpooled.ts`. It changes the message in
 * place and returns it, so that all queues that hold it still share one copy.
 */
export function unpoolMessage(message: Message): Message {
  message.payload = unpooled(message.payload)
  message.properties = message.properties.length === 0 ? NO_BYTES : unpooled(message.properties)
  return message
}

/** Sets {@link Message.withdrawEarlyMs}, unless it is 0, and returns the message. */
export function setWithdrawal(message: Message, earlyMs: number): Message {
  if (earlyMs !== 0) message.withdrawEarlyMs = earlyMs
  return message
}

/** Whether the message is the command of a request whose timeout has passed. */
export function isWithdrawn({ withdrawEarlyMs, timestamp, expirySeconds }: Message, nowMs: number): boolean {
  if (withdrawEarlyMs === undefined || expirySeconds < 0) return false
  return nowMs >= hlcToMs(timestamp) + expirySeconds * 1000 - withdrawEarlyMs
}

/** Decodes only the topic of the stored message at `start`. */
export function readTopic(source: Buffer, start: number): string {
  const topicAt = start + HEADER_BYTES
  return source.toString('utf8', topicAt, topicAt + source[start + 14]! * 256 + source[start + 15]!)
}

/** Whether the topic of the stored message at `start` begins with these bytes. It allocates nothing. */
export function topicStartsWith(source: Buffer, start: number, prefix: Uint8Array): boolean {
  if (source[start + 14]! * 256 + source[start + 15]! < prefix.length) return false
  for (let at = prefix.length - 1; at >= 0; at--) if (source[start + HEADER_BYTES + at] !== prefix[at]) return false
  return true
}

/** Returns the seconds until the message expires: 0 if it has expired, NO_EXPIRY if it never does. */
export function remainingExpirySeconds(message: Message, nowMs: number): number {
  if (message.expirySeconds < 0) return NO_EXPIRY
  if (isWithdrawn(message, nowMs)) return 0
  const waited = Math.floor((nowMs - hlcToMs(message.timestamp)) / 1000)
  const left = message.expirySeconds - Math.max(0, waited)
  return Math.max(left, 0)
}
