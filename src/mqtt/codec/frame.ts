/**
 * Splits a byte stream into MQTT frames.
 *
 * Hot path: every input byte passes here. A frame that lies within one chunk is exposed as offsets into that chunk,
 * without a copy or an allocation (10 ns per frame, bench/micro/codec.ts). Only an incomplete frame at the end of a
 * chunk is copied, so that the chunk's memory can be reused.
 *
 * That copy grows with the bytes received, never with the length that the peer announced.
 *
 * Source: MQTT 5.0 section 2.1.
 */

import { unpooled, unpooledCopy } from '../../base/bytes/unpooled.ts'

export const FRAME_MORE = 0
export const FRAME_READY = 1
/** The frame is malformed: its Remaining Length field is longer than four bytes. */
export const FRAME_MALFORMED = 2
export const FRAME_TOO_LARGE = 3
export type FrameStatus = typeof FRAME_MORE | typeof FRAME_READY | typeof FRAME_MALFORMED | typeof FRAME_TOO_LARGE

const NOTHING = Buffer.alloc(0)
/** Maximum size of the fixed header: one byte for type and flags, and up to four for the remaining length. */
const HEADER_BYTES_MAX = 5
/** Initial size of the buffer for an incomplete frame. */
const CARRY_BYTES_MIN = 256

export class FrameReader {
  /**
   * The buffer that holds the frame: the pushed chunk, or a copy. Valid after {@link FRAME_READY}, until the next call.
   */
  buffer: Buffer = NOTHING
  /** First byte of the frame: type << 4 | flags. Valid after {@link FRAME_TOO_LARGE} as well. */
  first = 0
  /** Offset of the frame's first byte in `buffer`. */
  start = 0
  /** Offset in `buffer` of the frame's body, which follows the fixed header. */
  body = 0
  /** Offset in `buffer` just past the frame's last byte. */
  end = 0
  /** The size that a too large or incomplete frame has announced, fixed header included. */
  announcedBytes = 0

  #packetBytesMax: number
  #chunk: Buffer = NOTHING
  #at = 0
  /**
   * Holds the bytes received so far of a frame that spans several chunks. Once the frame is complete, the buffer is
   * handed to the caller and never written again.
   */
  #carry: Buffer = NOTHING
  #carried = 0
  #failure: typeof FRAME_MALFORMED | typeof FRAME_TOO_LARGE | 0 = 0

  /** @param packetBytesMax the largest whole packet that is accepted, fixed header included */
  constructor(packetBytesMax: number) {
    this.#packetBytesMax = packetBytesMax
  }

  /** Sets the maximum packet size. The new limit applies from the next frame header on. */
  setPacketBytesMax(packetBytesMax: number): void {
    this.#packetBytesMax = packetBytesMax
  }

  get packetBytesMax(): number {
    return this.#packetBytesMax
  }

  /**
   * The first byte of the MQTT packet that has only partly arrived, or -1 if there is none. Valid after {@link
   * FRAME_MORE}.
   */
  get incompleteFirst(): number {
    return this.#carried > 0 ? this.#carry[0]! : -1
  }

  /** The bytes received of the packet that has only partly arrived. */
  get incompleteBytes(): number {
    return this.#carried
  }

  /** Bytes of memory held: the copy of an incomplete frame, plus pushed bytes that are not consumed yet. */
  get bufferedBytes(): number {
    return this.#carry.length + this.#chunk.length - this.#at
  }

  /**
   * True while received bytes have not been split into packets yet. The caller must then call {@link next} again, or
   * {@link retain}.
   */
  pending(): boolean {
    return this.#at < this.#chunk.length
  }

