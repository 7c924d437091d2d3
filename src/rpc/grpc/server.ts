import type { EventEmitter } from 'node:events'
import type { Http2Server, IncomingHttpHeaders, ServerHttp2Session, ServerHttp2Stream, Settings } from 'node:http2'
import { type AddressInfo, createServer, type Server as Listener, type Socket } from 'node:net'
import type {
  ChannelOptions,
  ConnectionInjector,
  Server,
  ServerDuplexStream,
  ServiceDefinition,
  UntypedServiceImplementation,
} from '@grpc/grpc-js'
import { assert } from '../../base/assert.ts'
import { BrokerError } from '../../base/errors.ts'
import { coverServer, FaultBoundary } from '../../base/net/fault-boundary.ts'
import { CallerMemory } from '../access/caller-memory.ts'
import { onReceived } from '../access/input-meter.ts'
import { UnauthenticatedConnections } from '../access/unauthenticated-connections.ts'
import type { AcceptWire } from '../link/transport.ts'
import { CONNECTION_BYTES, SOCKET_BYTES, streamBytesOf } from './call-memory.ts'
import { CHANNEL_OPTIONS, CONNECT, WINDOW_BYTES } from './connect.ts'
import { type PreSharedKey, preSharedKeyOf, type ServerCertificate, type TlsOptions } from './credentials.ts'
import { mayCall } from './expired-peers.ts'
import { grpc } from './library.ts'
import { TlsAcceptor, type TlsAcceptorOptions } from './tls-acceptor.ts'

export interface GrpcServerOptions extends TlsAcceptorOptions {
  host: string
  /** The TCP port to listen on. 0 picks a free port. */
  port: number
  accept: AcceptWire
  /** The gRPC services to serve in addition to the node-to-node links. */
  methods: ReadonlyMap<ServiceDefinition, UntypedServiceImplementation>
  /**
   * Handles calls to the gRPC services that are defined in proto/. They are served separately, because they have their
   * own authentication and message size limit.
   */
  router?: StreamRouter
  /** Maximum concurrent connections. Further ones are closed immediately. */
  connectionsMax: number
  /** Maximum unauthenticated RPC connections. Above it, an old one is closed. */
  unauthenticatedMax: number
  /** Is charged for unauthenticated connections and calls. Default: unlimited. */
  memory?: CallerMemory
}

/**
 * Lets another component handle the HTTP/2 streams of certain paths instead of grpc-js. It gets each stream before any
 * data is read.
 */
export interface StreamRouter {
  handles(path: string): boolean
  /** Returns what `handle` must wait for, or null. Until then, the call counts as unauthenticated. */
  prepare(headers: IncomingHttpHeaders): Promise<unknown> | null
  /** Handles a stream, and returns true if its caller is authenticated. */
  handle(stream: ServerHttp2Stream, headers: IncomingHttpHeaders): boolean
}

type Call = EventEmitter & { getPeer(): string }

const LOG_FIELDS = { listener: 'rpc' }
const STREAMS_MAX = 64
const SERVER_OPTIONS: ChannelOptions = {
  ...CHANNEL_OPTIONS,
  'grpc.max_concurrent_streams': STREAMS_MAX,
  // gRPC keepalive is needed for connections from external tools such as grpcurl. Other nodes send their own pings.
  'grpc.keepalive_time_ms': 20_000,
  'grpc.keepalive_timeout_ms': 10_000,
}
/** HTTP/2 settings. The frame size is large, so that each packet fits into one HTTP/2 frame. */
const SETTINGS: Settings = {
  maxConcurrentStreams: STREAMS_MAX,
  initialWindowSize: WINDOW_BYTES,
  maxFrameSize: 1024 * 1024,
}
/**
 * An HTTP/2 connection without streams is closed after this long. Other nodes open their stream immediately after
 * connecting.
 */
const IDLE_MS = 15_000
/**
 * After another node's gRPC stream has ended, that node has this long to close its HTTP/2 connection. Then the
 * connection is destroyed.
 */
