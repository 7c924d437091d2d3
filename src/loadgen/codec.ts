/**
 * The MQTT client codec of the load generator. It encodes the packets that a client sends, and scans those that a
 * broker sends.
 *
 * It shares no code with src/mqtt, so that a bug in the broker's codec cannot be hidden by the same bug here.
 * Hot path: `scan` and `PublishRing.stamp` run once per message. At 5 million messages a second, each nanosecond per
 * message costs 0.5 % of a core, so nothing here allocates per message.
 */
import type { Qos, Version } from './spec.ts'

export const CONNACK = 2
export const PUBLISH = 3
export const PUBACK = 4
export const PUBREC = 5
export const PUBREL = 6
export const PUBCOMP = 7
export const SUBACK = 9
export const PINGRESP = 13

/**
 * Size of the stamp at the start of every payload, little-endian: publisher u32, sequence u32, time u32 in us, 4 unused
 * bytes.
 */
export const STAMP_BYTES = 16

export interface ConnectOptions {
  version: Version
  clientId: string
  /** Clean Session / Clean Start. */
  clean: boolean
  /** The Session Expiry Interval (MQTT 5 only). With 0, the session ends when the connection closes. */
  sessionExpirySeconds?: number
  /** The client's Receive Maximum (MQTT 5 only). Default 0, which announces none. */
  window?: number
  will?: { topic: string; payload: string; qos: Qos; retain?: boolean }
  username?: string
  password?: Buffer
  /** Default 0, which turns keep-alive off. */
  keepAliveSeconds?: number
}

/** Encodes a CONNECT (MQTT 3.1.1 and 5.0, 3.1). */
export function encodeConnect(options: ConnectOptions): Buffer {
  const { version, clientId, clean, will, username, password, keepAliveSeconds = 0, window = 0 } = options
  const v5 = version === 5
  const login = (username === undefined ? 0 : 0x80) | (password === undefined ? 0 : 0x40)
  const flags = (clean ? 0x02 : 0) | (will ? 0x04 | (will.qos << 3) | (will.retain ? 0x20 : 0) : 0) | login
  const expiry = options.sessionExpirySeconds ?? 0
  const fields = [
    ...(expiry > 0 ? [0x11, ...u32(expiry)] : []),
    ...(window > 0 ? [0x21, window >> 8, window & 255] : []),
  ]
  const properties = v5 ? [fields.length, ...fields] : []
  const body = [
    text(version === 3 ? 'MQIsdp' : 'MQTT'),
    Buffer.from([version, flags, keepAliveSeconds >> 8, keepAliveSeconds & 255, ...properties]),
    text(clientId),
    ...(will ? [...(v5 ? [Buffer.from([0])] : []), text(will.topic), text(will.payload)] : []),
    ...(username === undefined ? [] : [text(username)]),
    ...(password === undefined ? [] : [text(password)]),
  ]
  return packet(0x10, Buffer.concat(body))
}

export function encodeSubscribe(version: Version, packetId: number, filters: readonly string[], qos: Qos): Buffer {
  const head = Buffer.from([packetId >> 8, packetId & 255, ...(version === 5 ? [0] : [])])
  return packet(0x82, Buffer.concat([head, ...filters.flatMap((filter) => [text(filter), Buffer.from([qos])])]))
}

/**
 * A normal DISCONNECT packet, which discards the will and leaves the session expiry interval unchanged. Its empty body
 * means reason code 0x00 (MQTT 5.0, 3.14.2.1).
 */
export const disconnectPacket: Buffer = Buffer.from([0xe0, 0])

export const pingPacket: Buffer = Buffer.from([0xc0, 0])

export interface PublishOptions {
  version: Version
  qos: Qos
  retain: boolean
  topic: string
  payload: Uint8Array
  /** For QoS 1 and 2. Default 0, which `PublishRing.stamp` replaces just before the packet is sent. */
  packetId?: number
}

export function encodePublish(options: PublishOptions): Buffer {
  const { version, qos, retain, topic, payload, packetId = 0 } = options
  const middle = Buffer.from([...(qos > 0 ? [packetId >> 8, packetId & 255] : []), ...(version === 5 ? [0] : [])])
  return packet(0x30 | (qos << 1) | (retain ? 1 : 0), Buffer.concat([text(topic), middle, payload]))
}

/**
 * Writes a PUBACK, PUBREC, PUBREL or PUBCOMP without a reason code, which MQTT 5.0 also allows (3.4.2.1). Returns the
 * offset after the four-byte packet.
 */
