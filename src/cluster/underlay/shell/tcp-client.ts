import { connect, type Socket } from 'node:net'
import type { Clock } from '../../../base/time/clock.ts'
import type { Endpoint } from './addresses.ts'
import { FrameReader, frameOf } from './frames.ts'

export interface OutgoingExchange {
  to: Endpoint
  /** The bytes of the gossip request to send over TCP, already encrypted. */
  bytes: Uint8Array
  answered: boolean
  timeoutMs: number
  /** Extends the timeout if the connection has been established by then. */
  graceMs?: number
  onConnect?(): void
}

export interface ExchangeClientOptions {
  clock: Clock
  frameBytesMax: number
  /** The source address to bind. If undefined, the kernel chooses. */
  localAddress: string | undefined
}

/**
 * Why an exchange got no response. The connection was `refused`, had no route (`unreachable`) or ran into the `timeout`.
 * Or it was established, and then stayed `silent` or was `closed`.
 */
export type ExchangeFailure = 'refused' | 'unreachable' | 'timeout' | 'silent' | 'closed'

/** Maximum number of concurrent outgoing connections. */
export const EXCHANGES_MAX = 64

/** The client side of gossip over TCP. Each exchange opens a connection, sends one frame, and optionally reads one. */
export class ExchangeClient {
  readonly #options: ExchangeClientOptions
  readonly #sockets = new Set<Socket>()

  constructor(options: ExchangeClientOptions) {
    this.#options = options
  }

  /**
   * Starts a gossip exchange over TCP and calls `ended` once: with the response, or with null after a failure, a
   * timeout or if none was expected. Returns false, without calling it, if too many exchanges are in flight.
   */
  begin(
    exchange: OutgoingExchange,
    ended: (bytes: Buffer | null | 'oversized', failure: ExchangeFailure) => void,
  ): boolean {
    if (this.#sockets.size >= EXCHANGES_MAX) return false
    const { clock, frameBytesMax, localAddress } = this.#options
    const { to, bytes, answered, timeoutMs, graceMs = 0, onConnect } = exchange
    const socket = connect({ ...to, ...(localAddress !== undefined && { localAddress }), noDelay: true })
    this.#sockets.add(socket)
    const reader = new FrameReader(frameBytesMax)
    let result: Buffer | null | 'oversized' = null
    let failure: ExchangeFailure = 'unreachable'
    const destroy = () => {
      failure = socket.connecting ? 'timeout' : 'silent'
      socket.destroy()
    }
    let cancel = clock.after(timeoutMs, () => {
      if (socket.connecting || graceMs === 0) destroy()
      else cancel = clock.after(graceMs, destroy)
    })
    socket.on('error', ({ code }: NodeJS.ErrnoException) => {
      if (code === 'ECONNREFUSED') failure = 'refused'
    })
    socket.on('connect', () => {
      failure = 'closed'
      if (answered) socket.write(frameOf(bytes))
      else socket.end(frameOf(bytes))
      if (graceMs > 0) onConnect?.()
    })
    socket.on('data', (chunk: Buffer) => {
      if (!answered || result !== null) return
      result = reader.push(chunk)
      if (result !== null) socket.destroy()
    })
    socket.on('close', () => {
      cancel()
      this.#sockets.delete(socket)
      ended(result, failure)
    })
    return true
  }

  close(): void {
    for (const socket of this.#sockets) socket.destroy()
  }
}
