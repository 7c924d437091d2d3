import { constants } from 'node:crypto'
import type { Socket } from 'node:net'
import { createServer, type SecureContextOptions, type Server, type TLSSocket } from 'node:tls'
import { Fifo } from '../../base/collections/fifo.ts'
import { setRequestCert, tcpSocketOf } from '../../base/io/node-internals/sockets.ts'
import { containBug } from '../../base/net/fault-boundary.ts'
import type { Scheduler } from '../../base/scheduling/scheduler.ts'
import type { Clock } from '../../base/time/clock.ts'
import { describeTlsError } from '../../rpc/tls/tls-failure.ts'
import { RESUMPTION_SECONDS_MAX, tlsPolicy } from '../../rpc/tls/tls-policy.ts'
import type { Credentials } from './certificates.ts'
import type { ListenerOptions, StageContext, TlsOptions } from './contract.ts'
import { fail, type Handshake, reportStart, TLS_MS_MAX, takeCertificate } from './handshake.ts'
import { Issuers } from './issuers.ts'
import { readPeerCertificate } from './peer-certificate.ts'
import { parseCertificates } from './pem.ts'
import { limitRecords, resemblesOpenssl } from './record-size.ts'
import { TicketKeys } from './session-tickets.ts'

/**
 * A TLS handshake stops counting towards the concurrency limit after this many ms. By then it is only waiting for its
 * client, which costs almost nothing. Without this timeout, `handshakesMax` silent clients could block all others.
 */
const SLOT_MS = 1_000

/** The listener options that decide a handshake error, for the log. */
const HINTS: Record<string, string> = {
  ERR_SSL_NO_SHARED_CIPHER: "; check tls.ciphers, and that the client supports the type of the server's key",
  ERR_SSL_UNSUPPORTED_PROTOCOL: '; check tls.minVersion and tls.maxVersion',
}

type Next = (handshake: Handshake, socket: TLSSocket) => void

/**
 * Runs TLS handshakes on accepted sockets, a limited number at a time. The others wait unread, in arrival order. The
 * `tls.Server` never listens: sockets are injected through its 'connection' event, which is a documented use.
 */
export class TlsStage {
  readonly #server: Server
  readonly #options: ListenerOptions
  readonly #ticketSecrets: readonly Buffer[]
  readonly #clock: Clock
  readonly #scheduler: Scheduler
  readonly #handshakesMax: number
  readonly #requireClientCert: boolean
  readonly #next: Next
  /** Handles an exception in a callback of OpenSSL, which then fails the handshake. */
  readonly #onBug: (error: unknown) => void
  /**
   * The TLS handshakes in progress, keyed by local and remote address. When `tls.Server` reports a finished handshake,
   * those addresses are the only way to find its entry.
   */
  readonly #running = new Map<string, Handshake>()
  /** The running TLS handshakes that count towards the concurrency limit. */
  readonly #slots = new Set<Handshake>()
  /** TLS handshakes that wait because the maximum number of concurrent handshakes is reached. */
  readonly #waiting = new Fifo<Handshake>()
  /** The number of handshakes whose first bytes have arrived, and that wait for the scheduler. */
  #ready = 0
  /** The CAs of client certificates, or null if there are none. */
  #issuers: Issuers | null
  /** The CAs with which each handshake began. OpenSSL keeps using those after a reload. */
  readonly #issuersAtStart = new WeakMap<Handshake, Issuers>()