export function writeAck(into: Uint8Array, at: number, type: number, packetId: number): number {
  into[at] = type === PUBREL ? 0x62 : type << 4
  into[at + 1] = 2
  into[at + 2] = packetId >> 8
  into[at + 3] = packetId & 255
  return at + 4
}

export function encodeAck(type: number, packetId: number): Buffer {
  const ack = Buffer.allocUnsafe(4)
  writeAck(ack, 0, type, packetId)
  return ack
}

export interface RingOptions extends Omit<PublishOptions, 'topic' | 'payload' | 'packetId'> {
  /**
   * The payload size in bytes. It must be at least `STAMP_BYTES`, to hold the publisher, sequence number and send time.
   */
  payloadBytes: number
  publisher: number
  topics: readonly string[]
  /**
   * Minimum number of pre-encoded PUBLISH packets in the ring buffer. The topics are repeated to reach this number, as
   * long as the buffer stays within `ringBytesMax`.
   */
  slotsMin: number
}

const ringBytesMax = 256 * 1024

/**
 * Payloads of at least this size are filled with distinct random bytes, so that compression cannot hide their disk
 * cost.
 */
const noisyBytesMin = 256

/** Deterministic random bytes from which payloads are filled. */
const noise = pseudoRandomBytes(2 * 1024 * 1024)

function pseudoRandomBytes(length: number): Buffer {
  const words = new Uint32Array(length / 4)
  let state = 0x9e3779b9
  for (let i = 0; i < words.length; i++) {
    // One step of the xorshift32 pseudo-random number generator.
    state ^= state << 13
    state ^= state >>> 17
    state ^= state << 5
    words[i] = state
  }
  return Buffer.from(words.buffer)
}

/**
 * A ring buffer of pre-encoded PUBLISH packets for one benchmark publisher. Before packets are sent, their sequence
 * numbers and send times are written into the buffer, so that they need no copying.
 */
export class PublishRing {
  readonly bytes: Buffer
  readonly slots: number
  /**
   * The byte offset at which each pre-encoded PUBLISH packet starts. An extra last element gives the offset at which
   * the last packet ends.
   */
  readonly starts: Int32Array
  readonly #view: DataView
  readonly #payloads: Int32Array
  readonly #idOffset: number
  /**
   * Number of random bytes in each payload. They follow the header with the publisher, sequence number and send time.
   */
  readonly #noisy: number
  readonly #publisher: number

  constructor(options: RingOptions) {
    const { topics, payloadBytes, version, qos, retain } = options
    const payload = Buffer.alloc(payloadBytes, 0x61)
    payload.writeUInt32LE(options.publisher, 0)
    const frames = topics.map((topic) => encodePublish({ version, qos, retain, topic, payload }))
    const once = frames.reduce((sum, frame) => sum + frame.length, 0)
    const repeat = Math.max(1, Math.min(Math.ceil(options.slotsMin / topics.length), Math.floor(ringBytesMax / once)))
    const all = Array.from({ length: repeat }, () => frames).flat()
    this.bytes = Buffer.concat(all)
    this.slots = all.length
    this.starts = new Int32Array(all.length + 1)
    this.#payloads = new Int32Array(all.length)
    all.forEach((frame, i) => {
      this.starts[i + 1] = this.starts[i]! + frame.length
      this.#payloads[i] = this.starts[i + 1]! - payloadBytes
    })
    this.#view = new DataView(this.bytes.buffer, this.bytes.byteOffset, this.bytes.length)
    this.#idOffset = qos > 0 ? 2 + (version === 5 ? 1 : 0) : 0
    this.#noisy = payloadBytes < noisyBytesMin ? 0 : Math.min(payloadBytes, noise.length / 2) - STAMP_BYTES
    this.#publisher = options.publisher
  }

