import type { Codec, SendResult } from '../contract.ts'
import { FrameWriter, type LinkMetrics, type OutFrame } from '../link/core/index.ts'
import { headerBytes, type MessageType, TYPE, writeHeader } from './message.ts'

export interface FrameSenderOptions {
  frameBytesMax: number
  bufferBytesMax: number
  /** Maximum size of a message, including its header. */
  messageBytesMax: number
  meters: LinkMetrics
  /** Returns the monotonic time in milliseconds. */
  nowMs: () => number
  /** Schedules a call of `flush`, which sends the frame being built, for the end of this event loop turn. */
  schedule: (sender: FrameSender) => void
  /** Called with each finished frame (a batch of RPC messages), to send it to the peer node. */
  push: (frame: OutFrame) => void
  /** Returns the bytes that the peer has not acknowledged. */
  bufferedBytes: () => number
}

/**
 * The sending side of one end of a link. It batches messages into a frame, which is sent when it is full or at the end
 * of the event loop turn.
 *
 * Hot path: see frame-writer.ts.
 */
export class FrameSender {
  readonly #options: FrameSenderOptions
  readonly #writer: FrameWriter
  #scheduled = false

  constructor(options: FrameSenderOptions) {
    this.#options = options
    this.#writer = new FrameWriter(options.frameBytesMax)
  }

  /** The bytes that are unsent or unacknowledged, including those of the frame that is still being built. */
  get bufferedBytes(): number {
    return this.#options.bufferedBytes() + this.#writer.openBytes
  }

  /** True while the link's send buffer is at most half full. Streaming RPC calls pause while it is false. */
  get hasCapacity(): boolean {
    return this.bufferedBytes * 2 <= this.#options.bufferBytesMax
  }

  /** Queues a message with a payload. */
  write<Value>(type: MessageType, head: Head, codec: Codec<Value>, value: Value): SendResult {
    const { frameBytesMax, bufferBytesMax, messageBytesMax, meters, nowMs } = this.#options
    const length = codec.bytes(value)
    const size = headerBytes(type) + length
    if (size > messageBytesMax) return 'too-large'
    if (this.bufferedBytes + size > bufferBytesMax) {
      meters.messagesRefused++
      return 'buffer-full'
    }
    if (size > frameBytesMax) {
      this.#writeLarge(type, head, size, codec, value)
      return 'accepted'
    }
    const writer = this.#writer
    if (!writer.fits(size)) this.flush()
    const at = writer.reserve(size)
    const { slab } = writer
    const { channel, id, extra } = head
    codec.write(slab, writeHeader(slab, at, { type, channel, length, id, extra }), value)
    writer.commit(size, writer.openBytes === 0 ? nowMs() : 0)
    this.#schedule()
    return 'accepted'
  }

  /** Queues a control message without a payload. It is accepted even if the buffer is full. */
  signal(type: MessageType, id: number, extra: number): void {
    const size = headerBytes(type)
    const writer = this.#writer
    if (!writer.fits(size)) this.flush()
    const at = writer.reserve(size)
    writeHeader(writer.slab, at, { type, channel: 0, length: 0, id, extra })
    writer.commit(size, this.#options.nowMs())
    this.#schedule()
  }

  flush(): void {
    this.#scheduled = false
    const frame = this.#writer.seal()
    if (frame !== null) this.#push(frame)
  }

  /** Removes and returns the frame (a batch of RPC messages) that is being built, without sending it. */
  discard(): OutFrame | null {
    return this.#writer.seal()
  }

  #schedule(): void {
    if (this.#scheduled) return
    this.#scheduled = true
    this.#options.schedule(this)
  }

  #push(frame: OutFrame): void {
    const { meters } = this.#options
    meters.messagesSent += frame.messages
    meters.batchMessages.observe(frame.messages)
    this.#options.push(frame)
  }

  /**
   * Sends a message that is too large for one frame as several parts, one per frame. A single huge frame would delay
   * the traffic on other connections between nodes.
   */
  #writeLarge<Value>(type: MessageType, head: Head, size: number, codec: Codec<Value>, value: Value): void {
    const { frameBytesMax, nowMs } = this.#options
    const { channel, id, extra } = head
    const whole = scratchOf(size)
    const header = headerBytes(type)
    codec.write(whole, writeHeader(whole, 0, { type, channel, length: size - header, id, extra }), value)
    this.flush()
    const writer = this.#writer
    const partBytesMax = frameBytesMax - headerBytes(TYPE.part)
    const queuedMs = nowMs()
    for (let from = 0; from < size; from += partBytesMax) {
      const length = Math.min(partBytesMax, size - from)
      const partBytes = headerBytes(TYPE.part) + length
      const at = writer.reserve(partBytes)
      const payloadAt = writeHeader(writer.slab, at, { type: TYPE.part, channel, length, id: 0, extra: size })
      whole.copy(writer.slab, payloadAt, from, from + length)
      writer.commit(partBytes, queuedMs)
      this.flush()
    }
  }
}

/**
 * Size limit in bytes of the buffer that all links share for encoding large messages. It fits most of them, such as
 * snapshot chunks.
 */
const SCRATCH_BYTES = 8 * 1024 * 1024
let scratch = Buffer.alloc(0)

/**
 * Returns a buffer in which to encode a large message before splitting it. All links can share one, because splitting
 * is synchronous.
 */
function scratchOf(size: number): Buffer {
  if (size > SCRATCH_BYTES) return Buffer.allocUnsafeSlow(size)
  if (size > scratch.length) scratch = Buffer.allocUnsafeSlow(Math.min(SCRATCH_BYTES, size * 2))
  return scratch
}

/**
 * The header fields of a message sent on an RPC link. The sender does not keep this object, so callers can reuse it.
 */
export interface Head {
  channel: number
  id: number
  extra: number
}
