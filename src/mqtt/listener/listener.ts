import { createServer, type Server, Socket } from 'node:net'
import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetricSource } from '../../base/metrics.ts'
import { TokenBucket } from '../../base/token-bucket.ts'
import type { Admission } from './admission.ts'
import { CertificateReloader } from './certificate-reloader.ts'
import { type Credentials, tenantOf } from './certificates.ts'
import type {
  ConnectionHandler,
  Listener,
  ListenerCounters,
  ListenerOptions,
  ListenerType,
  RevocationCheck,
  StageContext,
  Transport,
} from './contract.ts'
import { HandleTransport } from './handle-transport.ts'
import type { Handoff } from './handoff.ts'
import { type HandshakeFailure, type Origin, type Outcome, plainAddress, quoted } from './handshake.ts'
import { type Handle, hookAccept, peerOf, setKeepAlive, socketOf } from './node-internals.ts'
import { SocketTransport } from './socket-transport.ts'
import { Stages } from './stages.ts'
import type { Port } from './tls-offload/messages.ts'
import type { Offload } from './tls-offload/offload.ts'
import { clearUnixPath } from './unix-path.ts'

/** TCP keep-alive idle time. It detects dead peers that have disabled MQTT keep-alive. */
const TCP_KEEPALIVE_SECONDS = 60
/** On Linux, an accepted socket has the keep-alive settings of the listening socket. That saves four system calls. */
const INHERITS_KEEPALIVE = process.platform === 'linux'
const ERROR_LOG_MS = 10_000
const nothing = () => {}
const immediately = (accept: () => void) => accept()

/**
 * Log messages for failed handshakes. Each kind of failure has its own text, so that the log's rate limit for one kind
 * does not hide the others.
 */
const FAILURE_MESSAGES: Record<HandshakeFailure, string> = {
  proxyMalformed: 'PROXY protocol handshake failed',
  tlsFailed: 'TLS handshake failed',
  httpRefused: 'WebSocket handshake failed',
  handshakeTimeouts: 'Handshake timed out',
  handshakeAborted: 'Handshake aborted',
}

export interface ListenerContext extends StageContext {
  /**
   * The logger for refused connections and failed handshakes. Each one logs a warning, so the logger must be rate
   * limited.
   */
  logger: Logger
  /**
   * Admission control for new connections, which enforces the node-wide limits. All listeners of the process share it.
   */
  admission: Admission
  /**
   * Maximum new connections per second on each listener, with one second of burst. Further ones are closed immediately.
   */
  connectionRatePerSecond: number
  /** Moves new TLS clients to child processes when many connect at once. By default, this thread serves all of them. */
  offload?: Pick<Offload, 'take'> | null
  /**
   * Set if the node's main process passes accepted connections to worker processes. If omitted, this process both
   * accepts and serves them.
   */
  handoff?: Handoff | undefined
  /** Interval between checks for changed certificate files. Default 10 s. */
  certificateCheckMs?: number
  /**
   * Lets the node delay the setup of a newly accepted socket: it calls `accept` when the socket's turn has come. By
   * default, sockets are set up immediately.
   */
  pace?: (accept: () => void) => void
  /** Whether the listener may use undocumented Node.js internals (`node-internals.ts`). Default true. */
  bareHandles?: boolean
}

/**
 * One listening port. Each accepted socket passes the connection limits and then the PROXY, TLS and WebSocket stages
 * that apply. The resulting transport goes to the handler.
 */
export class OpenListener implements Listener {
  readonly name: string
  readonly type: ListenerType
  readonly counters: ListenerCounters = emptyCounters()
  readonly #options: ListenerOptions
  readonly #context: ListenerContext
  readonly #handler: ConnectionHandler
  readonly #server: Server
  #bucket: TokenBucket
  #connectionsMax: number | null
  #stages: Stages | null = null
  /** The listener's TLS state, or null if it does not use TLS. */
  #tls: Port | null = null
  #certificates: CertificateReloader | null = null
  #errorLoggedAtMs = Number.NEGATIVE_INFINITY
  #closed = false
  readonly #onSocketClosed = () => this.#release()
  readonly #outcome: Outcome = { opened: this.#opened.bind(this), failed: this.#failed.bind(this) }