  /**
   * Writes the send time and consecutive sequence numbers into `count` prebuilt PUBLISH packets, starting at index
   * `slot`. QoS 1 and 2 packets also get consecutive packet ids. Returns the next packet id (1 to 65535).
   */
  stamp(slot: number, count: number, sequence: number, micros: number, packetId: number): number {
    const view = this.#view
    let id = packetId
    for (let i = slot; i < slot + count; i++) {
      const at = this.#payloads[i]!
      view.setUint32(at + 4, sequence + i - slot, true)
      view.setUint32(at + 8, micros, true)
      if (this.#noisy > 0) {
        const from = ((sequence + i - slot) * 7919 + this.#publisher * 104_729) % (noise.length - this.#noisy)
        noise.copy(this.bytes, at + STAMP_BYTES, from, from + this.#noisy)
      }
      if (this.#idOffset > 0) {
        view.setUint16(at - this.#idOffset, id)
        id = id === 65535 ? 1 : id + 1
      }
    }
    return id
  }
}

/**
 * The callbacks through which {@link scan} reports the packets received from a broker. Offsets point into the scanned
 * bytes and are valid only during the call.
 */
export interface Received {
  /**
   * Called for a PUBLISH. `head` is the packet's first byte, which holds the DUP, QoS and RETAIN flags. `packetId` is 0
   * at QoS 0.
   */
  onPublish(head: number, packetId: number, payload: number, end: number): void
  /**
   * Called for a PUBACK, PUBREC, PUBREL or PUBCOMP. `failed` is true if it has an MQTT 5 reason code of 0x80 or above.
   */
  onAck(type: number, packetId: number, failed: boolean): void
  onControl(type: number, body: number, end: number): void
}

/** Reports every complete packet in [start, end) and returns where the first incomplete one begins. */
export function scan(bytes: Buffer, start: number, end: number, v5: boolean, to: Received): number {
  let at = start
  while (end - at >= 2) {
    const head = bytes[at]!
    let length = bytes[at + 1]!
    let body = at + 2
    if (length > 127) {
      length &= 127
      let shift = 7
      let more = true
      while (more) {
        if (body >= end) return at
        if (shift > 21) throw new Error('Broker sent a remaining length of more than four bytes')
        const byte = bytes[body++]!
        length += (byte & 127) << shift
        shift += 7
        more = byte > 127
      }
    }
    const next = body + length
    if (next > end) return at
    const type = head >> 4
    if (type === PUBLISH) {
      let payload = body + 2 + ((bytes[body]! << 8) | bytes[body + 1]!)
      let id = 0
      if ((head & 6) !== 0) {
        id = (bytes[payload]! << 8) | bytes[payload + 1]!
        payload += 2
      }
      if (v5) payload = bytes[payload] === 0 ? payload + 1 : skipProperties(bytes, payload)
      to.onPublish(head, id, payload, next)
    } else if (type >= PUBACK && type <= PUBCOMP) {
      to.onAck(type, (bytes[body]! << 8) | bytes[body + 1]!, length > 2 && bytes[body + 2]! >= 0x80)
    } else {
      to.onControl(type, body, next)
    }
    at = next
  }
  return at
}

/**
 * Returns the Receive Maximum (0x21) of a v5 CONNACK, or 65535 if it is absent.
 * @param body start of the variable header: flags, reason code, properties
 */
export function receiveMaximum(bytes: Buffer, body: number, end: number): number {
  let at = body + 2
  while (at < end && bytes[at]! > 127) at++
  at++
  while (at < end) {
    const id = bytes[at++]!
    if (id === 0x21) return bytes.readUInt16BE(at)
    if (id === 0x11 || id === 0x27) at += 4
    else if (id === 0x13 || id === 0x22) at += 2
    else if (id === 0x24 || id === 0x25 || id === 0x28 || id === 0x29 || id === 0x2a) at += 1
    else if (id === 0x26) for (let i = 0; i < 2; i++) at += 2 + bytes.readUInt16BE(at)
    else at += 2 + bytes.readUInt16BE(at)
  }
  return 65535
}

/** Returns the first failure code (0x80 or above) of a SUBACK, or 0 if all filters were granted. */
export function refusedCode(bytes: Buffer, body: number, end: number, v5: boolean): number {
  for (let i = v5 ? skipProperties(bytes, body + 2) : body + 2; i < end; i++) if (bytes[i]! >= 0x80) return bytes[i]!
  return 0
}

function skipProperties(bytes: Buffer, at: number): number {
  let length = 0
  let shift = 0
  for (let i = at; ; i++) {
    const byte = bytes[i]!
    length += (byte & 127) << shift
    shift += 7
    if (byte < 128) return i + 1 + length
  }
}

function packet(head: number, body: Buffer): Buffer {
  const header = [head]
  let rest = body.length
  do {
    header.push((rest & 127) | (rest > 127 ? 128 : 0))
    rest >>= 7
  } while (rest > 0)
  return Buffer.concat([Buffer.from(header), body])
}

function text(value: string | Buffer): Buffer {
  const bytes = Buffer.from(value)
  return Buffer.concat([Buffer.from([bytes.length >> 8, bytes.length & 255]), bytes])
}

function u32(value: number): number[] {
  return [(value >>> 24) & 255, (value >>> 16) & 255, (value >>> 8) & 255, value & 255]
}