const LINGER_MS = 1_000
/** gRPC's status UNAVAILABLE, for a peer that may only have its certificate renewed. */
const CERTIFICATE_REFUSAL = {
  ':status': 200,
  'content-type': 'application/grpc',
  'grpc-status': 14,
  'grpc-message': "the caller's certificate has expired, or is not valid yet",
}

/**
 * The RPC listener, which serves other nodes and standard gRPC tools on one port.
 *
 * It accepts connections itself and injects them into grpc-js, which cannot limit connections or TLS handshakes.
 */
export class GrpcServer {
  readonly #listener: Listener
  readonly #tls: TlsAcceptor
  readonly #options: GrpcServerOptions
  /** Created by the first connection, so that a node without peers does not load grpc-js. */
  #grpc: { server: Server; injector: ConnectionInjector } | null = null
  readonly #sockets = new Set<Socket>()
  readonly #unauthenticated: UnauthenticatedConnections
  readonly #memory: CallerMemory
  /** By peer: the functions that end the charges of its connection and of its links, once it has authenticated. */
  readonly #arrivals = new Map<string, Set<() => void>>()
  /** By peer: the function that sets the charge of its connection, until it has authenticated. */
  readonly #holds = new Map<string, (bytes: number) => void>()
  /** HTTP/2 sessions by remote `address:port`, the form that `call.getPeer()` returns. */
  readonly #sessions = new Map<string, ServerHttp2Session>()
  /**
   * The HTTP/2 sessions on which another node has opened its long-lived stream for node-to-node traffic (a link). Only
   * one such stream is allowed per session.
   */
  readonly #linked = new WeakSet<ServerHttp2Session>()

  private constructor(options: GrpcServerOptions, keys: readonly PreSharedKey[], listener: Listener) {
    const { connectionsMax, unauthenticatedMax } = options
    this.#options = options
    this.#listener = listener
    this.#memory = options.memory ?? new CallerMemory()
    this.#tls = new TlsAcceptor(options, keys, (socket) => this.#inject(socket))
    this.#unauthenticated = new UnauthenticatedConnections(unauthenticatedMax)
    coverServer(listener, options.log, LOG_FIELDS)
    listener.maxConnections = connectionsMax
    listener.on('connection', (socket: Socket) => {
      const peer = peerOf(socket)
      const hold = this.#memory.unauthenticated(socket.remoteAddress ?? '', socket)
      this.#arrivals.set(peer, new Set([() => hold(0)]))
      this.#holds.set(peer, hold)
      this.#sockets.add(socket)
      socket.on('close', () => {
        this.#sockets.delete(socket)
        hold(0)
        this.#endArrival(peer)
      })
      socket.on('error', () => {})
      this.#unauthenticated.add(peer, socket)
      hold(SOCKET_BYTES)
      this.#tls.accept(socket)
    })
    listener.on('error', () => {})
  }

  static async listen(options: GrpcServerOptions): Promise<GrpcServer> {
    const { host, port } = options
    const keys = await Promise.all(options.secrets.map(preSharedKeyOf))
    const listener = createServer()
    let server: GrpcServer
    try {
      server = new GrpcServer(options, keys, listener)
    } catch (cause) {
      const text = `Cannot load the RPC certificate: ${String(cause)}; the key, certificate and CA must be in PEM format`
      throw new BrokerError('CONFIG_INVALID', text, { cause })
    }
    return await new Promise((resolve, reject) => {
      listener.once('error', (cause) => {
        const text = `Cannot listen for other nodes on ${host}:${port}: ${cause.message}`
        reject(new BrokerError('UNAVAILABLE', text, { cause }))
      })
      listener.listen({ host, port, exclusive: true }, () => resolve(server))
    })
  }

