import { type AddressInfo, createServer, type Server, Socket } from 'node:net'
import { assert } from '../../base/assert.ts'
import { BrokerError } from '../../base/errors.ts'
import {
  type AcceptHooks,
  checkHandle,
  checkServer,
  closeUnserved,
  type Handle,
  type HandleOrSocket,
  handleOf,
  hookAccept,
  listenOn,
  peerOf,
  type ServerHandle,
  setKeepAlive,
  socketOf,
} from '../../base/io/node-internals/handles.ts'
import { logMissing, type MissingInternals } from '../../base/io/node-internals/missing.ts'
import { silentLogger } from '../../base/logging.ts'
import { containBug } from '../../base/net/fault-boundary.ts'
import { TokenBucket } from '../../base/scheduling/token-bucket.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { EventBus, EventDetail } from '../../events/index.ts'
import type { AdmissionControl, Ticket } from '../admission/index.ts'
import { type CertificateClaims, claimsOf } from './certificate-claims.ts'
import { CertificateReloader, type CertificatesInUse } from './certificate-reloader.ts'
import { type Credentials, readCaIds } from './certificates.ts'
import { ClientTrust } from './client-trust.ts'
import type {
  ConnectionHandler,
  Listener,
  ListenerCounters,
  ListenerOptions,
  StageContext,
  Transport,
} from './contract.ts'
import { CreditedAccept } from './credited-accept.ts'
import { type BareConnection, type HandleAcceptor, HandleApplicant } from './handle-applicant.ts'
import { HandleTransport } from './handle-transport.ts'
import { type HandshakeFailure, type Origin, type Outcome, plainAddress } from './handshake.ts'
import { ListeningSocket } from './listening-socket.ts'
import type { AcceptedConnection, SharedListener, SocketHandoff } from './socket-handoff.ts'
import { SocketTransport } from './socket-transport.ts'
import { Stages } from './stages.ts'
import { type ListenerType, usesTls } from './types.ts'
import { clearUnixPath, saveAccess } from './unix-path.ts'

/** TCP keep-alive idle time. It detects dead peers that have disabled MQTT keep-alive. */
const TCP_KEEPALIVE_SECONDS = 60
/** On Linux, an accepted socket has the keep-alive settings of the listening socket. That saves four system calls. */
const INHERITS_KEEPALIVE = process.platform === 'linux'
const ERROR_LOG_MS = 10_000
const nothing = () => {}
const immediately = (accept: () => void) => accept()

/**
 * Log messages and event reasons for failed handshakes. Each kind of failure has its own text, so that the log's rate limit for one kind
 * does not hide the others.
 */
const FAILURES: Record<HandshakeFailure, [text: string, reason: EventDetail<'handshake.failed'>['reason']]> = {
  proxyMalformed: ['PROXY protocol handshake failed', 'proxy'],
  tlsFailed: ['TLS handshake failed', 'tls'],
  httpRefused: ['WebSocket handshake failed', 'http'],
  handshakeTimeouts: ['Handshake timed out', 'timeout'],
  handshakeAborted: ['Handshake aborted', 'aborted'],
}

/** Counts the open connections of the process, across all listeners. */
export class Admission {
  open = 0
  /** The connections that workers may still accept on their credit. They count towards the limit. */
  reserved = 0
  /** Maximum open connections of the process. It may be changed at run time; lowering it closes no connection. */
  connectionsMax: number

  constructor(connectionsMax: number) {
    this.connectionsMax = connectionsMax
  }
}

