/**
 * One connection's bytes within a channel, as a transport. Each direction has a window, as in HTTP/2 (RFC 9113 5.2): who does not
 * read holds up its own writer and nobody else, and what waits for it is bounded.
 */
import type { Clock } from '../../../base/clock.ts'
import { Fifo } from '../../../base/fifo.ts'
import type { Transport } from '../contract.ts'
import { LINGER_MS } from '../socket-transport.ts'

export const KIND = {
  DATA: 0,
  /** So many bytes of the window are free again: u32 LE. */
  CREDIT: 1,
  /** No data follows. With the code of an error, if there was one. */
  END: 2,
  /** It is closed, whatever still waits. */
  RESET: 3,
  /** The channel's own. */
  NOTE: 4,
} as const

export const PAYLOAD_BYTES_MAX = 32 * 1024
export const WINDOW_BYTES = 128 * 1024
/** What a frame takes of the window beside its bytes: about what it takes to hold it. */
const FRAME_COST_BYTES = 128

/** What a stream needs of its channel. */
export interface Carrier {
  readonly clock: Clock
  defer(callback: () => void): void
  /** Copies `source[start, end)` into a frame. */
  put(id: number, kind: number, source?: Buffer, start?: number, end?: number): void
  /** False: {@link Stream.pump} is called when there is. */
  hasRoom(stream: Stream): boolean
  forget(stream: Stream): void
}

const nothing = () => {}
const credit = Buffer.alloc(4)

export class Stream implements Transport {
  onData: (buffer: Buffer) => void = nothing
  onClose: (error: Error | null) => void = nothing
  onDrain: () => void = nothing
  /** The other end has ended, and all its bytes are handed on. Null: that closes the stream. */
  onEnd: (() => void) | null = null
  writableBytes = 0
  readonly id: number
  readonly #carrier: Carrier
  readonly #released: () => void
  #windowBytes = WINDOW_BYTES
  /** Handed on, and not given back to the other end's window yet. */
  #owedBytes = 0
  readonly #unsent = new Fifo<Buffer>()
  /** Of the first of them. */
  #sentBytes = 0
  readonly #held = new Fifo<Buffer>()
  #paused = false
  #own: 'open' | 'ending' | 'ended' | 'closed' = 'open'
  #other: 'open' | 'ending' | 'ended' = 'open'
  /** Of an error, which goes with the end: this one's, or the other's. */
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
    // The caller first takes what it has itself.
    if (this.#held.length > 0 || this.#other === 'ending') this.#carrier.defer(() => this.#flow())
  }

  end(buffer?: Buffer): void {
    if (this.#own !== 'open') return
    if (buffer !== undefined) this.write(buffer)
    this.#cancelLinger = this.#carrier.clock.after(LINGER_MS, () => this.destroy())
    this.finish(null)
  }

  /** As {@link end}, but what waits does so for as long as the other end likes. */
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

  /** The socket is the other end's, which delays nothing. */
  setNoDelay(): void {}

  // --- for the channel

  /** @param payload valid during the call */
  receive(kind: number, payload: Buffer): void {
    if (kind === KIND.DATA) {
      if (this.#paused || this.#held.length > 0) this.#held.push(Buffer.from(payload))
      else this.#handOn(payload)
    } else if (kind === KIND.CREDIT) {
      this.#windowBytes += payload.readUInt32LE(0)
      this.pump()
    } else if (kind === KIND.END) {
      this.#other = 'ending'
      if (payload.length > 0) this.#code = payload.toString()
      if (this.#held.length === 0) this.#flow()
    } else this.close(null)
  }

  /** Sends what waits, as far as there is room. */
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

  /** Without a word to the other end. */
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

  /** Returns up to where. */
  #send(buffer: Buffer, from: number): number {
    let at = from
    while (at < buffer.length && this.#windowBytes > 0 && this.#carrier.hasRoom(this)) {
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
      this.#handOn(held)
    }
  }

  #handOn(payload: Buffer): void {
    this.#owedBytes += payload.length + FRAME_COST_BYTES
    if (this.#owedBytes >= WINDOW_BYTES / 2) {
      credit.writeUInt32LE(this.#owedBytes)
      this.#owedBytes = 0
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
