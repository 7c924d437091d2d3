import type { Server, Socket } from 'node:net'
import type { Clock } from '../../../base/time/clock.ts'
import type { ShellCounters } from './counters.ts'
import { FrameReader, frameOf } from './frames.ts'

export interface ExchangeServerOptions {
  clock: Clock
  counters: ShellCounters
  /** Maximum size in bytes of an encrypted gossip frame. */
  frameBytesMax: number
  /** Called for each request frame. Respond, now or later, by calling `answer` with the same `request` number. */
  onFrame: (request: number, bytes: Buffer, from: Socket) => void
}

export const CONNECTIONS_MAX = 64
/** Maximum connections per remote IP address, so that one machine cannot occupy all connections. */
export const CONNECTIONS_PER_ADDRESS_MAX = 16
/** Limit on the bytes buffered for incomplete frames, across all connections. */
const HELD_BYTES_MAX = 16 * 1_048_576
/** Maximum lifetime of an incoming gossip TCP connection. */
const CONNECTION_MS = 10_000

interface Connection {
  address: string
  /** Bytes buffered for this connection's partly received request frame. */
  heldBytes: number
}

/**
 * The server side of gossip over TCP. It reads one frame from each connection and writes one response. Connections,
 * memory and time are bounded, and no input makes it throw.
 */
export class ExchangeServer {
  readonly #options: ExchangeServerOptions
  readonly #sockets = new Map<Socket, Connection>()
  readonly #requests = new Map<number, Socket>()
  #request = 0

  constructor(server: Server, options: ExchangeServerOptions) {
    this.#options = options
    server.on('connection', (socket) => this.#accept(socket))
  }

  get connections(): number {
    return this.#sockets.size
  }

  /** Sends the response and closes the connection. If `bytes` is null, only closes it. */
  answer(request: number, bytes: Uint8Array | null): void {
    const socket = this.#requests.get(request)
    if (socket === undefined) return
    this.#requests.delete(request)
    if (bytes === null) socket.end()
    else socket.end(frameOf(bytes))
  }

  close(): void {
    for (const socket of this.#sockets.keys()) socket.destroy()
  }

  #accept(socket: Socket): void {
    const { counters, clock } = this.#options
    counters.connections++
    socket.on('error', () => {})
    const address = socket.remoteAddress ?? ''
    if (this.#sockets.size >= CONNECTIONS_MAX || this.#ofAddress(address) >= CONNECTIONS_PER_ADDRESS_MAX) {
      counters.connectionsRefused++
      socket.destroy()
      return
    }
    const cancel = clock.after(CONNECTION_MS, () => {
      counters.connectionsOverdue++
      socket.destroy()
    })
    const connection = { address, heldBytes: 0 }
    this.#sockets.set(socket, connection)
    this.#read(socket, connection)
    socket.on('close', () => {
      cancel()
      this.#sockets.delete(socket)
    })
  }

  #read(socket: Socket, connection: Connection): void {
    const { counters, frameBytesMax, onFrame } = this.#options
    const reader = new FrameReader(frameBytesMax)
    let request = 0
    socket.on('data', (chunk: Buffer) => {
      if (request !== 0) return
      const frame = reader.push(chunk)
      if (frame === null) {
        connection.heldBytes = reader.heldBytes
        return this.#checkHeld(socket, connection)
      }
      if (frame === 'oversized') {
        counters.oversized++
        socket.destroy()
        return
      }
      request = ++this.#request
      this.#requests.set(request, socket)
      connection.heldBytes = 0
      onFrame(request, frame, socket)
    })
    socket.on('close', () => {
      if (request === 0) counters.connectionsBroken++
      else this.#requests.delete(request)
    })
  }

  #checkHeld(socket: Socket, last: Connection): void {
    let heldBytes = 0
    for (const connection of this.#sockets.values()) heldBytes += connection.heldBytes
    if (heldBytes <= HELD_BYTES_MAX) return
    last.heldBytes = 0
    this.#options.counters.connectionsRefused++
    socket.destroy()
  }

  #ofAddress(address: string): number {
    let count = 0
    for (const connection of this.#sockets.values()) if (connection.address === address) count++
    return count
  }
}
