import type { Socket } from 'node:net'
import type { FaultBoundary } from '../../base/net/fault-boundary.ts'
import { shortened } from '../../base/text/phrases.ts'
import type { CertificateInfo, RejectedCertificate, Transport } from './contract.ts'
import type { SocketTransport } from './socket-transport.ts'

/** Why a handshake failed. Each value is also the name of a listener counter. */
export type HandshakeFailure = 'proxyMalformed' | 'tlsFailed' | 'httpRefused' | 'handshakeTimeouts' | 'handshakeAborted'

/** What is known about a connection before its first MQTT packet. */
export interface Origin {
  readonly acceptedAtMs: number
  remoteAddress: string
  remotePort: number
  ignoresForwardedFor?: boolean | undefined
  certificate: CertificateInfo | RejectedCertificate | null
}

/** Receives the result of a new connection's PROXY, TLS and WebSocket handshakes. */
export interface Outcome {
  /** Called at most once, when the handshakes no longer wait in the broker's queues, but for the client. */
  started?(): void
  /** Called when a connection's handshakes have succeeded. The transport's handlers must be set within this call. */
  opened(transport: Transport, origin: Origin): void
  /**
   * The handshake failed and its socket is closed. `reason` is for the log; it is null for a TCP health check and at
   * shutdown.
   */
  failed(failure: HandshakeFailure, remoteAddress: string, reason: string | null): void
}

/** The state of an accepted socket during its PROXY, TLS and WebSocket handshakes. */
export interface Handshake extends Origin {
  /** The raw accepted socket, below TLS. */
  readonly socket: Socket
  /** The TLS socket, once its handshake is complete. */
  secureSocket: Socket | null
  /** The MQTT transport over the raw socket. Null if MQTT will run over TLS or WebSocket instead. */
  readonly transport: SocketTransport | null
  readonly outcome: Outcome
  /** Covers the events of both sockets. A step that any other callback starts must run in it. */
  readonly boundary: FaultBoundary
  /**
   * The first reason why the handshake failed, or null. It is added to the listener's counters when the socket closes.
   */
  failure: HandshakeFailure | null
  /** A description of why the handshake failed, for the log. */
  reason: string | null
  /** The handshake step that is in progress. */
  stage: 'PROXY' | 'TLS' | 'WebSocket'
  /** Length in bytes of the PROXY protocol header, set once all of it has been read. */
  proxyBytes: number
  hasStarted: boolean
  done: boolean
  /** The time from the accept to the end of the TLS handshake, or 0 before that and without TLS. */
  tlsMs: number
  /** Whether the ClientHello resembles that of OpenSSL, which decides the size of records. */
  isOpenssl: boolean
  cancelTimeout: () => void
}

/** The time allowed for a TLS handshake whose ClientHello has arrived. Slow processors and radio links need it. */
export const TLS_MS_MAX = 60_000

/**
 * Returns by how much a TLS handshake of `tlsMs` postpones a timeout that started at the accept. Its own time does not
 * count, and the client gets as much again, because its next packet takes the same slow link.
 */
export function postponementMs(tlsMs: number): number {
  return 2 * tlsMs
}

/** Reports that the handshake waits for its client, unless it has done so before. */
export function reportStart(handshake: Handshake): void {
  if (handshake.hasStarted) return
  handshake.hasStarted = true
  handshake.outcome.started?.()
}

/** Records why a client's handshake failed, unless an earlier failure is already recorded. */
export function recordFailure(handshake: Handshake, failure: HandshakeFailure, reason: string | null): void {
  if (handshake.failure !== null) return
  handshake.failure = failure
  handshake.reason = reason
}

/**
 * Records why a handshake failed and closes its socket. The failure is counted and logged when the socket's close event
 * fires.
 */
export function fail(handshake: Handshake, failure: HandshakeFailure, reason: string | null): void {
  recordFailure(handshake, failure, reason)
  handshake.socket.destroy()
}

/** Records the client's certificate. Returns false, and closes the socket, if a valid one is required and it has none. */
export function takeCertificate(
  handshake: Handshake,
  certificate: Origin['certificate'],
  isRequired: boolean,
): boolean {
  handshake.certificate = certificate
  if (!isRequired || (certificate !== null && !('problem' in certificate))) return true
  fail(
    handshake,
    'tlsFailed',
    certificate?.problem ?? 'the client sent no certificate, and tls.requireClientCert is set',
  )
  return false
}

/** Strips the `::ffff:` prefix that a dual-stack socket adds to IPv4 addresses. */
export function plainAddress(address: string | undefined): string {
  if (address === undefined) return ''
  return address.startsWith('::ffff:') && address.includes('.') ? address.slice(7) : address
}

const QUOTED_CHARS_MAX = 100

/** Quotes text that a client chose, shortened for the log. */
export function quoted(text: string): string {
  return `"${shortened(text, QUOTED_CHARS_MAX)}"`
}
