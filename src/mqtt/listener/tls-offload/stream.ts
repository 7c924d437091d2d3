/**
 * One client connection, multiplexed over the pipe between the node and its TLS child process and exposed as a
 * transport. Each direction has a flow control window, as in HTTP/2 (RFC 9113 5.2), so a slow reader blocks only its
 * own writer and its buffer is bounded.
 */

import { Fifo } from '../../../base/collections/fifo.ts'
import type { Clock } from '../../../base/time/clock.ts'
import type { Transport } from '../contract.ts'
import { LINGER_MS } from '../socket-transport.ts'

export const KIND = {
  DATA: 0,
  /** A flow control frame. Its payload (u32 LE) is the number of additional bytes that the other side may send. */
  CREDIT: 1,
  /**
   * Ends one client connection on the pipe to the TLS child process: no more data follows. The payload is an error
   * code, if there was an error.
   */
  END: 2,
  /** Aborts one client connection on the pipe to the TLS child process, and discards its pending data. */
  RESET: 3,
  /** A control message between the node and the TLS child process, as opposed to client data. */
  CONTROL: 4,
} as const

export const PAYLOAD_BYTES_MAX = 32 * 1024
export const WINDOW_BYTES = 128 * 1024
/**
 * The bytes that each frame uses of a stream's flow control window, in addition to its payload. It approximates the
 * memory overhead of buffering a frame.
 */
const FRAME_COST_BYTES = 128

/**
 * The interface through which a multiplexed connection sends frames over the shared pipe between the node and its TLS
 * child process.
 */
export interface Carrier {
  readonly clock: Clock
  defer(callback: () => void): void
  /**
   * Sends `source[start, end)` as one frame over the pipe between the node and its TLS child process. The bytes are
   * copied.
   */
  put(id: number, kind: number, source?: Buffer, start?: number, end?: number): void
  /**
   * Whether the pipe between the node and its TLS child process has buffer space. If not, {@link Stream.pump} is called
   * once it has.
   */
  hasCapacity(stream: Stream): boolean
  forget(stream: Stream): void
}

const nothing = () => {}
const credit = Buffer.alloc(4)

export class Stream implements Transport {
  onData: (buffer: Buffer) => void = nothing
  onClose: (error: Error | null) => void = nothing
  onDrain: () => void = nothing
  /**
   * Called when the process at the other end of the pipe has ended this client connection, and all its data has been
   * delivered. If no callback is set, the connection is closed instead.
   */
  onEnd: (() => void) | null = null
  writableBytes = 0
  readonly id: number
  readonly #carrier: Carrier
  readonly #released: () => void
  #windowBytes = WINDOW_BYTES
  /**
   * Bytes that this end of the connection has consumed but not yet credited to the sending process. The next CREDIT
   * frame lets the sender send this many more.
   */
  #uncreditedBytes = 0
  readonly #unsent = new Fifo<Buffer>()
  /** How many bytes of the first buffer in the output queue have already been sent. */
  #sentBytes = 0
  readonly #held = new Fifo<Buffer>()
  #paused = false
  #own: 'open' | 'ending' | 'ended' | 'closed' = 'open'
  #other: 'open' | 'ending' | 'ended' = 'open'
  /**
   * The error code with which this client connection was ended, by either the node or its TLS child process. Empty if
   * there was no error.
   */
  #code = ''
  #cancelLinger = nothing

  constructor(carrier: Carrier, id: number, released: () => void) {
    this.#carrier = carrier
    this.id = id
    this.#released = released
  }

