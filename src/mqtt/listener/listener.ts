import { createServer, type Server, type Socket } from 'node:net'
import type { WebSocket } from 'ws'
import { BrokerError } from '../../base/errors.ts'
import { TokenBucket } from './admission.ts'
import { type Credentials, loadCredentials, tenantOf, watchCertificates } from './certificates.ts'
import type {
  ConnectionHandler,
  Listener,
  ListenerContext,
  ListenerCounters,
  ListenerOptions,
  ListenerType,
  Transport,
} from './contract.ts'
import { type Handle, hookAccept } from './handle.ts'
import { HandleTransport } from './handle-transport.ts'
import { fail, type Handshake, type Origin, plainAddress } from './handshake.ts'
import { readProxyHeader } from './proxy-stage.ts'
import { SocketTransport } from './socket-transport.ts'
import { TlsStage } from './tls-stage.ts'
import { clearUnixPath } from './unix-path.ts'
import { WsStage } from './ws-stage.ts'
import { WsTransport } from './ws-transport.ts'

/** The kernel asks a silent peer whether it is still there: a client without keep-alive may have gone for ever. */
const TCP_KEEPALIVE_SECONDS = 60
const ERROR_LOG_MS = 10_000
const nothing = () => {}
const atOnce = (accept: () => void) => accept()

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
  readonly #handshakes = new Set<Handshake>()
  #tls: TlsStage | null = null
  #ws: WsStage | null = null
  #endCertificateWatch = nothing
  #errorLoggedAtMs = Number.NEGATIVE_INFINITY
  #closed = false
  readonly #onSocketClosed = () => this.#release()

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
      this.#tls = new TlsStage(this.#options, this.#context, credentials, (handshake, socket) =>
        this.#afterTls(handshake, socket),
      )
      const { clock, logger, certificateCheckMs: everyMs } = this.#context
      this.#endCertificateWatch = watchCertificates(tls, credentials.stamp, { name, clock, logger, everyMs }, () =>
        this.reloadCertificates(),
      )
    }
    if (type === 'ws' || type === 'wss') {
      this.#ws = new WsStage(this.#options, (handshake, ws, socket) => this.#afterWs(handshake, ws, socket))
    }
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
      this.#tls.use(credentials)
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
    for (const handshake of this.#handshakes) fail(handshake, 'handshakeAborted')
    await new Promise<void>((resolve) => setImmediate(resolve))
  }

  // The way of a connection, in order.

  #note({ expiresAtMs }: Credentials): void {
    this.counters.certificateExpiresAtMs = expiresAtMs
    const { clock, logger } = this.#context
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
        if (this.#readsDirectly && this.#context.bareHandles !== false) {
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

  #onConnection(socket: Socket): void {
    if (!this.#admit()) {
      socket.destroy()
      return
    }
    socket.on('error', nothing)
    socket.once('close', this.#onSocketClosed)
    if (this.type !== 'unix') socket.setKeepAlive(true, TCP_KEEPALIVE_SECONDS * 1000)
    const origin = this.#originOf(socket.remoteAddress, socket.remotePort)
    const transport = this.#readsDirectly ? new SocketTransport() : null
    transport?.attach(socket)
    if (transport !== null && this.#options.proxyProtocol === 'off') this.#serve(origin, transport)
    else this.#begin(origin, socket, transport)
  }

  #onHandle(handle: Handle): void {
    const peer: { address?: string; port?: number } = {}
    handle.getpeername?.(peer)
    handle.setNoDelay?.(true)
    handle.setKeepAlive?.(true, TCP_KEEPALIVE_SECONDS)
    const origin = this.#originOf(peer.address, peer.port)
    const transport = new HandleTransport(handle, this.#onSocketClosed)
    if (this.#options.proxyProtocol === 'off') this.#serve(origin, transport)
    else this.#begin(origin, transport.toSocket(), transport)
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

  #afterProxy(handshake: Handshake): void {
    if (this.#tls !== null) this.#tls.start(handshake)
    else if (this.#ws !== null) this.#ws.start(handshake, handshake.socket)
    else this.#complete(handshake, handshake.transport!)
  }

  #afterTls(handshake: Handshake, socket: Socket): void {
    if (this.#ws !== null) return this.#ws.start(handshake, socket)
    const transport = new SocketTransport()
    transport.attach(socket)
    this.#complete(handshake, transport)
    transport.start()
  }

  #afterWs(handshake: Handshake, ws: WebSocket, socket: Socket): void {
    this.#complete(handshake, new WsTransport(ws, socket))
  }

  #complete(handshake: Handshake, transport: Transport): void {
    this.#finish(handshake)
    this.#hand(handshake, transport)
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

  // Unfinished handshakes.

  #begin(origin: Origin, socket: Socket, transport: SocketTransport | null): void {
    const handshake: Handshake = { ...origin, socket, transport, failure: null, done: false, cancelTimeout: nothing }
    const { clock, handshakeTimeoutMs } = this.#context
    handshake.cancelTimeout = clock.after(handshakeTimeoutMs, () => fail(handshake, 'handshakeTimeouts'))
    this.#handshakes.add(handshake)
    this.counters.handshaking++
    socket.once('close', () => {
      if (handshake.done) return
      const failure = handshake.failure ?? 'handshakeAborted'
      this.counters[failure]++
      this.#finish(handshake)
      const { remoteAddress } = handshake
      this.#context.logger.debug({ listener: this.name, remoteAddress, failure }, 'A handshake failed')
    })
    if (this.#options.proxyProtocol === 'required') readProxyHeader(handshake, (it) => this.#afterProxy(it))
    else this.#afterProxy(handshake)
  }

  #finish(handshake: Handshake): void {
    handshake.done = true
    handshake.cancelTimeout()
    if (this.#handshakes.delete(handshake)) this.counters.handshaking--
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
