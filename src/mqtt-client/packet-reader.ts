/**
 * Splits the bytes from a broker into packets, within a size limit. Unlike the broker's FrameReader, it can pass over
 * an oversized PUBLISH without storing it, so that the client can acknowledge the message and stay connected.
 */
import { PACKET } from '../mqtt/codec/packet-type.ts'

/** Maximum size of a received packet other than PUBLISH. Two strings of the greatest length fit into it. */
const CONTROL_BYTES_MAX = 256 * 1024
/** How much of an oversized PUBLISH is kept: the fixed header, the longest topic and the packet id. */
const HEAD_BYTES = 5 + 2 + 65_535 + 2
const NOTHING: Buffer = Buffer.alloc(0)

export interface Frame {
  /** The packet from its first byte on. It has only the head of an oversized packet. */
  bytes: Buffer
  /** The offset just past the fixed header. */
  body: number
  /** The size of the whole packet. */
  size: number
  isOversized: boolean
}

export class PacketReader {
  readonly #publishBytesMax: number
  readonly #skipsOversized: boolean
  /** The bytes of an incomplete fixed header. */
  #header = NOTHING
  /** The packet that has partly arrived. */
  #frame: Frame | null = null
  #received = 0

  constructor(publishBytesMax: number, skipsOversized: boolean) {
    this.#publishBytesMax = publishBytesMax
    this.#skipsOversized = skipsOversized
  }

  /** Calls `onFrame` for each packet that `chunk` completes. Returns the problem if the stream cannot be read further. */
  read(chunk: Buffer, onFrame: (frame: Frame) => void): string | null {
    const input = this.#header.length === 0 ? chunk : Buffer.concat([this.#header, chunk])
    this.#header = NOTHING
    for (let at = 0; at < input.length;) {
      if (this.#frame === null) {
        let length = 0
        let body = 1
        for (let more = true; more; body++) {
          if (body > 4) return "The server's response is not MQTT"
          if (at + body >= input.length) {
            this.#header = Buffer.from(input.subarray(at))
            return null
          }
          length += (input[at + body]! & 0x7f) << (7 * (body - 1))
          more = input[at + body]! >= 0x80
        }
        const size = body + length
        const isPublish = input[at]! >> 4 === PACKET.PUBLISH
        const bytesMax = isPublish ? this.#publishBytesMax : CONTROL_BYTES_MAX
        const isOversized = size > bytesMax
        if (isOversized && !(isPublish && this.#skipsOversized))
          return `The server sent a packet of ${size} bytes, but the limit is ${bytesMax}, or its response is not MQTT`
        if (at + size <= input.length) {
          at += size
          onFrame({ bytes: input.subarray(at - size, at), body, size, isOversized })
          continue
        }
        const bytes = Buffer.allocUnsafe(isOversized ? Math.min(size, HEAD_BYTES) : size)
        this.#frame = { bytes, body, size, isOversized }
        this.#received = 0
      }
      const frame = this.#frame
      const count = Math.min(frame.size - this.#received, input.length - at)
      if (this.#received < frame.bytes.length) input.copy(frame.bytes, this.#received, at, at + count)
      this.#received += count
      at += count
      if (this.#received < frame.size) break
      this.#frame = null
      onFrame(frame)
    }
    return null
  }
}