  /**
   * Adds bytes received from the client. The caller must not reuse `chunk` until `next` returns {@link FRAME_MORE} or
   * `retain` is called. If earlier bytes are still unread, both they and `chunk` are copied.
   */
  push(chunk: Buffer): void {
    if (this.#failure !== 0) return
    this.#chunk = this.pending() ? unpooled(Buffer.concat([this.#chunk.subarray(this.#at), chunk])) : chunk
    this.#at = 0
  }

  /**
   * Copies the unread bytes of the current input chunk, so that the caller may reuse the chunk's memory before all
   * frames are read.
   */
  retain(): void {
    if (!this.pending()) return
    this.#chunk = unpooledCopy(this.#chunk.subarray(this.#at))
    this.#at = 0
  }

  /** Pushes the current frame back, so that {@link next} returns it again. */
  unread(): void {
    if (this.buffer === this.#chunk) {
      this.#at = this.start
      return
    }
    this.#chunk = unpooled(Buffer.concat([this.buffer.subarray(this.start, this.end), this.#chunk.subarray(this.#at)]))
    this.#at = 0
  }

  /** Finds the next frame. A failure is final: the stream has lost its framing. */
  next(): FrameStatus {
    if (this.#failure !== 0) return this.#failure
    if (this.#carried > 0) return this.#complete()
    const chunk = this.#chunk
    const start = this.#at
    const limit = chunk.length
    if (limit - start < 2) return this.#keepTail(CARRY_BYTES_MIN)
    let length = chunk[start + 1]!
    let body = start + 2
    if (length >= 0x80) {
      body = lengthEnd(chunk, start, limit)
      if (body === 0) return this.#keepTail(CARRY_BYTES_MIN)
      if (body < 0) return this.#fail(FRAME_MALFORMED, chunk[start]!)
      length = lengthValue(chunk, start + 1, body)
    }
    const end = body + length
    if (end - start > this.#packetBytesMax) return this.#fail(FRAME_TOO_LARGE, chunk[start]!, end - start)
    if (end > limit) return this.#keepTail(end - start)
    this.#at = end
    return this.#present(chunk, start, body, end)
  }

  #present(buffer: Buffer, start: number, body: number, end: number): FrameStatus {
    if (this.buffer !== buffer) this.buffer = buffer // Skips a write barrier of the garbage collector.
    this.first = buffer[start]!
    this.start = start
    this.body = body
    this.end = end
    return FRAME_READY
  }

  #fail(failure: typeof FRAME_MALFORMED | typeof FRAME_TOO_LARGE, first: number, announcedBytes = 0): FrameStatus {
    this.first = first
    this.announcedBytes = announcedBytes
    this.#failure = failure
    this.#release()
    return failure
  }

  /** Continues reading a frame that began in an earlier input chunk. */
  #complete(): FrameStatus {
    let body = lengthEnd(this.#carry, 0, this.#carried)
    while (body === 0 && this.pending()) {
      this.#take(1, CARRY_BYTES_MIN)
      body = lengthEnd(this.#carry, 0, this.#carried)
    }
    if (body < 0) return this.#fail(FRAME_MALFORMED, this.#carry[0]!)
    if (body === 0) return this.#more()
    const end = body + lengthValue(this.#carry, 1, body)
    if (end > this.#packetBytesMax) return this.#fail(FRAME_TOO_LARGE, this.#carry[0]!, end)
    this.#take(Math.min(end - this.#carried, this.#chunk.length - this.#at), end)
    if (this.#carried < end) return this.#more()
    const frame = this.#carry
    this.#carry = NOTHING
    this.#carried = 0
    return this.#present(frame, 0, body, end)
  }

  #keepTail(frameBytes: number): FrameStatus {
    if (this.pending()) this.#take(this.#chunk.length - this.#at, frameBytes)
    return this.#more()
  }

  /**
   * Appends `count` bytes of the input chunk to the buffer of the incomplete frame. That buffer doubles when it must
   * grow, up to the frame's size.
   */
  #take(count: number, frameBytes: number): void {
    const needed = this.#carried + count
    this.announcedBytes = frameBytes
    if (needed > this.#carry.length) {
      const wanted = Math.min(frameBytes, Math.max(CARRY_BYTES_MIN, needed * 2))
      // Not from the pool, because the rest of the frame may take long.
      const grown = Buffer.allocUnsafeSlow(Math.max(needed, wanted))
      this.#carry.copy(grown, 0, 0, this.#carried)
      this.#carry = grown
    }
    this.#chunk.copy(this.#carry, this.#carried, this.#at, this.#at + count)
    this.#carried = needed
    this.#at += count
  }

  /**
   * Reports that more input is needed, and drops the reference to the consumed input chunk so that an idle connection
   * pins no memory.
   */
  #more(): FrameStatus {
    this.buffer = NOTHING
    this.#chunk = NOTHING
    this.#at = 0
    return FRAME_MORE
  }

  #release(): void {
    this.#more()
    this.#carry = NOTHING
    this.#carried = 0
  }
}

/**
 * Returns the offset just past the Remaining Length field of the frame at `start`: 0 if more bytes are needed, and -1
 * if the field is malformed.
 */
function lengthEnd(bytes: Uint8Array, start: number, limit: number): number {
  const last = start + HEADER_BYTES_MAX
  for (let i = start + 1; i < last; i++) {
    if (i >= limit) return 0
    if (bytes[i]! < 0x80) return i + 1
  }
  return -1
}

/** Decodes the MQTT Remaining Length field, a variable-length integer, from the bytes in [start, end). */
function lengthValue(bytes: Uint8Array, start: number, end: number): number {
  let value = 0
  for (let i = end - 1; i >= start; i--) value = (value << 7) | (bytes[i]! & 0x7f)
  return value
}

/**
 * True if the Remaining Length field uses its shortest encoding, which MQTT 5.0 requires [MQTT-1.5.5-1] and 3.x does
 * not. An overlong encoding ends in a zero byte. The only valid encoding that does so is the single byte 0 of a packet
 * without a body.
 */
export function isMinimalLength(buffer: Uint8Array, first: number, body: number, end: number): boolean {
  return buffer[body - 1] !== 0 || (body === end && buffer[body - 2] === first)
}
