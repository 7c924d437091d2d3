import type { Server } from 'node:http'
import type { Socket } from 'node:net'
import { Server as TlsServer } from 'node:tls'
import { pipelineOf, RequestPipeline } from '../base/net/http-pipelining.ts'
import { FairPool, type Holder, type Share } from '../rpc/access/fair-pool.ts'
import { UnauthenticatedConnections } from '../rpc/grpc/unauthenticated-connections.ts'

/** Maximum authenticated connections. Half as many again may be unauthenticated. */
const CONNECTIONS_MAX = 8_192
/** Maximum consecutive pipelined requests of a connection that has not authenticated. */
const ANONYMOUS_PIPELINED_MAX = 128

interface Connection {
  key: string | null
  share: Share | null
}

/** Limits the HTTP server's connections. Each is charged to the holder of its latest authenticated request. */
export class Connections {
  readonly #unauthenticated: UnauthenticatedConnections
  readonly #pool: FairPool
  readonly #open = new WeakMap<Socket, Connection>()

  /** @param filesMax the process's open file limit, most of which MQTT clients and the store need */
  constructor(server: Server, filesMax: number) {
    const capacity = Math.min(CONNECTIONS_MAX, Math.floor(filesMax / 4))
    this.#unauthenticated = new UnauthenticatedConnections(capacity / 2)
    this.#pool = new FairPool({
      capacity,
      reserve: Math.ceil(capacity / 8),
      preemptible: true,
      refusal: 'Too many API connections are open on this node: reuse or close some',
    })
    server.on('connection', (socket: Socket) => {
      const peer = peerOf(socket)
      socket.once('close', () => this.#unauthenticated.remove(peer))
      this.#unauthenticated.add(peer, socket)
    })
    server.on(server instanceof TlsServer ? 'secureConnection' : 'connection', (socket) => new RequestPipeline(socket))
  }

  /** True if a connection without a token has pipelined so many requests that it is closed after this one. */
  isFlooding(socket: Socket): boolean {
    return (pipelineOf(socket)?.pipelined ?? 0) >= ANONYMOUS_PIPELINED_MAX && this.#connectionOf(socket).key === null
  }

  /** Charges the connection to `holder`, or throws OVERLOADED. */
  charge(socket: Socket, holder: Holder): void {
    const connection = this.#connectionOf(socket)
    if (connection.key === holder.key) return
    const share = this.#pool.take(holder, 1, () => socket.destroy())
    if (connection.share === null) this.#unauthenticated.remove(peerOf(socket))
    connection.share?.release()
    connection.share = share
    connection.key = holder.key
  }

  #connectionOf(socket: Socket): Connection {
    const known = this.#open.get(socket)
    if (known !== undefined) return known
    const connection: Connection = { key: null, share: null }
    this.#open.set(socket, connection)
    socket.once('close', () => connection.share?.release())
    return connection
  }
}

function peerOf({ remoteAddress, remotePort }: Socket): string {
  return `${remoteAddress}:${remotePort}`
}