  constructor(options: ListenerOptions, context: StageContext, credentials: Credentials, next: Next) {
    this.#options = options
    this.#ticketSecrets = context.ticketSecrets
    this.#clock = context.clock
    this.#scheduler = context.scheduler
    this.#handshakesMax = context.handshakesMax
    this.#requireClientCert = options.tls.requireClientCert
    this.#next = next
    this.#onBug = (error) => containBug(context.logger, { listener: options.name }, error)
    this.#issuers = issuersOf(credentials)
    this.#server = createServer({
      ...secureOptions(credentials, options.tls),
      ALPNCallback: (offer) => {
        try {
          return options.type === 'tls' ? selectMqttProtocol(offer) : selectHttpProtocol(offer)
        } catch (error) {
          return void this.#onBug(error)
        }
      },
      // Leave `rejectUnauthorized` off, because it would drop a client with a bad certificate without reporting why.
      // Node.js still verifies the certificate, and #onSecure acts on the result.
      requestCert: credentials.ca !== null,
      rejectUnauthorized: false,
      // `Stages` enforces the deadline. This timer cannot be disabled, and must not fire first.
      handshakeTimeout: context.handshakeTimeoutMs + TLS_MS_MAX,
      pauseOnConnect: true,
    })
    this.#installTicketKeys(credentials)
    this.#server.on('secureConnection', (socket) => this.#onSecure(socket))
    this.#server.on('tlsClientError', (error, socket) => this.#onError(error, socket))
  }

  start(handshake: Handshake): void {
    handshake.stage = 'TLS'
    this.#waiting.push(handshake)
    this.#pump()
  }

  /** Uses new credentials for later handshakes. Open connections are not affected. */
  use(credentials: Credentials): void {
    this.#server.setSecureContext(secureOptions(credentials, this.#options.tls))
    this.#installTicketKeys(credentials)
    this.#issuers = issuersOf(credentials)
    // A reload can add the first CA.
    setRequestCert(this.#server, credentials.ca !== null)
  }

  #installTicketKeys({ ca }: Credentials): void {
    new TicketKeys(this.#ticketSecrets, this.#options, ca, this.#clock).install(this.#server, this.#onBug)
  }

  #pump(): void {
    const max = this.#handshakesMax
    while (this.#waiting.length > 0 && this.#slots.size < max && this.#ready < max) {
      const handshake = this.#waiting.shift()!
      if (!handshake.socket.destroyed) this.#acquireSlot(handshake)
    }
  }

  /**
   * Counts a TLS handshake against the limit on concurrent handshakes. Once the ClientHello arrives, the handshake
   * waits for the scheduler, because it then blocks this thread for a millisecond or more (bench: `isolation tls-storm`).
   */
  #acquireSlot(handshake: Handshake): void {
    const { socket } = handshake
    const key = keyOf(socket)
    this.#running.set(key, handshake)
    this.#slots.add(handshake)
    this.#clock.after(SLOT_MS, () => this.#releaseSlot(handshake))
    socket.once('close', () => this.#release(key, handshake))
    if (socket.readableLength === 0) reportStart(handshake)
    socket.once('readable', () => {
      if (socket.readableLength === 0) return void socket.destroy()
      this.#ready++
      this.#scheduler.add('admitted', {
        tenant: '\0handshakes',
        continuesAsync: true,
        resume: () => this.#begin(handshake),
      })
    })
  }

  #begin(handshake: Handshake): void {
    this.#ready--
    handshake.boundary.run(() => {
      if (handshake.socket.destroyed) return
      reportStart(handshake)
      if (this.#issuers !== null) this.#issuersAtStart.set(handshake, this.#issuers)
      handshake.isOpenssl = resemblesOpenssl(handshake.socket)
      this.#server.emit('connection', handshake.socket)
    })
    this.#pump()
  }

  #release(key: string, handshake: Handshake): void {
    if (this.#running.get(key) === handshake) this.#running.delete(key)
    this.#releaseSlot(handshake)
  }

  #releaseSlot(handshake: Handshake): void {
    if (this.#slots.delete(handshake)) this.#pump()
  }

  #onSecure(socket: TLSSocket): void {
    // Only the TCP socket remembers the addresses if the peer has already reset the connection, as a health check does.
    const key = keyOf(tcpSocketOf(socket))
    const handshake = this.#running.get(key)
    if (handshake === undefined || handshake.socket.destroyed) {
      socket.destroy()
      return
    }
    socket.on('error', () => {})
    handshake.boundary.cover(socket)
    handshake.boundary.run(() => this.#finish(key, handshake, socket))
  }

  #finish(key: string, handshake: Handshake, socket: TLSSocket): void {
    limitRecords(socket, handshake.isOpenssl, this.#options.tls.recordBytesMax)
    this.#release(key, handshake)
    const issuers = this.#issuersAtStart.get(handshake)
    this.#issuersAtStart.delete(handshake)
    const certificate = issuers === undefined ? null : readPeerCertificate(socket, issuers, this.#clock.now())
    if (takeCertificate(handshake, certificate, this.#requireClientCert)) this.#next(handshake, socket)
  }

  #onError(error: NodeJS.ErrnoException, socket: TLSSocket): void {
    const handshake = this.#running.get(keyOf(socket))
    const failure = error.code === 'ECONNRESET' ? 'handshakeAborted' : 'tlsFailed'
    handshake?.boundary.run(() => fail(handshake, failure, describeTlsError(error) + (HINTS[error.code ?? ''] ?? '')))
    socket.destroy()
  }
}

function issuersOf({ ca }: Credentials): Issuers | null {
  return ca && new Issuers(parseCertificates(ca))
}

/** Identifies an open connection by its local and remote address. */
function keyOf(socket: Socket): string {
  return `${socket.localAddress} ${socket.localPort} ${socket.remoteAddress} ${socket.remotePort}`
}

/** Selects an ALPN name. Any is accepted, because SDKs of cloud services offer their own, such as `x-amzn-mqtt-ca`. */
function selectMqttProtocol({ protocols }: { protocols: string[] }): string | undefined {
  return protocols.includes('mqtt') ? 'mqtt' : protocols[0]
}

/** Selects any ALPN name but that of a later HTTP version, which the client would then speak. */
function selectHttpProtocol({ protocols }: { protocols: string[] }): string | undefined {
  return protocols.includes('http/1.1') ? 'http/1.1' : protocols.find((name) => !/^h[23]c?(-|$)/.test(name))
}

function secureOptions({ cert, key, ca, needsFullHandshakes }: Credentials, tls: TlsOptions): SecureContextOptions {
  const resumptionSeconds = needsFullHandshakes ? 0 : (tls.resumptionSeconds ?? RESUMPTION_SECONDS_MAX)
  return {
    cert,
    key,
    // Node.js derives the default from the command line, so a session could not be resumed in another process.
    sessionIdContext: 'flockmq',
    ...(resumptionSeconds > 0 ? { sessionTimeout: resumptionSeconds } : { secureOptions: constants.SSL_OP_NO_TICKET }),
    ...(ca === null ? {} : { ca }),
    ...tlsPolicy(process.versions.openssl, tls),
  }
}
