import { connect, isIP } from 'node:net'
import { connect as connectTls } from 'node:tls'
import type { Socket, SocketEvents } from './target.ts'

/** Only ends a hang. */
const CONNECT_MS_MAX = 30_000

export interface Endpoint {
  host: string
  port: number
  tls?: boolean
}

/** Opens real connections, and closes those that are left. */
export class Dialer {
  readonly #open = new Set<{ destroy(): void }>()

  /** Rejects with the system's error if the connection or its TLS handshake fails. */
  dial(endpoint: Endpoint, events: SocketEvents, process: string | null = null): Promise<Socket> {
    const { host, port, tls = false } = endpoint
    const tcp = connect({ host, port, noDelay: true })
    const stream = tls ? connectTls({ socket: tcp, host, ...(isIP(host) === 0 && { servername: host }) }) : tcp
    this.#open.add(stream)
    const closed = new Promise<void>((resolve) => stream.once('close', () => resolve()))
    void closed.then(() => this.#open.delete(stream))
    let hasLeft = false
    let written = Promise.resolve()
    const socket: Socket = {
      process,
      write: (bytes) => {
        if (stream.writable) written = new Promise((resolve) => stream.write(bytes, () => resolve()))
      },
      // The kernel has the bytes by then. Only on loopback does that mean that they have arrived.
      flushed: () => Promise.race([written, closed]),
      pause: () => void (hasLeft || stream.pause()),
      resume: () => void stream.resume(),
      end: () => {
        hasLeft = true
        // Closing with unread input would send a reset, so the rest is read and discarded.
        stream.end().resume()
      },
      reset: () => {
        // A socket cannot be reset while it is shutting down.
        if (!hasLeft && stream.writable) tcp.resetAndDestroy()
        hasLeft = true
        stream.destroy()
      },
    }
    return new Promise((resolve, reject) => {
      // A later error is followed by a close.
      for (const each of [tcp, stream]) each.on('error', reject)
      stream.setTimeout(CONNECT_MS_MAX, () => stream.destroy(new Error(`no response within ${CONNECT_MS_MAX} ms`)))
      stream.once(tls ? 'secureConnect' : 'connect', () => {
        stream.setTimeout(0)
        stream.on('data', (bytes: Buffer) => void (hasLeft || events.data(bytes)))
        stream.once('close', () => events.closed())
        resolve(socket)
      })
    })
  }

  close(): void {
    for (const stream of this.#open) stream.destroy()
  }
}
