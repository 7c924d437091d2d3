/** Explains failed server-side TLS handshakes, for the MQTT listeners, the HTTP API and RPC. */
import { tcpSocketOf } from '../../base/io/node-internals/sockets.ts'
import type { Logger } from '../../base/logging.ts'

/** An error from Node's TLS layer. `reason` is OpenSSL's text without its source location. */
export type TlsError = Error & { code?: string | undefined; reason?: string }

interface TcpSocket {
  readonly remoteAddress?: string | undefined
  readonly bytesRead: number
}

interface FailedSocket extends TcpSocket {
  readonly authorizationError?: unknown
}

interface TlsServer {
  on(event: 'connection', listener: (socket: TcpSocket) => void): unknown
  on(event: 'tlsClientError', listener: (error: TlsError, socket: FailedSocket) => void): unknown
}

const NOT_TLS = ['ERR_SSL_WRONG_VERSION_NUMBER', 'ERR_SSL_HTTP_REQUEST', 'ERR_SSL_PACKET_LENGTH_TOO_LONG']

export const CLOSED_DURING_TLS =
  'the client closed the connection during the TLS handshake; it may not trust the server certificate'

export function describeTlsError({ code = '', reason, message }: TlsError): string {
  if (code === 'ECONNRESET') return CLOSED_DURING_TLS
  if (NOT_TLS.includes(code)) return `the client does not use TLS (${reason})`
  if (code.includes('_ALERT_')) return `the client aborted the handshake (${reason})`
  return reason ?? message
}

/**
 * Describes why a client certificate was rejected.
 * @param error the socket's `authorizationError`, which is an OpenSSL code such as CERT_HAS_EXPIRED
 */
export function describeRejectedCertificate(error: unknown): string {
  return `the client certificate failed verification against tls.ca (${error})`
}

/**
 * Logs the failed handshakes of a listening server. A connection that closes without sending a byte is a TCP health check, and
 * is not logged.
 *
 * @param log must be rate limited
 * @param describe returns the reason to log, or null to log nothing
 */
export function logTlsFailures(
  server: TlsServer,
  listener: string,
  log: Logger,
  describe: (error: TlsError) => string | null = describeTlsError,
): void {
  // Read the remote address now: Node.js caches it, so it can still be logged after the socket has closed.
  server.on('connection', (socket) => void socket.remoteAddress)
  server.on('tlsClientError', (error, socket) => {
    const { remoteAddress: address, bytesRead } = tcpSocketOf<TcpSocket>(socket)
    if (bytesRead === 0 && error.code === 'ECONNRESET') return
    const { authorizationError } = socket
    const reason = authorizationError ? describeRejectedCertificate(authorizationError) : describe(error)
    if (reason !== null) log.warn({ listener, address, reason }, 'TLS handshake failed')
  })
}