  constructor(options: ListenerOptions, handler: ConnectionHandler, context: ListenerContext) {
    this.name = options.name
    this.type = options.type
    this.#options = options
    this.#handler = handler
    this.#context = context
    this.#bucket = new TokenBucket(context.connectionRatePerSecond, context.clock.monotonic())
    this.#connectionsMax = options.connectionsMax
    this.#server = createServer({ pauseOnConnect: true, noDelay: true })
  }

  /** Starts listening. Rejects with CONFIG_INVALID if that is not possible with the configured options. */
  async open(): Promise<void> {
    const { type, tls, path, name } = this.#options
    if (type === 'tls' || type === 'wss') {
      const { clock, logger, certificateCheckMs: everyMs } = this.#context
      const endpoint = `mqtt.listeners.${name}`
      this.#certificates = await CertificateReloader.open({
        endpoint,
        files: tls,
        clock,
        logger,
        everyMs,
        counters: this.counters,
      })
      this.#use(this.#certificates.current)
      this.#certificates.watch((credentials) => this.#use(credentials))
    }
    this.#stages = new Stages(this.#options, this.#context, this.#tls?.credentials ?? null)
    if (this.#context.handoff?.role === 'adopts') return
    if (type === 'unix') {
      if (path === null) throw this.#refuse('path: is required for type unix: the path of the socket file')
      await clearUnixPath(name, path)
    }
    await this.#listen()
  }

  get port(): number {
    const address = this.#server.address()
    return address !== null && typeof address === 'object' ? address.port : 0
  }

  get address(): string {
    const { type, host, path } = this.#options
    if (type === 'unix') return path!
    return host.includes(':') ? `[${host}]:${this.port}` : `${host}:${this.port}`
  }

  get certificates(): MetricSource | null {
    return this.#certificates
  }

  get revocations(): RevocationCheck | null {
    return this.#certificates?.current.revocations ?? null
  }

  async reloadCertificates(): Promise<void> {
    await this.#certificates?.reload()
  }

  async refreshCertificates(files: ListenerOptions['tls']): Promise<boolean> {
    return (await this.#certificates?.refresh(files)) ?? false
  }

  setLimits(connectionsMax: number | null, connectionRatePerSecond: number): void {
    this.#connectionsMax = connectionsMax
    if (connectionRatePerSecond === this.#bucket.perSecond) return
    this.#bucket = new TokenBucket(connectionRatePerSecond, this.#context.clock.monotonic())
  }

  adopt(handle: Handle): void {
    if (!this.#closed) return this.#onHandle(handle)
    handle.close()
    this.#release()
  }

  async close(): Promise<void> {
    if (this.#closed) return
    this.#closed = true
    this.#certificates?.stop()
    // Closing the server frees the port immediately. The close callback is not used, because it would wait for every
    // open connection.
    this.#server.close()
    this.#stages?.abort()
    await new Promise<void>((resolve) => setImmediate(resolve))
  }

  #use(credentials: Credentials): void {
    const { handshakeTimeoutMs, handshakesMax } = this.#context
    this.#stages?.use(credentials)
    const limits = { handshakeTimeoutMs, handshakesMax }
    this.#tls = { options: this.#options, limits, credentials: { ...credentials, revocations: undefined } }
  }

  #listen(): Promise<void> {
    const { type, host, port, path, backlog } = this.#options
    const server = this.#server
    server.on('connection', (socket) => this.#onConnection(socket))
    return new Promise((resolve, reject) => {
      server.once('error', (error: NodeJS.ErrnoException) => reject(this.#explain(error)))
      server.listen(type === 'unix' ? { path: path!, backlog } : { host, port, backlog }, () => {
        server.removeAllListeners('error')
        server.on('error', (error) => this.#onAcceptError(error))
        if (this.#context.bareHandles !== false) {
          const { pace = immediately } = this.#context
          if (INHERITS_KEEPALIVE) setKeepAlive(server, TCP_KEEPALIVE_SECONDS)
          hookAccept(server, {
            pace,
            admit: (handle) => this.#admit(handle),
            accepted: (handle) => this.#dispatch(handle),
          })
        }
        resolve()
      })
    })
  }

  /** True if the raw socket carries MQTT, without TLS or WebSocket. */
  get #readsDirectly(): boolean {
    return this.type === 'tcp' || this.type === 'unix'
  }

  /**
   * Accepts a connection through the public `net.Socket` API. Used when the undocumented Node.js internals are not
   * available.
   */
  #onConnection(socket: Socket): void {
    if (!this.#admit(socket)) {
      socket.destroy()
      return
    }
    if (this.type !== 'unix') socket.setKeepAlive(true, TCP_KEEPALIVE_SECONDS * 1000)
    this.#onSocket(socket)
  }

  #dispatch(handle: Handle): void {
    const { handoff } = this.#context
    if (handoff?.role !== 'accepts') return this.#onHandle(handle)
    handoff.dispatch({ listener: this.name, handle, serve: () => this.adopt(handle), release: this.#onSocketClosed })
  }

  #onHandle(handle: Handle): void {
    handle.setNoDelay?.(true)
    if (!INHERITS_KEEPALIVE) handle.setKeepAlive?.(true, TCP_KEEPALIVE_SECONDS)
    if (this.#offloads(handle)) return
    if (!this.#readsDirectly) return this.#onSocket(socketOf(handle))
    const peer = peerOf(handle)
    const origin = this.#originOf(peer.address, peer.port)
    const transport = new HandleTransport(handle, this.#onSocketClosed)
    if (this.#options.proxyProtocol === 'off') this.#serve(origin, transport)
    else this.#begin(origin, transport.toSocket(), transport)
  }

  /**
   * When many clients connect at once, hands the socket to a child process that terminates TLS. Returns true if it did.
   */
  #offloads(handle: Handle): boolean {
    const port = this.#tls
    const { offload } = this.#context
    if (port === null || !offload?.take({ port, handle, outcome: this.#outcome, released: this.#onSocketClosed }))
      return false
    this.counters.handshaking++
    return true
  }

  #onSocket(socket: Socket): void {
    socket.on('error', nothing)
    socket.once('close', this.#onSocketClosed)
    const origin = this.#originOf(socket.remoteAddress, socket.remotePort)
    const transport = this.#readsDirectly ? new SocketTransport() : null
    transport?.attach(socket)
    if (transport !== null && this.#options.proxyProtocol === 'off') this.#serve(origin, transport)
    else this.#begin(origin, socket, transport)
  }

  /** Applies the connection limits. Returns true if the socket is accepted and now counts as open. */
  #admit(client: Handle | Socket): boolean {
    const { admission, clock, handoff } = this.#context
    const isNodeFull =
      admission.open >= admission.connectionsMax || (handoff?.role === 'accepts' && handoff.isFull(admission.open))
    if (isNodeFull || this.counters.open >= (this.#connectionsMax ?? Infinity)) {
      this.counters.refusedConnections++
      const reason = isNodeFull
        ? `the node has ${admission.open} connections (mqtt.limits.connectionsMax, or the open file limit)`
        : `the listener has ${this.counters.open} connections (mqtt.listeners.${this.name}.connectionsMax)`
      this.#logRefusal(client, reason, 'Connection refused: connection limit reached')
      return false
    }
    if (this.#closed || !this.#bucket.tryTakeLazily(clock.monotonic())) {
      this.counters.refusedRate++
      const reason = `more than ${this.#bucket.perSecond} new connections per second (mqtt.limits.connectionRatePerSecond)`
      this.#logRefusal(client, reason, 'Connection refused: connection rate limit reached')
      return false
    }
    this.counters.accepted++
    this.counters.open++
    admission.open++
    return true
  }

  #logRefusal(client: Handle | Socket, reason: string, message: string): void {
    if (this.#closed) return
    const address = plainAddress(client instanceof Socket ? client.remoteAddress : peerOf(client).address)
    this.#context.logger.warn({ listener: this.name, address, reason }, message)
  }

  #originOf(address: string | undefined, remotePort = 0): Origin {
    const acceptedAtMs = this.#context.clock.monotonic()
    return { acceptedAtMs, remoteAddress: plainAddress(address), remotePort, certificate: null }
  }

  #serve(origin: Origin, transport: SocketTransport): void {
    this.#handOver(origin, transport)
    transport.start()
  }

  #begin(origin: Origin, socket: Socket, transport: SocketTransport | null): void {
    this.counters.handshaking++
    this.#stages!.begin({ socket, transport, ...origin }, this.#outcome)
  }

  #opened(transport: Transport, origin: Origin): void {
    const { certificate, remoteAddress } = origin
    const problem = certificate && this.revocations?.problemOf(certificate)
    if (problem) {
      transport.destroy()
      return this.#failed('tlsFailed', remoteAddress, `${problem}: subject ${quoted(certificate.commonName)}`)
    }
    this.counters.handshaking--
    // Discard the connection if this listener has closed while a TLS child process was performing the handshake.
    if (this.#closed) transport.destroy()
    else this.#handOver(origin, transport)
  }

  #failed(failure: HandshakeFailure, address: string, reason: string | null): void {
    this.counters.handshaking--
    this.counters[failure]++
    if (reason === null || this.#closed) return
    this.#context.logger.warn({ listener: this.name, address, reason }, FAILURE_MESSAGES[failure])
  }

  #handOver({ remoteAddress, remotePort, certificate, acceptedAtMs }: Origin, transport: Transport): void {
    this.#handler(transport, {
      listener: this.name,
      type: this.type,
      remoteAddress,
      remotePort,
      secure: this.#tls !== null,
      certificate,
      certificateTenant: tenantOf(certificate, this.#options.tls.tenantFromCert),
      acceptedAtMs,
    })
  }

  #release(): void {
    const { handoff } = this.#context
    if (handoff?.role === 'adopts') return handoff.released(this.name)
    this.counters.open--
    this.#context.admission.open--
  }

  #onAcceptError(error: Error): void {
    this.counters.acceptErrors++
    const now = this.#context.clock.monotonic()
    if (now - this.#errorLoggedAtMs < ERROR_LOG_MS) return
    this.#errorLoggedAtMs = now
    this.#context.logger.warn({ listener: this.name, error: error.message }, 'Cannot accept an MQTT connection')
  }

  #explain(error: NodeJS.ErrnoException): BrokerError {
    const { type, host, port, path } = this.#options
    const place = type === 'unix' ? `"${path}"` : `${host}:${port}`
    const option = type === 'unix' ? 'path' : 'port'
    switch (error.code) {
      case 'EADDRINUSE':
        return this.#refuse(`${option}: ${place} is in use; stop what listens there, or choose another`, error)
      case 'EACCES':
      case 'EPERM':
        return this.#refuse(`${option}: no permission to listen on ${place}; choose another`, error)
      case 'EADDRNOTAVAIL':
        return this.#refuse(`host: "${host}" is not an address of this machine`, error)
      case 'ENOTFOUND':
      case 'EAI_AGAIN':
        return this.#refuse(`host: "${host}" cannot be resolved`, error)
      default:
        return this.#refuse(`${option}: cannot listen on ${place}: ${error.code ?? error.message}`, error)
    }
  }

  #refuse(problem: string, cause?: Error): BrokerError {
    return new BrokerError('CONFIG_INVALID', `mqtt.listeners.${this.name}.${problem}`, { cause })
  }
}

function emptyCounters(): ListenerCounters {
  return {
    accepted: 0,
    open: 0,
    handshaking: 0,
    refusedRate: 0,
    refusedConnections: 0,
    acceptErrors: 0,
    proxyMalformed: 0,
    tlsFailed: 0,
    httpRefused: 0,
    handshakeTimeouts: 0,
    handshakeAborted: 0,
    certificateExpiresAtMs: 0,
    certificateReloads: 0,
    certificateReloadsFailed: 0,
  }
}
