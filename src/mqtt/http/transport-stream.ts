import { Duplex } from 'node:stream'
import type { Transport } from '../listener/index.ts'

type Written = () => void

/**
 * Presents a transport as the stream that `node:http` reads and writes. The stream outlives its transport until it is
 * destroyed, so that a request which has fully arrived can still be read. Later output is discarded.
 */
export class TransportStream extends Duplex {
  /** True once the transport has closed. */
  isDisconnected = false
  /** Replaces the time that the transport gives its pending output after the stream has ended. */
  lingerMs: number | undefined
  readonly #transport: Transport
  #isFull = false
  #isHeld = false
  #isPaused = false
  #written: Written | null = null

  constructor(transport: Transport, onDisconnected: () => void) {
    super()
    this.#transport = transport
    transport.onData = (buffer) => {
      // The transport reuses its buffer.
      if (this.push(Buffer.from(buffer))) return
      this.#isFull = true
      this.#flow()
    }
    transport.onDrain = () => {
      if (transport.writableBytes === 0) this.#finishWrite()
    }
    transport.onClose = () => {
      this.isDisconnected = true
      this.#finishWrite()
      onDisconnected()
    }
  }

  /** Stops or resumes reading from the transport, whatever the HTTP parser requests. */
  hold(isHeld: boolean): void {
    this.#isHeld = isHeld
    this.#flow()
  }

  override _read(): void {
    this.#isFull = false
    this.#flow()
  }

  override _writev(chunks: { chunk: Buffer }[], written: Written): void {
    if (this.isDisconnected || this.#transport.write(Buffer.concat(chunks.map(({ chunk }) => chunk)))) written()
    else this.#written = written
  }

  override _final(ended: () => void): void {
    if (!this.isDisconnected) this.#transport.end(undefined, this.lingerMs)
    ended()
  }

  override _destroy(error: Error | null, destroyed: (error: Error | null) => void): void {
    if (!this.isDisconnected) this.#transport.destroy()
    destroyed(error)
  }

  #finishWrite(): void {
    const written = this.#written
    this.#written = null
    written?.()
  }

  #flow(): void {
    const isPaused = this.#isFull || this.#isHeld
    // An ended transport keeps reading, so that its last response is not lost to a TCP reset.
    if (isPaused === this.#isPaused || this.isDisconnected || this.writableEnded) return
    this.#isPaused = isPaused
    if (isPaused) this.#transport.pause()
    else this.#transport.resume()
  }
}
