import type { Socket } from 'node:net'
import type { WebSocket } from 'ws'
import { isReset } from '../../base/io/node-internals/handles.ts'
import { LINGER_MS, type Transport } from './contract.ts'
import { tlsDrainOf } from './tls-drain.ts'
import { WsFrames } from './ws-frames.ts'

/**
 * WebSocket pings are not answered while more than this many bytes of output are unsent. Otherwise a client that sends
 * pings but never reads could fill memory with pongs.
 */
const PONG_BACKLOG_BYTES_MAX = 64 * 1024

const ignoreData = (_buffer: Buffer) => {}
const ignoreClose = (_error: Error | null) => {}
const ignoreDrain = () => {}
const BINARY = { binary: true, compress: false }

/**
 * A transport over a WebSocket. Payload is delivered as it arrives, because packets need not align with messages
 * [MQTT-6.0.0-2]. Only binary messages are allowed [MQTT-6.0.0-1].
 *
 * `ws` would buffer each message until it is complete, so it is given only the control frames.
 */
export class WsTransport implements Transport {
  onData: (buffer: Buffer) => void = ignoreData
  onClose: (error: Error | null) => void = ignoreClose
  onDrain: () => void = ignoreDrain
  readsLittle = false
  readonly #ws: WebSocket
  readonly #socket: Socket
  readonly #frames: WsFrames
  readonly #onWritten: (() => void) | undefined
  #ended = false
  #error: Error | null = null
  #linger: NodeJS.Timeout | null = null
  #paused = false
  /** True once the WebSocket has closed. If reading is paused at that moment, the `onClose` callback is postponed. */
  #wsClosed = false

  /** @param socket the underlying socket of the WebSocket */
  constructor(ws: WebSocket, socket: Socket) {
    this.#ws = ws
    this.#socket = socket
    this.#onWritten = tlsDrainOf(socket)
    const listeners = socket.listeners('data') as ((chunk: Buffer) => void)[]
    const pass = (frame: Buffer) => {
      for (const listener of listeners) listener.call(socket, frame)
    }
    this.#frames = new WsFrames(pass)
    socket.removeAllListeners('data')
    socket.on('data', (chunk: Buffer) => this.#onChunk(chunk, pass))
    ws.on('ping', (data: Buffer) => this.#onPing(data))
    ws.on('error', (error) => {
      // When the socket breaks, the `ws` library parses the unread input, which starts in the middle of a frame. That
      // causes a meaningless parse error, so ignore it.
      if (socket.destroyed) return
      this.#error ??= error
      this.#awaitClose()
    })
    ws.on('close', () => {
      this.#wsClosed = true
      if (!this.#paused || this.#ended) this.#closed()
    })
    socket.on('drain', () => this.onDrain())
  }

  write(buffer: Buffer): boolean {
    if (this.#ended || this.#wsClosed) return false
    this.#ws.send(buffer, BINARY, this.#onWritten)
    // Decide whether the caller can keep writing. `bufferedAmount` alone would overstate the unsent output: until the
    // next event loop turn, it still counts corked writes that the kernel has already accepted. So check
    // `writableNeedDrain` too.
    return !this.#socket.writableNeedDrain || this.#ws.bufferedAmount === 0
  }

  get writableBytes(): number {
    return this.#ws.bufferedAmount
  }

  get nextInputBytes(): number {
    return this.#socket.readableLength
  }

  pause(): void {
    this.#paused = true
    this.#ws.pause()
  }

  resume(): void {
    this.#paused = false
    if (!this.#wsClosed) return this.#ws.resume()
    // Defer closing the WebSocket transport, so that its reader first handles the input that it has buffered.
    queueMicrotask(() => {
      if (!this.#paused && !this.#ended) this.#closed()
    })
  }

  probe(): void {
    if (this.#wsClosed || isReset(this.#socket)) this.destroy()
  }

  end(buffer?: Buffer): void {
    if (this.#ended) return
    if (buffer !== undefined) this.write(buffer)
    this.#close(1000)
  }

  destroy(): void {
    this.#ended = true
    this.#ws.terminate()
    if (this.#wsClosed) queueMicrotask(() => this.#closed())
  }

  setNoDelay(on: boolean): void {
    this.#socket.setNoDelay(on)
  }

  #onChunk(chunk: Buffer, pass: (frame: Buffer) => void): void {
    const frames = this.#frames
    if (frames.last !== null) return
    const data = frames.read(chunk)
    if (data.length > 0) this.onData(data)
    if (frames.text && !this.#ended) {
      this.#error ??= Object.assign(new Error('The client sent a text message [MQTT-6.0.0-1]'), {
        code: 'WS_ERR_TEXT_MESSAGE',
      })
      this.#close(1003)
    }
    if (frames.last !== null) pass(frames.last)
  }

  #onPing(data: Buffer): void {
    if (!this.#ended && this.#ws.bufferedAmount < PONG_BACKLOG_BYTES_MAX) this.#ws.pong(data)
  }

  /** Sends a Close frame with `status`, and waits a limited time for the peer's Close. */
  #close(status: number): void {
    this.onData = ignoreData
    this.#awaitClose()
    if (this.#wsClosed) return queueMicrotask(() => this.#closed())
    this.#ws.close(status)
    this.#ws.resume()
  }

  #awaitClose(): void {
    this.#ended = true
    this.#linger ??= setTimeout(() => this.#ws.terminate(), LINGER_MS).unref()
  }

  #closed(): void {
    this.#ended = true
    if (this.#linger !== null) clearTimeout(this.#linger)
    const { onClose } = this
    this.onData = ignoreData
    this.onDrain = ignoreDrain
    this.onClose = ignoreClose
    onClose(this.#error)
  }
}
