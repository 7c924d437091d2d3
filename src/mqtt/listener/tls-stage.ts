import type { Socket } from 'node:net'
import { createServer, type Server, type TLSSocket } from 'node:tls'
import type { Clock } from '../../base/clock.ts'
import { Fifo } from '../../base/fifo.ts'
import { describeRejectedCertificate, describeTlsError } from '../../base/tls-failure.ts'
import { tlsPolicy } from '../../base/tls-policy.ts'
import type { Credentials } from './certificates.ts'
import { describeCertificate } from './certificates.ts'
import type { ListenerOptions, StageContext } from './contract.ts'
import { fail, type Handshake, quoted } from './handshake.ts'

/**
 * A handshake costs this thread a millisecond or some, and messages wait for all that were begun together: so a turn of the event
 * loop begins one, and one more for each of these that the turn before took. They must be more than the dearest handshake takes,
 * or handshakes alone would keep turns long (bench: `isolation tls-storm`).
 */
const MS_PER_START = 8
const STARTS_MAX = 4
/**
 * How long a handshake may keep others waiting: one that takes longer waits for its client, and costs next to nothing.
 * Else as many silent clients as there may be handshakes would keep everybody out.
 */
const PLACE_MS = 1_000

type Next = (handshake: Handshake, socket: TLSSocket) => void

/**
 * TLS over accepted sockets, a bounded number of handshakes at a time; the others wait, unread, in order of arrival.
 * The server never listens: sockets are given to it, which is the documented use of its 'connection' event.
 */
export class TlsStage {
  readonly #server: Server
  readonly #clock: Clock
  readonly #handshakesMax: number
  readonly #requireClientCert: boolean
  readonly #next: Next
  /** Under way, by both ends' addresses: all that the server tells of whose handshake is complete. */
  readonly #running = new Map<string, Handshake>()
  /** Those of them that others wait for. */
  readonly #places = new Set<Handshake>()
  /** For a place. */
  readonly #waiting = new Fifo<Handshake>()
  /** Their first bytes are here, and they wait for their turn. */
  readonly #spoken = new Fifo<Handshake>()
  #turnEnds = false

  constructor(options: ListenerOptions, context: StageContext, credentials: Credentials, next: Next) {
    this.#clock = context.clock
    this.#handshakesMax = context.handshakesMax
    this.#requireClientCert = options.tls.requireClientCert
    this.#next = next
    this.#server = createServer({
      ...secureOptions(credentials),
      ALPNProtocols: [options.type === 'wss' ? 'http/1.1' : 'mqtt'],
      // Verified all the same, and judged in #onSecure: the server would drop such a client without a word to us.
      requestCert: credentials.ca !== null,
      rejectUnauthorized: false,
      handshakeTimeout: context.handshakeTimeoutMs,
      pauseOnConnect: true,
    })
    this.#server.on('secureConnection', (socket) => this.#onSecure(socket))
    this.#server.on('tlsClientError', (error, socket) => this.#onError(error, socket))
  }

  start(handshake: Handshake): void {
    handshake.stage = 'TLS'
    this.#waiting.push(handshake)
    this.#pump()
  }

  /** For handshakes from now on; what is open goes on as it is. */
  use(credentials: Credentials): void {
    this.#server.setSecureContext(secureOptions(credentials))
  }

  #pump(): void {
    const max = this.#handshakesMax
    while (this.#waiting.length > 0 && this.#places.size < max && this.#spoken.length < max) {
      const handshake = this.#waiting.shift()!
      if (!handshake.socket.destroyed) this.#givePlace(handshake)
    }
  }

  /** The work comes with the client's hello: handshakes that were begun one by one before it would still compute all at once. */
  #givePlace(handshake: Handshake): void {
    const { socket } = handshake
    const key = keyOf(socket)
    this.#running.set(key, handshake)
    this.#places.add(handshake)
    this.#clock.after(PLACE_MS, () => this.#giveWay(handshake))
    socket.once('close', () => this.#release(key, handshake))
    socket.once('readable', () => {
      if (socket.readableLength === 0) return void socket.destroy()
      this.#spoken.push(handshake)
      if (!this.#turnEnds) this.#begin(1)
    })
  }

  #begin(count: number): void {
    const sinceMs = this.#clock.monotonic()
    this.#turnEnds = true
    setImmediate(() => {
      this.#turnEnds = false
      if (this.#spoken.length === 0) return
      this.#begin(Math.min(STARTS_MAX, 1 + Math.floor((this.#clock.monotonic() - sinceMs) / MS_PER_START)))
    })
    for (let left = count; left > 0 && this.#spoken.length > 0; ) {
      const { socket } = this.#spoken.shift()!
      if (socket.destroyed) continue
      left--
      this.#server.emit('connection', socket)
    }
    this.#pump()
  }

  #release(key: string, handshake: Handshake): void {
    if (this.#running.get(key) === handshake) this.#running.delete(key)
    this.#giveWay(handshake)
  }

  #giveWay(handshake: Handshake): void {
    if (this.#places.delete(handshake)) this.#pump()
  }

  #onSecure(socket: TLSSocket): void {
    const key = keyOf(socket)
    const handshake = this.#running.get(key)
    if (handshake === undefined || handshake.socket.destroyed) {
      socket.destroy()
      return
    }
    socket.on('error', () => {})
    this.#release(key, handshake)
    // A certificate that cannot be verified counts as none.
    const peer = socket.authorized ? socket.getPeerCertificate() : null
    // A resumed session has its certificate verified at its beginning only.
    if (peer !== null && Date.parse(peer.valid_to) > this.#clock.now())
      handshake.certificate = describeCertificate(peer)
    else if (this.#requireClientCert) return fail(handshake, 'tlsFailed', describeMissingCertificate(socket))
    this.#next(handshake, socket)
  }

  #onError(error: NodeJS.ErrnoException, socket: TLSSocket): void {
    const handshake = this.#running.get(keyOf(socket))
    const failure = error.code === 'ECONNRESET' ? 'handshakeAborted' : 'tlsFailed'
    if (handshake !== undefined) fail(handshake, failure, describeTlsError(error))
    socket.destroy()
  }
}

/** Explains why a client has no verified certificate. */
function describeMissingCertificate(socket: TLSSocket): string {
  const { raw, subject, issuer } = socket.getPeerCertificate()
  if (raw === undefined) return 'the client sent no certificate, and tls.requireClientCert is set'
  // An authorized socket gets here only by resuming a session whose certificate has expired since.
  const problem = describeRejectedCertificate(socket.authorizationError ?? 'CERT_HAS_EXPIRED')
  return `${problem}: subject ${quoted(String(subject?.CN ?? ''))}, issuer ${quoted(String(issuer?.CN ?? ''))}`
}

/** The two ends of a connection: unique while it is open. */
function keyOf(socket: Socket): string {
  return `${socket.localAddress} ${socket.localPort} ${socket.remoteAddress} ${socket.remotePort}`
}

function secureOptions({ cert, key, ca, ticketKeys }: Credentials) {
  // Node would take the context from the command line, which differs between a node and its TLS processes.
  const sessions = { ticketKeys, sessionIdContext: 'flockmq' }
  return { cert, key, ...(ca === null ? {} : { ca }), ...sessions, ...tlsPolicy(process.versions.openssl) }
}
