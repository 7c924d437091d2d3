/**
 * Splits a WebSocket client's input into message payload bytes and control frames.
 *
 * The `ws` library delivers only complete messages. But one message may hold any number of packets [MQTT-6.0.0-2], and
 * browser clients combine many publishes into one. Payload is therefore streamed as it arrives, and a message of any
 * size needs no buffering.
 *
 * Source: RFC 6455, section 5.2.
 */

const TEXT = 1
const BINARY = 2
const CLOSE = 8
const PONG = 10

const MASK_BYTES = 4
const CONTROL_PAYLOAD_BYTES_MAX = 125
const CONTROL_BYTES_MAX = 2 + MASK_BYTES + CONTROL_PAYLOAD_BYTES_MAX
/**
 * A deliberately invalid WebSocket frame: a continuation frame with no message to continue. When a client breaks the
 * fragmentation rules, this frame is fed to the `ws` library to make it close the connection with a protocol error.
 */
const MISPLACED = Buffer.from([0x80, 0x80])

export class WsFrames {
  /** True once the client has begun a WebSocket text message, which MQTT forbids. No further payload is delivered. */
  text = false
  /**
   * The WebSocket frame at which parsing stopped: the client's Close frame, or the start of an invalid frame. Null
   * until then. Any input after it is ignored.
   */
  last: Buffer | null = null
  readonly #onPing: (frame: Buffer) => void
  /**
   * The current WebSocket frame's header, up to and including its masking key. For a control frame, it also holds the
   * payload.
   */
  readonly #head = Buffer.alloc(CONTROL_BYTES_MAX)
  #headBytes = 0
  /**
   * The expected length in bytes of the current WebSocket frame header. It starts at 2 and grows once those two bytes
   * reveal the full length.
   */
  #headEnd = 2
  /** The number of payload bytes of the current WebSocket frame that are still to come. */
  #left = 0
  /** The number of payload bytes of the current WebSocket frame that have been read. */
  #taken = 0
  /** True while a fragmented WebSocket message awaits its next frame. */
  #open = false

  /** @param onPing receives a copy of each complete ping and pong frame */
  constructor(onPing: (frame: Buffer) => void) {
    this.#onPing = onPing
  }

  /**
   * Unmasks a chunk of WebSocket input in place and returns its payload bytes. Afterwards, check {@link text} for a
   * forbidden text message and {@link last} for a Close or invalid frame.
   */
  read(chunk: Buffer): Buffer {
    let filled = 0
    let at = 0
    while (at < chunk.length && this.last === null) {
      if (this.#left === 0) {
        this.#takeHead(chunk[at++]!)
        continue
      }
      const count = Math.min(this.#left, chunk.length - at)
      if (!this.text) {
        this.#unmask(chunk, at, filled, count)
        filled += count
      }
      this.#taken += count
      this.#left -= count
      at += count
    }
    return chunk.subarray(0, filled)
  }

  #unmask(chunk: Buffer, from: number, to: number, count: number): void {
    const head = this.#head
    const mask = this.#headBytes - MASK_BYTES
    const phase = this.#taken
    for (let i = 0; i < count; i++) chunk[to + i] = chunk[from + i]! ^ head[mask + ((phase + i) & 3)]!
  }

  #takeHead(byte: number): void {
    // Reset the previous WebSocket frame's header only when the next frame begins, because its masking key was needed
    // for the payload.
    if (this.#headBytes === this.#headEnd) {
      this.#headBytes = 0
      this.#headEnd = 2
    }
    this.#head[this.#headBytes++] = byte
    if (this.#headBytes < this.#headEnd) return
    if (this.#headBytes === 2) this.#begin(this.#head[0]!, this.#head[1]!)
    else this.#complete(this.#head[0]! & 0x0f)
  }

  #begin(first: number, second: number): void {
    const opcode = first & 0x0f
    const length = second & 0x7f
    const control = opcode >= CLOSE
    const known = control ? opcode <= PONG && first >= 0x80 && length <= CONTROL_PAYLOAD_BYTES_MAX : opcode <= BINARY
    if (!known || (first & 0x70) !== 0 || second < 0x80) {
      this.last = Buffer.from([first, second])
    } else if (control) {
      this.#headEnd += MASK_BYTES + length
    } else if ((opcode === 0) === this.#open) {
      this.#headEnd += MASK_BYTES + (length === 127 ? 8 : length === 126 ? 2 : 0)
      this.#open = first < 0x80
      if (opcode === TEXT) this.text = true
    } else this.last = MISPLACED
  }

  #complete(opcode: number): void {
    const head = this.#head
    if (opcode >= CLOSE) {
      const frame = Buffer.from(head.subarray(0, this.#headEnd))
      if (opcode === CLOSE) this.last = frame
      else this.#onPing(frame)
      return
    }
    const length = head[1]! & 0x7f
    this.#taken = 0
    if (length === 127) this.#left = head.readUInt32BE(2) * 2 ** 32 + head.readUInt32BE(6)
    else this.#left = length === 126 ? head.readUInt16BE(2) : length
  }
}
