import { createServer, type Server, type Socket } from 'node:net'
import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import { type Admission, TokenBucket } from './admission.ts'
import { type Credentials, loadCredentials, tenantOf, watchCertificates } from './certificates.ts'
import type {
  ConnectionHandler,
  Listener,
  ListenerCounters,
  ListenerOptions,
  ListenerType,
  StageContext,
  Transport,
} from './contract.ts'
import { type Handle, hookAccept, socketOf } from './handle.ts'
import { HandleTransport } from './handle-transport.ts'
import { type HandshakeFailure, type Origin, type Outcome, plainAddress } from './handshake.ts'
import type { Port } from './offload/messages.ts'
import type { Offload } from './offload/offload.ts'
import { SocketTransport } from './socket-transport.ts'
import { Stages } from './stages.ts'
import { clearUnixPath } from './unix-path.ts'

/** The kernel asks a silent peer whether it is still there: a client without keep-alive may have gone for ever. */
const TCP_KEEPALIVE_SECONDS = 60
const ERROR_LOG_MS = 10_000
const nothing = () => {}
const atOnce = (accept: () => void) => accept()

export interface ListenerContext extends StageContext {
  logger: Logger
  /** Shared by all listeners of the process. */
  admission: Admission
  /** New connections a second on each listener, with a burst of one second; the others are closed at once. */
  connectionRatePerSecond: number
  /** Takes TLS clients that come in a rush. Default: this thread serves all. */
  offload?: Pick<Offload, 'take'> | null
  /** How often certificate files are looked at; default 10 s. */
  certificateCheckMs?: number
  /** Runs it as soon as there is time for another connection. Default: at once. */
  pace?: (accept: () => void) => void
  /** False: none of Node's internals (`handle.ts`). Default true. */
  bareHandles?: boolean
}

/**
 * One open port. Each accepted socket passes, as its type needs: limits, PROXY header, TLS, WebSocket; what comes out
 * is a transport for the handler.
 */
