import type { Socket } from 'node:net'
import type { CertificateInfo, Transport } from './contract.ts'
import type { SocketTransport } from './socket-transport.ts'

/** Why a connection never became a transport. */
export type HandshakeFailure = 'proxyMalformed' | 'tlsFailed' | 'httpRefused' | 'handshakeTimeouts' | 'handshakeAborted'

/** What is known of a connection before it says anything in MQTT. */
export interface Origin {
  readonly acceptedAtMs: number
  remoteAddress: string
  remotePort: number
  certificate: CertificateInfo | null
}

/** How a handshake ends. */
export interface Outcome {
  /** The transport's slots are to be set within the call. */
  opened(transport: Transport, origin: Origin): void
  /** Its socket is closed. `reason` is for the log; it is null for a TCP health check and at shutdown. */
  failed(failure: HandshakeFailure, remoteAddress: string, reason: string | null): void
}

/** What an accepted socket goes through before it carries MQTT: PROXY header, TLS, WebSocket, as the type needs. */
export interface Handshake extends Origin {
  /** The accepted one, below TLS. */
  readonly socket: Socket
  /** Present where the accepted socket itself will carry MQTT. */
  readonly transport: SocketTransport | null
  readonly outcome: Outcome
  /** What went wrong first; counted when the socket is closed. */
  failure: HandshakeFailure | null
  /** Explains `failure` in the log. */
  reason: string | null
  /** The step that is in progress. */
  stage: 'PROXY' | 'TLS' | 'WebSocket'
  /** Length of the PROXY header, once it is complete. */
  proxyBytes: number
  done: boolean
  readonly cancelTimeout: () => void
}

/** Records a failure, unless an earlier one is recorded. */
export function recordFailure(handshake: Handshake, failure: HandshakeFailure, reason: string | null): void {
  if (handshake.failure !== null) return
  handshake.failure = failure
  handshake.reason = reason
}

/** Ends the handshake; the socket's close event does the rest. */
export function fail(handshake: Handshake, failure: HandshakeFailure, reason: string | null): void {
  recordFailure(handshake, failure, reason)
  handshake.socket.destroy()
}

/** The address without the IPv6 dress that a dual-stack socket gives to IPv4. */
export function plainAddress(address: string | undefined): string {
  if (address === undefined) return ''
  return address.startsWith('::ffff:') && address.includes('.') ? address.slice(7) : address
}

const QUOTED_CHARS_MAX = 100

/** Quotes text that a client chose, shortened for the log. */
export function quoted(text: string): string {
  return `"${text.length > QUOTED_CHARS_MAX ? `${text.slice(0, QUOTED_CHARS_MAX)}...` : text}"`
}
