/** In-memory connections. They hand input to the broker as libuv does: after other work, and for many sockets in one turn. */
import { Fifo } from '../../../src/base/collections/fifo.ts'
import type { Transport } from '../../../src/mqtt/listener/index.ts'

/** libuv polls up to 48 times in a turn, for 1,024 sockets each. */
const READS_PER_TURN_MAX = 48 * 1024
const ignore = () => {}

const readable = new Fifo<Wire>()
let isPolling = false

function poll(): void {
  for (let left = Math.min(readable.length, READS_PER_TURN_MAX); left > 0; left--) readable.shift()!.read()
  isPolling = readable.length > 0
  if (isPolling) setImmediate(poll)
}

/** The broker's end of a connection. A subclass is the client, so that a device is one small object. */
export abstract class Wire implements Transport {
  onData: (buffer: Buffer) => void = ignore
  onClose: (error: Error | null) => void = ignore
  onDrain: () => void = ignore
  #input: Buffer | null = null
  #state: 'open' | 'client-closed' | 'closing' | 'closed' = 'open'
  #isPaused = false
  #isQueued = false

  /** Receives the broker's output, which is valid only during the call. */
  protected abstract receive(bytes: Buffer): void
  /** Called once, unless the client has closed first. */
  protected abstract closedByBroker(): void
  /** Runs the close of a connection that the client has left, as the broker's listener would. */
  protected abstract depart(close: () => void): void

  get writableBytes(): number {
    return 0
  }

  write(buffer: Buffer): boolean {
    if (this.#state === 'open') this.receive(buffer)
    return this.#state === 'open' || this.#state === 'client-closed'
  }

  pause(): void {
    this.#isPaused = true
  }

  resume(): void {
    this.#isPaused = false
    if (this.#input !== null || this.#state === 'client-closed') this.#queue()
  }

  end(buffer?: Buffer): void {
    if (buffer !== undefined) this.write(buffer)
    this.destroy()
  }

  destroy(): void {
    if (this.#state === 'closed') return
    const wasOpen = this.#state === 'open'
    this.#state = 'closing'
    this.#queue()
    if (wasOpen) this.closedByBroker()
  }

  setNoDelay(): void {}

  send(bytes: Buffer): void {
    if (this.#state !== 'open') return
    this.#input = this.#input === null ? bytes : Buffer.concat([this.#input, bytes])
    this.#queue()
  }

  /** Closes the client's end. */
  close(): void {
    if (this.#state !== 'open') return
    this.#state = 'client-closed'
    this.#queue()
  }

  /** Hands the pending input, or else the end of the connection, to the broker. */
  read(): void {
    this.#isQueued = false
    const input = this.#input
    if (this.#state === 'closing') {
      this.#state = 'closed'
      this.onClose(null)
    } else if (this.#isPaused || this.#state === 'closed') return
    else if (input !== null) {
      this.#input = null
      this.onData(input)
      if (this.#state === 'client-closed') this.#queue()
    } else if (this.#state === 'client-closed') this.depart(() => this.destroy())
  }

  #queue(): void {
    if (this.#isQueued) return
    this.#isQueued = true
    readable.push(this)
    if (!isPolling) setImmediate(poll)
    isPolling = true
  }
}
