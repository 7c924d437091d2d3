/**
 * A transport over a TCP, TLS or unix socket.
 *
 * Hot path: every byte in and out passes here, so it adds one call to what Node's own socket does (bench: `pairs`, `fan-out`).
 */
import type { Socket } from 'node:net'
import type { Transport } from './contract.ts'

/** After the end: time for the peer to take the last bytes and to close its side. */
export const LINGER_MS = 2_000

const ignoreData = (_buffer: Buffer) => {}
const ignoreClose = (_error: Error | null) => {}
const ignoreDrain = () => {}

export class SocketTransport implements Transport {
  onData: (buffer: Buffer) => void = ignoreData
  onClose: (error: Error | null) => void = ignoreClose
  onDrain: () => void = ignoreDrain
  /** Nothing more is written. */
  protected ended = false
  protected error: Error | null = null
  #socket: Socket | null = null
  #started = false
  #paused = false
  #linger: NodeJS.Timeout | null = null

  /** Reading begins with {@link start}. */
  attach(socket: Socket): void {
    this.#socket = socket
    socket.pause()
    socket.on('data', (buffer) => this.onData(buffer))
    socket.on('drain', () => this.onDrain())
    socket.on('end', () => this.#peerEnded())
    socket.on('error', (error) => {
      this.error ??= error
    })
    socket.on('close', () => this.closed())
  }

  start(): void {
    this.#started = true
    this.flow()
  }

  write(buffer: Buffer): boolean {
    if (this.ended) return false
    return this.#socket!.write(buffer)
  }

  get writableBytes(): number {
    return this.#socket!.writableLength
  }

  pause(): void {
    this.#paused = true
    this.flow()
  }

  resume(): void {
    this.#paused = false
    this.flow()
  }

  end(buffer?: Buffer): void {
    if (buffer !== undefined) this.write(buffer)
    if (this.ended) return
    this.shutDown()
    // Bytes left unread would turn the close into a reset, which can overtake what was sent last.
    this.onData = ignoreData
    this.#paused = false
    this.start()
    this.#awaitClose()
  }

  destroy(): void {
    this.ended = true
    this.#socket!.destroy()
  }

  setNoDelay(on: boolean): void {
    this.#socket!.setNoDelay(on)
  }

  protected get reads(): boolean {
    return this.#started && !this.#paused
  }

  /** Reads, or stops it, as {@link reads} says. */
  protected flow(): void {
    if (this.reads) this.#socket!.resume()
    else this.#socket!.pause()
  }

  /** Ends this side, behind what waits. */
  protected shutDown(): void {
    this.#socket!.end()
  }

  protected closed(): void {
    this.ended = true
    if (this.#linger !== null) clearTimeout(this.#linger)
    const { onClose } = this
    this.onData = ignoreData
    this.onDrain = ignoreDrain
    this.onClose = ignoreClose
    onClose(this.error)
  }

  /** Where the kernel has all that was written, closing says as much as a shutdown before it would, for two thirds of the time. */
  #peerEnded(): void {
    const socket = this.#socket!
    if (socket.writableLength === 0 && !('encrypted' in socket)) this.destroy()
    else this.#awaitClose()
  }

  /** One side has closed, and the socket ends the other once what waits is sent: not for ever. */
  #awaitClose(): void {
    this.ended = true
    if (this.#linger !== null || this.#socket?.destroyed) return
    this.#linger = setTimeout(() => this.destroy(), LINGER_MS)
    this.#linger.unref()
  }
}