export class OpenListener implements Listener {
  readonly name: string
  readonly type: ListenerType
  readonly counters: ListenerCounters = emptyCounters()
  readonly #options: ListenerOptions
  readonly #context: ListenerContext
  readonly #handler: ConnectionHandler
  readonly #server: Server
  readonly #bucket: TokenBucket
  #stages: Stages | null = null
  /** Null: without TLS. */
  #tls: Port | null = null
  #endCertificateWatch = nothing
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
    this.#server = createServer({ pauseOnConnect: true, noDelay: true })
  }

  /** Rejects with CONFIG_INVALID where the listener cannot be opened as it is written. */
  async open(): Promise<void> {
    const { type, tls, path, name } = this.#options
    if (type === 'tls' || type === 'wss') {
      const credentials = await loadCredentials(`mqtt.listeners.${name}`, tls)
      this.#note(credentials)
      const { clock, logger, certificateCheckMs: everyMs } = this.#context
      this.#endCertificateWatch = watchCertificates(tls, credentials.stamp, { name, clock, logger, everyMs }, () =>
        this.reloadCertificates(),
      )
    }
    this.#stages = new Stages(this.#options, this.#context, this.#tls?.credentials ?? null)
    if (type === 'unix') {
      if (path === null) throw this.#refuse('path: is needed with type unix: the file of the socket')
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

  async reloadCertificates(): Promise<void> {
    if (this.#tls === null) return
    try {
      const credentials = await loadCredentials(`mqtt.listeners.${this.name}`, this.#options.tls)
      this.#stages!.use(credentials)
      this.#note(credentials)
    } catch (error) {
      this.counters.certificateReloadsFailed++
      throw error
    }
    this.counters.certificateReloads++
  }

  async close(): Promise<void> {
    if (this.#closed) return
    this.#closed = true
    this.#endCertificateWatch()
    // The port is free at once. Node's own callback would wait for every open connection.
    this.#server.close()
    this.#stages?.abort()
    await new Promise<void>((resolve) => setImmediate(resolve))
  }

  // The way of a connection, in order.

  #note(credentials: Credentials): void {
    const { clock, logger, handshakeTimeoutMs, handshakesMax } = this.#context
    const { expiresAtMs } = credentials
    this.#tls = { options: this.#options, limits: { handshakeTimeoutMs, handshakesMax }, credentials }
    this.counters.certificateExpiresAtMs = expiresAtMs
    if (expiresAtMs > clock.now()) return
    const ended = new Date(expiresAtMs).toISOString()
    logger.warn({ listener: this.name, ended }, 'The certificate has ended, and clients refuse it: replace its files')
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
          const { pace = atOnce } = this.#context
          hookAccept(server, { pace, admit: () => this.#admit(), accepted: (handle) => this.#onHandle(handle) })
        }
        resolve()
      })
    })
  }

  /** True where the accepted socket itself carries MQTT. */
  get #readsDirectly(): boolean {
    return this.type === 'tcp' || this.type === 'unix'
  }

  /** Where Node's internals are not to be had. */
  #onConnection(socket: Socket): void {
    if (!this.#admit()) {
      socket.destroy()
      return
    }
    if (this.type !== 'unix') socket.setKeepAlive(true, TCP_KEEPALIVE_SECONDS * 1000)
    this.#onSocket(socket)
  }

  #onHandle(handle: Handle): void {
    handle.setNoDelay?.(true)
    handle.setKeepAlive?.(true, TCP_KEEPALIVE_SECONDS)
    if (this.#offloads(handle)) return
    if (!this.#readsDirectly) return this.#onSocket(socketOf(handle))
    const peer: { address?: string; port?: number } = {}
    handle.getpeername?.(peer)
    const origin = this.#originOf(peer.address, peer.port)
    const transport = new HandleTransport(handle, this.#onSocketClosed)
    if (this.#options.proxyProtocol === 'off') this.#serve(origin, transport)
    else this.#begin(origin, transport.toSocket(), transport)
  }

  /** True: another process serves it. */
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

  /** True: it counts as open from now on. */
  #admit(): boolean {
    const { admission, clock } = this.#context
    const { connectionsMax } = this.#options
    if (admission.open >= admission.connectionsMax || this.counters.open >= (connectionsMax ?? Infinity)) {
      this.counters.refusedConnections++
      return false
    }
    if (this.#closed || !this.#bucket.take(clock.monotonic())) {
      this.counters.refusedRate++
      return false
    }
    this.counters.accepted++
    this.counters.open++
    admission.open++
    return true
  }

  #originOf(address: string | undefined, remotePort = 0): Origin {
    const acceptedAtMs = this.#context.clock.monotonic()
    return { acceptedAtMs, remoteAddress: plainAddress(address), remotePort, certificate: null }
  }

  #serve(origin: Origin, transport: SocketTransport): void {
    this.#hand(origin, transport)
    transport.start()
  }

  #begin(origin: Origin, socket: Socket, transport: SocketTransport | null): void {
    this.counters.handshaking++
    this.#stages!.begin({ ...origin, socket, transport }, this.#outcome)
  }

  #opened(transport: Transport, origin: Origin): void {
    this.counters.handshaking--
    // Its handshake was another process's.
    if (this.#closed) transport.destroy()
    else this.#hand(origin, transport)
  }

  #failed(failure: HandshakeFailure, remoteAddress: string): void {
    this.counters.handshaking--
    this.counters[failure]++
    this.#context.logger.debug({ listener: this.name, remoteAddress, failure }, 'A handshake failed')
  }

  #hand({ remoteAddress, remotePort, certificate, acceptedAtMs }: Origin, transport: Transport): void {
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
    this.counters.open--
    this.#context.admission.open--
  }

  // Errors and certificates.

  #onAcceptError(error: Error): void {
    this.counters.acceptErrors++
    const now = this.#context.clock.monotonic()
    if (now - this.#errorLoggedAtMs < ERROR_LOG_MS) return
    this.#errorLoggedAtMs = now
    this.#context.logger.warn({ listener: this.name, error: error.message }, 'Cannot accept connections')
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
        return this.#refuse(`host: "${host}" is not known`, error)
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