export interface ListenerContext extends StageContext {
  events?: Pick<EventBus, 'report'>
  /** The limit on open connections, which all listeners of the process share. */
  admission: Admission
  /** Decides when a connection may begin its TLS handshake or be passed to a worker. By default, it need not wait. */
  admissionControl?: AdmissionControl
  /**
   * Maximum new connections per second on each listener, with one second of burst. Further ones are closed immediately.
   */
  connectionRatePerSecond: number
  /**
   * Set if the node's main process passes accepted connections to worker processes. If omitted, this process both
   * accepts and serves them.
   */
  handoff?: SocketHandoff | undefined
  /** Interval between checks for changed certificate files. Default 10 s. */
  certificateCheckMs?: number
  certificatesInUse?: CertificatesInUse | undefined
  /**
   * Lets the node delay the setup of a newly accepted socket: it calls `accept` when the socket's turn has come. By
   * default, sockets are set up immediately.
   */
  pace?: (accept: () => void) => void
  /** Whether the listener may use undocumented Node.js internals (`base/io/node-internals/`). Default true. */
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
  readonly trust: ClientTrust | null
  readonly #options: ListenerOptions
  readonly #context: ListenerContext
  readonly #handler: ConnectionHandler
  /** Null while the port is closed, and in a worker. */
  #server: Server | null = null
  #bucket: TokenBucket
  #connectionsMax: number | null
  #stages: Stages | null = null
  /** The credentials for new handshakes, or null if the listener does not use TLS. */
  #credentials: Credentials | null = null
  #certificates: CertificateReloader | null = null
  /** The current paths of the certificate files, which a reload can change. */
  #files: ListenerOptions['tls']
  #errorLoggedAtMs = Number.NEGATIVE_INFINITY
  #closed = false
  #port = 0
  /** Gives the file of a unix socket the owner and mode that it had before its port was closed. */
  #restoreAccess: (() => Promise<void>) | undefined
  /** Whether Node.js has the internals to serve bare handles, or null until that is checked. */
  #hasInternals: boolean | null = null
  /** Null in a worker, and if the socket cannot be duplicated. */
  #socket: ListeningSocket | null = null
  /** Set only in a worker. */
  #credited: CreditedAccept | null = null
  /** The connections that workers may still accept on this listener. */
  #reserved = 0
  readonly #onSocketClosed = () => this.#release()
  readonly #outcome: Outcome = { opened: this.#opened.bind(this), failed: this.#failed.bind(this) }
  readonly #forHandshake = this.#acceptor(this.#handshake)
  readonly #forSession = this.#acceptor(this.#serveHandle)
  readonly #forHandoff = this.#acceptor(this.#handOff)

  constructor(options: ListenerOptions, handler: ConnectionHandler, context: ListenerContext) {
    this.name = options.name
    this.type = options.type
    this.#options = options
    this.#handler = handler
    this.#context = context
    this.#bucket = new TokenBucket(context.connectionRatePerSecond, context.clock.monotonic())
    this.#connectionsMax = options.connectionsMax
    this.#files = options.tls
    this.trust = usesTls(options.type)
      ? new ClientTrust({
          listener: options.name,
          clock: context.clock,
          // A worker would only repeat the lines of the main process.
          logger: context.handoff?.role === 'adopts' ? silentLogger : context.logger,
          readCaIds: () => readCaIds(`mqtt.listeners.${options.name}`, this.#files),
          resumptionChanged: () => this.#configureHandshakes(this.#certificates!.current),
        })
      : null
  }

  /** Starts listening. Rejects with CONFIG_INVALID if that is not possible with the configured options. */
  async open(): Promise<void> {
    const { type, tls, name } = this.#options
    if (usesTls(type)) {
      const { clock, logger, certificateCheckMs: everyMs } = this.#context
      const endpoint = `mqtt.listeners.${name}`
      this.#certificates = await CertificateReloader.open({
        endpoint,
        files: tls,
        clock,
        logger,
        everyMs,
        inUse: this.#context.certificatesInUse,
        counters: this.counters,
      })
      this.#use(this.#certificates.current)
      this.#certificates.watch((credentials) => this.#use(credentials))
    }
    this.#stages = new Stages(this.#options, this.#context, this.#credentials)
    if (this.#context.handoff?.role === 'adopts') return this.#acceptOnCredit(this.#context.handoff)
    await this.#listen()
  }

  get port(): number {
    return this.#port
  }

  get isPortClosed(): boolean {
    return this.#server === null && this.#context.handoff?.role !== 'adopts'
  }

