import type { Server, ServerResponse } from 'node:http'
import type { Socket } from 'node:net'
import { Server as TlsServer } from 'node:tls'
import { pipelineOf, RequestPipeline } from '../base/net/http-pipelining.ts'
import type { CallerMemory, Charge } from '../rpc/access/caller-memory.ts'
import { FairPool, type Holder, type Share } from '../rpc/access/fair-pool.ts'
import { InputMeter } from '../rpc/access/input-meter.ts'
import { UnauthenticatedConnections } from '../rpc/access/unauthenticated-connections.ts'

/** Maximum authenticated connections. Half as many again may be unauthenticated. */
const CONNECTIONS_MAX = 8_192
/** Maximum consecutive pipelined requests of a connection that has not authenticated. */
const ANONYMOUS_PIPELINED_MAX = 128
/** The memory of an idle connection with its parser. With TLS, OpenSSL holds the second amount outside the heap. */
const CONNECTION_BYTES = 6 * 1024
const TLS_BYTES = 24 * 1024

interface Connection {
  key: string | null
  share: Share | null
  charge: Charge | null
  readonly input: InputMeter
}

/** Limits the HTTP server's connections. Each is charged to the holder of its latest authenticated request. */
export class Connections {
  readonly #unauthenticated: UnauthenticatedConnections
  readonly #pool: FairPool
  readonly #memory: CallerMemory
  readonly #bytes: number
  readonly #open = new WeakMap<Socket, Connection>()
  /** By peer, because TLS wraps the accepted socket: the function that stops counting it as unauthenticated. */
  readonly #arrivals = new Map<string, () => void>()

  /** @param filesMax the process's open file limit, most of which MQTT clients and the store need */
  constructor(server: Server, filesMax: number, memory: CallerMemory) {
    const capacity = Math.min(CONNECTIONS_MAX, Math.floor(filesMax / 4))
    const isTls = server instanceof TlsServer
    this.#memory = memory
    this.#bytes = CONNECTION_BYTES + (isTls ? TLS_BYTES : 0)
    this.#unauthenticated = new UnauthenticatedConnections(capacity / 2)
    this.#pool = new FairPool({
      capacity,
      reserve: Math.ceil(capacity / 8),
      preemptible: true,
      refusal: 'Too many API connections are open on this node: reuse or close some',
    })
    server.on('connection', (socket: Socket) => this.#onAccepted(socket))
    server.on(isTls ? 'secureConnection' : 'connection', (socket: Socket) => this.#onOpened(socket))
    server.prependListener('request', (request, response) => this.inputOf(request.socket)?.began(request, response))
  }

  /** True if a connection without a token has pipelined so many requests that it is closed after this one. */
  isFlooding(socket: Socket): boolean {
    return (pipelineOf(socket)?.pipelined ?? 0) >= ANONYMOUS_PIPELINED_MAX && this.#open.get(socket)?.key === null
  }

  inputOf(socket: Socket): InputMeter | undefined {
    return this.#open.get(socket)?.input
  }

  /**
   * Charges the connection to `holder`, or throws OVERLOADED. It is not closed for its memory until `response` has ended,
   * because the request has its own charge, which decides whether it can be evicted.
   */
  charge(socket: Socket, holder: Holder, response: ServerResponse): void {
    const connection = this.#open.get(socket)
    if (connection === undefined) return
    if (connection.key !== holder.key) this.#transfer(socket, connection, holder)
    const charge = connection.charge!
    charge.pin()
    response.once('close', () => charge.unpin())
  }

  #transfer(socket: Socket, connection: Connection, holder: Holder): void {
    const destroy = (): void => void socket.destroy()
    const share = this.#pool.take(holder, 1, destroy)
    try {
      const charge = this.#memory.take(holder, this.#bytes, destroy)
      release(connection)
      Object.assign(connection, { key: holder.key, share, charge })
    } catch (error) {
      share.release()
      throw error
    }
    this.#arrivals.get(peerOf(socket))?.()
  }

  #onAccepted(socket: Socket): void {
    const peer = peerOf(socket)
    const hold = this.#memory.unauthenticated(socket.remoteAddress ?? '', socket)
    const end = (): void => {
      hold(0)
      this.#unauthenticated.remove(peer)
      this.#arrivals.delete(peer)
    }
    socket.once('close', end)
    this.#arrivals.set(peer, end)
    this.#unauthenticated.add(peer, socket)
    hold(this.#bytes)
  }

  #onOpened(socket: Socket): void {
    const hold = this.#memory.unauthenticated(socket.remoteAddress ?? '', socket)
    const input = new InputMeter(socket, new RequestPipeline(socket), hold)
    const connection: Connection = { key: null, share: null, charge: null, input }
    this.#open.set(socket, connection)
    socket.once('close', () => release(connection))
  }
}

function release({ share, charge }: Connection): void {
  share?.release()
  charge?.release()
}

function peerOf({ remoteAddress, remotePort }: Socket): string {
  return `${remoteAddress}:${remotePort}`
}