  write(buffer: Buffer): boolean {
    if (this.#own !== 'open') return false
    if (this.writableBytes === 0) {
      const sentBytes = this.#send(buffer, 0)
      if (sentBytes === buffer.length) return true
      this.#sentBytes = sentBytes
      this.writableBytes -= sentBytes
    }
    this.#unsent.push(buffer)
    this.writableBytes += buffer.length
    return false
  }

  pause(): void {
    this.#paused = true
  }

  resume(): void {
    this.#paused = false
    // Data may have arrived while reading was paused. Deliver it asynchronously, so that the caller of `resume` can
    // first process the older data that it has buffered itself.
    if (this.#held.length > 0 || this.#other === 'ending') this.#carrier.defer(() => this.#flow())
  }

  end(buffer?: Buffer, lingerMs = LINGER_MS): void {
    if (this.#own !== 'open') return
    if (buffer !== undefined) this.write(buffer)
    this.#cancelLinger = this.#carrier.clock.after(lingerMs, () => this.destroy())
    this.finish(null)
  }

  /**
   * Ends this connection once its pending output has been sent over the shared pipe. Unlike {@link end}, it has no
   * timeout.
   */
  finish(error: NodeJS.ErrnoException | null): void {
    if (this.#own !== 'open') return
    this.#own = 'ending'
    if (error !== null) this.#code = error.code ?? 'EIO'
    this.onData = nothing
    this.resume()
    this.pump()
  }

  destroy(): void {
    if (this.#own === 'closed') return
    this.#carrier.put(this.id, KIND.RESET)
    this.close(this.#error)
  }

  /** Does nothing, because the real socket is in the TLS child process, which always disables Nagle's algorithm. */
  setNoDelay(): void {}

  /**
   * Handles a frame for this connection that arrived over the pipe between the node and its TLS child process.
   * @param payload valid only during the call
   */
  receive(kind: number, payload: Buffer): void {
    if (kind === KIND.DATA) {
      if (this.#paused || this.#held.length > 0) this.#held.push(Buffer.from(payload))
      else this.#deliver(payload)
    } else if (kind === KIND.CREDIT) {
      this.#windowBytes += payload.readUInt32LE(0)
      this.pump()
    } else if (kind === KIND.END) {
      this.#other = 'ending'
      if (payload.length > 0) this.#code = payload.toString()
      if (this.#held.length === 0) this.#flow()
    } else this.close(null)
  }

  /**
   * Writes this connection's pending output to the pipe that all offloaded TLS connections share. Stops when the pipe
   * is full or the connection's flow control window is used up.
   */
  pump(): void {
    const waited = this.writableBytes > 0
    for (let first = this.#unsent.peek(); first !== undefined; first = this.#unsent.peek()) {
      const sentBytes = this.#send(first, this.#sentBytes)
      this.writableBytes -= sentBytes - this.#sentBytes
      this.#sentBytes = sentBytes
      if (sentBytes < first.length) return
      this.#unsent.shift()
      this.#sentBytes = 0
    }
    if (this.#own === 'open' && waited) this.onDrain()
    else if (this.#own === 'ending') {
      this.#own = 'ended'
      this.#carrier.put(this.id, KIND.END, Buffer.from(this.#code))
      if (this.#other === 'ended') this.close(this.#error)
    }
  }

  /** Closes this multiplexed connection locally, without notifying the process at the other end of the pipe. */
  close(error: Error | null): void {
    if (this.#own === 'closed') return
    this.#own = 'closed'
    this.#cancelLinger()
    this.#carrier.forget(this)
    this.#carrier.defer(() => {
      const { onClose } = this
      this.onData = this.onDrain = this.onClose = nothing
      this.#released()
      onClose(error)
    })
  }

  get #error(): Error | null {
    return this.#code === ''
      ? null
      : Object.assign(new Error(`The connection broke: ${this.#code}`), { code: this.#code })
  }

  /**
   * Sends `buffer` from offset `from`, as far as the flow control window and the shared pipe allow. Returns the offset
   * of the first unsent byte.
   */
  #send(buffer: Buffer, from: number): number {
    let at = from
    while (at < buffer.length && this.#windowBytes > 0 && this.#carrier.hasCapacity(this)) {
      const length = Math.min(buffer.length - at, PAYLOAD_BYTES_MAX)
      this.#carrier.put(this.id, KIND.DATA, buffer, at, at + length)
      this.#windowBytes -= length + FRAME_COST_BYTES
      at += length
    }
    return at
  }

  #flow(): void {
    while (!this.#paused && this.#own !== 'closed') {
      const held = this.#held.shift()
      if (held === undefined) return this.#other === 'ending' ? this.#otherEnded() : undefined
      this.#deliver(held)
    }
  }

  #deliver(payload: Buffer): void {
    this.#uncreditedBytes += payload.length + FRAME_COST_BYTES
    if (this.#uncreditedBytes >= WINDOW_BYTES / 2) {
      credit.writeUInt32LE(this.#uncreditedBytes)
      this.#uncreditedBytes = 0
      this.#carrier.put(this.id, KIND.CREDIT, credit)
    }
    this.onData(payload)
  }

  #otherEnded(): void {
    this.#other = 'ended'
    if (this.#own === 'ended') this.close(this.#error)
    else if (this.onEnd === null) this.destroy()
    else this.onEnd()
  }
}