  get address(): string {
    const { type, host, path } = this.#options
    if (type === 'unix') return path!
    return host.includes(':') ? `[${host}]:${this.port}` : `${host}:${this.port}`
  }

  get certificates(): CertificateReloader | null {
    return this.#certificates
  }

  async reloadCertificates(): Promise<void> {
    await this.#certificates?.reload()
  }

  async refreshCertificates(files: ListenerOptions['tls']): Promise<boolean> {
    this.#files = files
    return (await this.#certificates?.refresh(files)) ?? false
  }

  setLimits(connectionsMax: number | null, connectionRatePerSecond: number): void {
    this.#connectionsMax = connectionsMax
    if (connectionRatePerSecond === this.#bucket.perSecond) return
    this.#bucket = new TokenBucket(connectionRatePerSecond, this.#context.clock.monotonic())
  }

  adopt(handle: HandleOrSocket, received: Buffer | null = null): void {
    if (this.#closed) return this.#discard(handle)
    if (!(handle instanceof Socket)) {
      // A worker checks for itself, because Node.js may have been upgraded since the main process started.
      if (this.#hasInternals === null) this.#noteInternals(checkHandle(handle, this.type !== 'unix'))
      if (this.#hasInternals) return this.#onHandle({ handle, received })
    }
    const socket = socketOf(handle).setNoDelay(true)
    if (received !== null) socket.unshift(received)
    this.#onSocket(socket)
  }

  async setListening(isListening: boolean): Promise<void> {
    const { handoff } = this.#context
    if (this.#closed || isListening === (this.#server !== null)) return
    if (isListening) return await this.#listen().then(this.#restoreAccess)
    if (handoff?.role === 'accepts') await handoff.unshare(this.name)
    if (this.type === 'unix') this.#restoreAccess = await saveAccess(this.address)
    await this.#closePort()
  }

  async close(): Promise<void> {
    if (this.#closed) return
    this.#closed = true
    this.#certificates?.stop()
    this.trust?.stop()
    const released = this.#closePort()
    this.#credited?.close()
    this.#stages?.abort()
    await released
  }

  async #closePort(): Promise<void> {
    // Closing the server frees the port immediately. The close callback is not used, because it would wait for every
    // open connection.
    if (this.#socket === null) this.#server?.close()
    const released = this.#socket?.close()
    this.#server = this.#socket = null
    await released
    await new Promise<void>((resolve) => setImmediate(resolve))
  }

  #use(credentials: Credentials): void {
    this.trust!.use(credentials)
    this.#configureHandshakes(credentials)
  }

  #configureHandshakes(loaded: Credentials): void {
    this.#credentials = { ...loaded, needsFullHandshakes: this.trust!.needsFullHandshakes }
    this.#stages?.use(this.#credentials)
  }

  async #listen(): Promise<void> {
    const { name, type, host, path, backlog, ipv6Only = false } = this.#options
    if (type === 'unix') {
      if (path === null) throw this.#refuse('path: is required for type unix: the path of the socket file')
      await clearUnixPath(name, path)
    }
    const server = createServer({ pauseOnConnect: true, noDelay: true })
    server.on('connection', (socket) => this.#onConnection(socket))
    await new Promise<void>((resolve, reject) => {
      server.once('error', (error: NodeJS.ErrnoException) => reject(this.#explain(error)))
      const address = type === 'unix' ? { path: path! } : { host, port: this.#port || this.#options.port, ipv6Only }
      // Without `exclusive`, the workers of node:cluster would share the port, and split the clients among their brokers.
      server.listen({ ...address, backlog, exclusive: true }, () => {
        resolve()
        if (this.#closed) return void server.close()
        this.#server = server
        server.removeAllListeners('error')
        server.on('error', (error) => this.#onAcceptError(error))
        if (type !== 'unix') this.#port = (server.address() as AddressInfo).port
        if (this.#context.bareHandles !== false) this.#acceptHandles(server)
      })
    })
  }

  #noteInternals(missing: MissingInternals | null): void {
    this.#hasInternals = missing === null
    if (missing !== null) logMissing(this.#context.logger, { listener: this.name, ...missing })
  }

  #acceptHandles(server: Server): void {
    if (this.#hasInternals === null) this.#noteInternals(checkServer(server, this.type !== 'unix'))
    if (!this.#hasInternals) return
    const { clock, logger, handoff, pace = immediately } = this.#context
    const hooks: AcceptHooks = {
      arrived: () => this.#socket?.accepted(),
      pace,
      admit: (handle) => this.#admit(handle),
      accepted: (handle) => this.#dispatch(handle),
    }
    if (INHERITS_KEEPALIVE) setKeepAlive(server, TCP_KEEPALIVE_SECONDS)
    if (!hookAccept(server, hooks) || process.platform === 'win32' || this.type === 'unix') return
    const { name, backlog } = this.#options
    const [listen, close] = [this.#listenWith(hooks), () => void server.close()]
    this.#socket = new ListeningSocket({ name, handle: handleOf(server)!, backlog, clock, logger, listen, close })
    if (handoff?.role === 'accepts') handoff.share(this.#shared(this.#socket))
  }

  #acceptOnCredit({ register, notify }: Extract<SocketHandoff, { role: 'adopts' }>): void {
    const { clock, pace = immediately } = this.#context
    const { name, backlog } = this.#options
    // The main process has applied the limits when it gave the credit.
    const listen = this.#listenWith({
      arrived: () => this.#credited!.accepted(),
      pace,
      admit: () => true,
      accepted: (handle) => this.adopt(handle),
    })
    this.#credited = new CreditedAccept({ name, backlog, clock, listen, notify })
    register(name, this.#credited)
  }

  #listenWith(hooks: AcceptHooks): (handle: ServerHandle, backlog: number) => void {
    return (handle, backlog) => listenOn(handle, backlog, hooks, (error) => this.#onAcceptError(error))
  }

  #shared(socket: ListeningSocket): SharedListener {
    const { admission, clock } = this.#context
    return {
      name: this.name,
      socket,
      capacity: () => Math.min(this.#nodeCapacity, this.#ownCapacity, this.#bucket.refill(clock.monotonic())),
      reserve: (credit) => {
        this.#bucket.spend(credit)
        this.#reserved += credit
        admission.reserved += credit
      },
      settle: (accepted, unused) => {
        // Unused credit returns its tokens. The refill caps them at the size of the bucket.
        this.#bucket.spend(-unused)
        this.#bucket.refill(clock.monotonic())
        this.#reserved -= accepted + unused
        admission.reserved -= accepted + unused
        this.#count(accepted)
      },
      release: this.#onSocketClosed,
    }
  }

  get #nodeCapacity(): number {
    const { connectionsMax, open, reserved } = this.#context.admission
    return connectionsMax - open - reserved
  }

  get #ownCapacity(): number {
    return (this.#connectionsMax ?? Infinity) - this.counters.open - this.#reserved
  }

  /** True if the raw socket carries the listener's protocol, without TLS or WebSocket. */
  get #readsDirectly(): boolean {
    return this.type === 'tcp' || this.type === 'unix' || this.type === 'http'
  }

  get #startsWithConnect(): boolean {
    return this.#readsDirectly && this.type !== 'http' && this.#options.proxyProtocol === 'off'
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
    if (this.#context.handoff?.role !== 'accepts') return this.#onSocket(socket)
    socket.on('error', nothing)
    this.#handOff({ handle: socket, received: null }, null)
  }

  #dispatch(handle: Handle): void {
    const { handoff, admissionControl } = this.#context
    const connection = { handle, received: null }
    if (handoff?.role !== 'accepts') return this.#onHandle(connection)
    if (admissionControl === undefined) return this.#handOff(connection, null)
    const applicant = new HandleApplicant(connection, admissionControl, this.#forHandoff)
    if (!(this.#startsWithConnect && admissionControl.hasWaiting && applicant.applyByTenant(this.name)))
      applicant.applyByAddress(this.name, this.#startsWithConnect)
  }

  /** Passes a connection to a worker. Those take one at a time, so the ticket lasts until the connection has left. */
  #handOff({ handle, received }: Pick<AcceptedConnection, 'handle' | 'received'>, ticket: Ticket | null): void {
    const { handoff, admissionControl, clock } = this.#context
    assert(handoff?.role === 'accepts', 'Only the main process of a node with workers passes connections on')
    const sinceMs = clock.monotonic()
    const sent = () => {
      if (ticket === null) return
      admissionControl!.handoffTook(clock.monotonic() - sinceMs)
      admissionControl!.end(ticket)
    }
    const serve = () => {
      sent()
      this.adopt(handle, received)
    }
    handoff.dispatch({ listener: this.name, handle, received, sent, serve, release: this.#onSocketClosed })
  }

  #onHandle(connection: BareConnection): void {
    const { admissionControl } = this.#context
    if (this.#credentials !== null && admissionControl !== undefined) {
      return new HandleApplicant(connection, admissionControl, this.#forHandshake).applyByAddress(this.name)
    }
    if (!this.#readsDirectly) return this.#beginHandshakes(connection, this.#outcome)
    // A connection that is served now still passes admission control, when its CONNECT has been parsed.
    const mayWait = admissionControl?.hasWaiting === true && this.#startsWithConnect
    if (mayWait && new HandleApplicant(connection, admissionControl, this.#forSession).applyByTenant(this.name)) return
    this.#serveHandle(connection, null)
  }

  /** Serves a connection that uses neither TLS nor WebSocket. */
  #serveHandle({ handle, received }: BareConnection, ticket: Ticket | null): void {
    configure(handle)
    const peer = peerOf(handle)
    const origin = this.#originOf(peer.address, peer.port)
    const transport = new HandleTransport(handle, this.#onSocketClosed, this.#context.scheduler)
    if (this.#options.proxyProtocol === 'off') {
      this.#handOver(origin, transport, ticket)
      if (received !== null) transport.onData(received)
      return transport.start()
    }
    const socket = transport.toSocket()
    if (received !== null) socket.unshift(received)
    this.#begin(origin, socket, transport)
  }

  /** Starts the TLS handshake of an admitted connection. Its ticket goes to the handler if the handshake succeeds. */
  #handshake(connection: BareConnection, ticket: Ticket): void {
    const admissionControl = this.#context.admissionControl!
    this.#beginHandshakes(connection, {
      started: () => admissionControl.handshakeStarted(ticket),
      opened: (transport, origin) => {
        if (!this.#opened(transport, origin, ticket)) admissionControl.end(ticket)
      },
      failed: (failure, address, reason) => {
        admissionControl.end(ticket)
        this.#failed(failure, address, reason)
      },
    })
  }

  /** Starts the handshakes of a TLS or WebSocket connection. */
  #beginHandshakes({ handle, received }: BareConnection, outcome: Outcome): void {
    configure(handle)
    if (this.#closed) return this.#discard(handle)
    const socket = socketOf(handle)
    if (received !== null) socket.unshift(received)
    this.#onSocket(socket, outcome)
  }

  #onSocket(socket: Socket, outcome = this.#outcome): void {
    socket.on('error', nothing)
    socket.once('close', this.#onSocketClosed)
    const origin = this.#originOf(socket.remoteAddress, socket.remotePort)
    const transport = this.#readsDirectly ? new SocketTransport() : null
    transport?.attach(socket)
    if (transport !== null && this.#options.proxyProtocol === 'off') this.#serve(origin, transport)
    else this.#begin(origin, socket, transport, outcome)
  }

  /** Applies the connection limits. Returns true if the socket is accepted and now counts as open. */
  #admit(client: HandleOrSocket): boolean {
    const { admission, clock, handoff } = this.#context
    const isNodeFull = this.#nodeCapacity <= 0 || (handoff?.role === 'accepts' && handoff.isFull(admission.open))
    if (isNodeFull || this.#ownCapacity <= 0) {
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
    this.#count(1)
    return true
  }

  #count(accepted: number): void {
    this.counters.accepted += accepted
    this.counters.open += accepted
    this.#context.admission.open += accepted
  }

  #logRefusal(client: HandleOrSocket, reason: string, message: string): void {
    if (this.#closed) return
    const address = plainAddress(client instanceof Socket ? client.remoteAddress : peerOf(client).address)
    this.#context.logger.warn({ listener: this.name, address, reason }, message)
  }

  #originOf(address: string | undefined, remotePort = 0): Origin {
    const acceptedAtMs = this.#context.clock.monotonic()
    return { acceptedAtMs, remoteAddress: plainAddress(address), remotePort, certificate: null }
  }

  #serve(origin: Origin, transport: SocketTransport): void {
    this.#handOver(origin, transport, null)
    transport.start()
  }

  #begin(origin: Origin, socket: Socket, transport: SocketTransport | null, outcome = this.#outcome): void {
    this.counters.handshaking++
    this.#stages!.begin({ socket, transport, ...origin }, outcome)
  }

  /** Returns false if the connection was closed instead of served. */
  #opened(transport: Transport, origin: Origin, ticket: Ticket | null = null): boolean {
    const { certificate, remoteAddress } = origin
    const claims = certificate && claimsOf(certificate, this.#options.tls, this.trust)
    if (typeof claims === 'string') {
      transport.destroy()
      this.#failed('tlsFailed', remoteAddress, claims)
      return false
    }
    this.counters.handshaking--
    if (this.#closed) transport.destroy()
    else this.#handOver(origin, transport, ticket, claims)
    return !this.#closed
  }

  #failed(failure: HandshakeFailure, address: string, reason: string | null): void {
    this.counters.handshaking--
    this.counters[failure]++
    if (reason === null || this.#closed) return
    const [text, eventReason] = FAILURES[failure]
    this.#context.logger.warn({ listener: this.name, address, reason }, text)
    const detail = { reason: eventReason, address, listener: this.name, message: `${text}: ${reason}` }
    this.#context.events?.report('handshake.failed', '' as TenantId, '', 0, detail)
  }

  #handOver(
    origin: Origin,
    transport: Transport,
    ticket: Ticket | null,
    claims: CertificateClaims | null = null,
  ): void {
    const { remoteAddress, remotePort, acceptedAtMs } = origin
    const info = {
      listener: this.name,
      type: this.type,
      remoteAddress,
      remotePort,
      secure: this.#credentials !== null,
      certificate: null,
      certificateTenant: null,
      acceptedAtMs,
      handshakeMs: this.#credentials === null ? 0 : Math.round(this.#context.clock.monotonic() - acceptedAtMs),
    }
    if (origin.ignoresForwardedFor) Object.assign(info, { ignoresForwardedFor: true })
    if (this.#options.clientIdFromUser) Object.assign(info, { clientIdFromUser: this.#options.tls })
    try {
      this.#handler(transport, claims === null ? info : Object.assign(info, claims), ticket)
    } catch (error) {
      this.#onBug(error)
      transport.destroy()
      if (ticket !== null) this.#context.admissionControl!.end(ticket)
    }
  }

  #acceptor(begin: HandleAcceptor['begin']): HandleAcceptor {
    return { begin: begin.bind(this), discard: this.#discard.bind(this), onBug: this.#onBug.bind(this) }
  }

  #onBug(error: unknown): void {
    containBug(this.#context.logger, { listener: this.name }, error)
  }

  #discard(handle: HandleOrSocket): void {
    closeUnserved(handle)
    this.#release()
  }

  #release(): void {
    if (this.#credited !== null) return this.#credited.released()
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
    const place = type === 'unix' ? `"${path}"` : `${host}:${this.#port || port}`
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

function configure(handle: Handle): void {
  handle.setNoDelay?.(true)
  if (!INHERITS_KEEPALIVE) handle.setKeepAlive?.(true, TCP_KEEPALIVE_SECONDS)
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
