import type { Socket } from 'node:net'
import { createServer, type Server } from 'node:tls'
import { assert } from '../../base/assert.ts'
import type { Logger } from '../../base/logging.ts'
import { coverServer } from '../../base/net/fault-boundary.ts'
import { type Protection, type ProtectionSettings, protectionsOf } from '../protection.ts'
import { describeTlsError, logTlsFailures, type TlsError } from '../tls/tls-failure.ts'
import {
  HANDSHAKE_MS_MAX,
  listenerTls,
  type PreSharedKey,
  type ServerCertificate,
  type TlsOptions,
} from './credentials.ts'
import { needsRenewal, renewingCasIn } from './expired-peers.ts'

export interface TlsAcceptorOptions extends ProtectionSettings {
  tls: TlsOptions | null
  log: Logger
  /** A rate-limited logger for failed TLS handshakes. Default: they are not logged. */
  handshakeLog?: Logger | undefined
}

/** The first byte that a TLS client sends (RFC 8446, 5.1). HTTP/2 in plain text starts with "PRI". */
const HANDSHAKE_RECORD = 22
/** OpenSSL's errors when a server does not have the client's pre-shared key. */
const NO_KEY = /NO_SUITABLE_SIGNATURE_ALGORITHM|NO_SHARED_(CIPHER|SIGNATURE_ALGORITHMS)|BINDER_DOES_NOT_VERIFY/

/** Explains a failed handshake on a port without `rpc.tls`. Nodes routinely abandon attempts around a restart. */
function describeKeyFailure(error: TlsError): string | null {
  if (error.code === 'ECONNRESET' || error.code === 'EPIPE') return null
  if (!NO_KEY.test(error.code ?? '')) return describeTlsError(error)
  return 'the client has another cluster.secret, or expects rpc.tls, which this node does not have'
}

/** Runs the TLS handshake on the connections of the RPC port that need one. TLS and plain text can share the port. */
export class TlsAcceptor {
  readonly #options: TlsAcceptorOptions
  readonly #accepted: readonly Protection[]
  readonly #keys: readonly PreSharedKey[]
  readonly #serve: (socket: Socket) => void
  /** Without certificates, it is created for the first TLS client. It never listens itself. */
  #server: Server | null
  #apiCertificate: ServerCertificate | null = null

  /** Throws if the certificates cannot be loaded. `serve` receives each connection that is ready for HTTP/2. */
  constructor(options: TlsAcceptorOptions, keys: readonly PreSharedKey[], serve: (socket: Socket) => void) {
    this.#options = options
    this.#accepted = protectionsOf(options)
    this.#keys = this.#accepted.includes('secret') ? keys : []
    this.#serve = serve
    this.#server = options.tls === null ? null : this.#createServer(options.tls)
  }

  /** Plain text is served only from its first byte on, so that a silent socket does not cost an HTTP/2 session. */
  accept(socket: Socket): void {
    const isMixed = this.#accepted.length > 1 || this.#apiCertificate !== null
    if (!isMixed && this.#accepted[0] !== 'plain') return this.#route(socket, true)
    const timer = setTimeout(() => socket.destroy(), HANDSHAKE_MS_MAX).unref()
    socket.once('close', () => clearTimeout(timer))
    socket.once('readable', () => {
      clearTimeout(timer)
      const first: Buffer | null = socket.read()
      if (first === null || socket.destroyed) return void socket.destroy()
      socket.unshift(first)
      this.#route(socket, isMixed && first[0] === HANDSHAKE_RECORD)
    })
  }

  /** Replaces the TLS certificates for connections that are accepted from now on. */
  useTls(tls: TlsOptions): void {
    assert(this.#options.tls !== null, 'Certificates can only be replaced on an RPC port that has them')
    this.#server = this.#createServer(tls)
  }

  /** Offers the HTTP API's certificate to gRPC clients, which cannot use a pre-shared key. `rpc.tls` takes precedence. */
  useApiCertificate({ cert, key }: ServerCertificate): void {
    if (this.#options.tls !== null) return
    this.#apiCertificate = { cert, key }
    this.#server = null
  }

  #route(socket: Socket, isTls: boolean): void {
    if (!isTls) return this.#serve(socket)
    this.#server ??= this.#createServer(null)
    this.#server.emit('connection', socket)
  }

  #createServer(tls: TlsOptions | null): Server {
    const { secrets, handshakeLog } = this.#options
    const options = listenerTls(tls, this.#keys, this.#apiCertificate)
    const cas = tls !== null && options.requestCert && secrets.length > 0 ? renewingCasIn(tls.authority) : []
    options.rejectUnauthorized = cas.length === 0
    const server = createServer(options, (socket) => {
      if (options.rejectUnauthorized || socket.authorized || needsRenewal(socket, cas)) this.#serve(socket)
      else server.emit('tlsClientError', new Error('the client has no valid certificate'), socket)
    })
    coverServer(server, this.#options.log, { listener: 'rpc' })
    if (handshakeLog) logTlsFailures(server, 'rpc', handshakeLog, tls === null ? describeKeyFailure : describeTlsError)
    // Node.js reports a handshake that has timed out, but leaves its connection open.
    return server.on('tlsClientError', (_error, socket) => socket.destroy())
  }
}