  /** The port that the server is bound to. */
  get port(): number {
    return (this.#listener.address() as AddressInfo).port
  }

  /** Replaces the TLS certificates for connections that are accepted from now on. */
  useTls(tls: TlsOptions): void {
    this.#tls.useTls(tls)
  }

  useApiCertificate(certificate: ServerCertificate): void {
    this.#tls.useApiCertificate(certificate)
  }

  /** Stops listening and closes all connections. */
  close(): void {
    this.#listener.close()
    this.#grpc?.server.forceShutdown()
    for (const socket of this.#sockets) socket.destroy()
  }

  #inject(socket: Socket): void {
    try {
      this.#grpc ??= this.#createServer()
    } catch (error) {
      this.#options.handshakeLog?.error({ err: error }, 'Cannot start the gRPC server: closing an RPC connection')
      return void socket.destroy()
    }
    this.#grpc.injector.injectConnection(socket)
  }

  #createServer(): { server: Server; injector: ConnectionInjector } {
    const { accept, methods, router } = this.#options
    const server = new (grpc().Server)(SERVER_OPTIONS)
    const connect = (call: ServerDuplexStream<Buffer, Buffer>) => {
      const boundary = this.#cover(call)
      boundary.run(() => this.#acceptLink(call, accept, boundary))
    }
    server.addService({ Connect: CONNECT }, { Connect: connect })
    for (const [service, implementation] of methods) {
      const covered = Object.entries(implementation).map(([name, handle]) => [
        name,
        (...args: [call: Call]) => this.#cover(args[0]).run(() => Reflect.apply(handle, implementation, args)),
      ])
      server.addService(service, Object.fromEntries(covered))
    }
    const { injector, http2 } = openInjector(server)
    this.#tune(http2, router)
    return { server, injector }
  }

  /** A call needs its own boundary, because grpc-js delivers its messages from promises, and not in its stream's events. */
  #cover(call: Call): FaultBoundary {
    const peer = call.getPeer()
    const boundary = new FaultBoundary(this.#options.log, LOG_FIELDS, () => this.#sessions.get(peer)?.destroy())
    boundary.cover(call)
    return boundary
  }

  /** Configures the HTTP/2 behaviour that grpc-js has no options for. */
  #tune(http2: Http2Server, router: StreamRouter | undefined): void {
    coverServer(http2, this.#options.log, LOG_FIELDS)
    http2.updateSettings(SETTINGS)
    const streams = new WeakMap<ServerHttp2Session, number>()
    const count = (session: ServerHttp2Session, change: number) =>
      void streams.set(session, (streams.get(session) ?? 0) + change)
    http2.on('session', (session) => {
      const peer = peerOf(session.socket)
      this.#sessions.set(peer, session)
      session.on('close', () => this.#sessions.delete(peer))
      // Ignore protocol errors, such as bytes that are not HTTP/2. Node closes the connection.
      session.on('error', () => {})
      session.setTimeout(IDLE_MS, () => {
        if ((streams.get(session) ?? 0) === 0) session.destroy()
      })
      session.setLocalWindowSize(WINDOW_BYTES)
      this.#holds.get(peer)?.(CONNECTION_BYTES)
    })
    const handlers = http2.listeners('stream')
    http2.removeAllListeners('stream')
    http2.on('stream', (stream: ServerHttp2Stream, headers: IncomingHttpHeaders, ...more: unknown[]) => {
      const { session } = stream
      stream.on('error', () => {})
      // Ignore a stream that the peer has already reset, because grpc-js would throw when it tried to respond.
      if (session === undefined || stream.destroyed || stream.closed) return
      if (!mayCall(session.socket, headers[':path'] ?? ''))
        return stream.respond(CERTIFICATE_REFUSAL, { endStream: true })
      count(session as ServerHttp2Session, 1)
      stream.on('close', () => count(session as ServerHttp2Session, -1))
      if (!router?.handles(headers[':path'] ?? '')) {
        for (const handler of handlers) Reflect.apply(handler, http2, [stream, headers, ...more])
        return void this.#chargeUnauthenticated(stream, headers)
      }
      const peer = peerOf(session.socket)
      const route = (): void => {
        if (router.handle(stream, headers)) this.#endArrival(peer)
        // A refused call stays open until its caller ends it.
        if (stream.headersSent) this.#chargeUnauthenticated(stream, headers)
      }
      const preparing = router.prepare(headers)
      if (preparing === null) return route()
      const endCharge = this.#chargeUnauthenticated(stream, headers)
      const boundary = new FaultBoundary(this.#options.log, LOG_FIELDS, () => session.destroy())
      void preparing.then(() => {
        endCharge?.()
        if (!stream.destroyed && !stream.closed) boundary.run(route)
      })
    })
  }

  /**
   * Charges a call that no token pays for with all that it receives. A link is charged until its peer has authenticated.
   * Returns a function that ends the charge early.
   */
  #chargeUnauthenticated(stream: ServerHttp2Stream, headers: IncomingHttpHeaders): (() => void) | undefined {
    const socket = stream.session?.socket
    if (socket === undefined || stream.destroyed) return
    const hold = this.#memory.unauthenticated(socket.remoteAddress ?? '', stream)
    const arrival = headers[':path'] === CONNECT.path ? (this.#arrivals.get(peerOf(socket)) ?? new Set()) : null
    if (arrival !== null) this.#arrivals.set(peerOf(socket), arrival)
    let bytes = streamBytesOf(headers)
    const stopCounting = onReceived(stream, ({ length }) => hold((bytes += length)))
    const end = (): void => {
      stopCounting()
      hold(0)
      arrival?.delete(end)
    }
    arrival?.add(end)
    stream.once('close', end)
    hold(bytes)
    return end
  }

  /** Stops counting a connection as unauthenticated. */
  #endArrival(peer: string): void {
    this.#unauthenticated.remove(peer)
    for (const end of this.#arrivals.get(peer) ?? []) end()
    this.#arrivals.delete(peer)
    this.#holds.delete(peer)
  }

  #acceptLink(call: ServerDuplexStream<Buffer, Buffer>, accept: AcceptWire, boundary: FaultBoundary): void {
    let open = true
    const peer = call.getPeer()
    const session = this.#sessions.get(peer)
    // Allow another node only one stream per HTTP/2 connection. The limit on unauthenticated peers counts connections,
    // so extra streams would bypass it.
    if (session !== undefined && this.#linked.has(session)) return void call.end()
    if (session !== undefined) this.#linked.add(session)
    const end = () => {
      open = false
      call.end()
      // The other node's stream has ended, and it was the only stream on this HTTP/2 connection. Close the connection
      // too.
      setTimeout(() => session?.destroy(), LINGER_MS).unref()
    }
    const events = accept({
      // gRPC's backpressure is ignored, because the node-to-node protocol on this stream has its own credit-based flow
      // control.
      write: (packet) => {
        if (open) call.write(packet)
      },
      close: () => {
        if (open) end()
      },
      proven: () => {
        // From here on, the packets go to Raft and the other shared state.
        boundary.lift()
        this.#endArrival(peer)
      },
    })
    const closed = (reason: string) => {
      if (!open) return
      end()
      events.closed(reason)
    }
    call.on('data', (packet: Buffer) => {
      if (open) events.packet(packet)
    })
    call.on('error', (error) => closed(error.message))
    call.on('end', () => closed('ended by the peer'))
    call.on('close', () => closed('the stream was closed'))
  }
}

function peerOf(socket: Pick<Socket, 'remoteAddress' | 'remotePort'>): string {
  return `${socket.remoteAddress}:${socket.remotePort}`
}

/**
 * Creates a grpc-js connection injector, through which gRPC serves sockets that were accepted elsewhere. Also returns
 * the injector's HTTP/2 server, which must be read from a private field of grpc-js.
 */
export function openInjector(server: Server): { injector: ConnectionInjector; http2: Http2Server } {
  const injector = server.createConnectionInjector(grpc().ServerCredentials.createInsecure())
  const { http2Servers } = server as unknown as { http2Servers?: Map<Http2Server, unknown> }
  const http2 = http2Servers?.keys().next().value
  assert(http2 !== undefined, 'Unsupported version of @grpc/grpc-js: its HTTP/2 server was not found')
  return { injector, http2 }
}
