import type { X509Certificate } from 'node:crypto'
import type { CertificateField } from '../../auth/identity.ts'
import type { RevokedKeys } from '../../auth/index.ts'
import type { HandleOrSocket } from '../../base/io/node-internals/handles.ts'
import type { Logger } from '../../base/logging.ts'
import type { MetricSource } from '../../base/metrics.ts'
import type { FaultBoundary } from '../../base/net/fault-boundary.ts'
import type { Scheduler } from '../../base/scheduling/scheduler.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { CallerMemory } from '../../rpc/access/caller-memory.ts'
import type { TlsSettings } from '../../rpc/tls/tls-policy.ts'
import type { Ticket } from '../admission/index.ts'
import type { ListenerType } from './types.ts'

/**
 * A byte stream to a client, independent of TCP, TLS or WebSocket. Its handlers are plain fields, which must be
 * assigned synchronously on receiving the transport, because reading starts right afterwards.
 */
export interface Transport {
  /** Covers the sockets of a connection that had handshakes. The handler lifts it when a session opens. */
  boundary?: FaultBoundary | undefined
  /**
   * Receives input. The buffer is shared by all connections and valid only during the call, so copy what must be kept.
   */
  onData: (buffer: Buffer) => void
  /**
   * Called once as the last callback, even after {@link end} or {@link destroy}. The error is null for a clean close.
   */
  onClose: (error: Error | null) => void
  /** Called when all output is sent after a {@link write} returned false. With TLS, it follows any write. It may also be spurious. */
  onDrain: () => void
  /**
   * Writes bytes, which must not be modified until {@link writableBytes} is 0. Callers should batch and write once per
   * turn. Returns false if the caller should wait for {@link onDrain}, or if the transport has ended.
   */
  write(buffer: Buffer): boolean
  /** Bytes not yet handed to the kernel. At 0 the caller may reuse its buffers. */
  readonly writableBytes: number
  /** What a paused transport has read ahead, or what its next read may bring if that is large. */
  readonly nextInputBytes?: number
  /** Set during {@link onData} to make the next read small, so that the rest of the input waits in the kernel. */
  readsLittle?: boolean
  /**
   * Stops {@link onData} until {@link resume}. A peer that disconnects is not noticed while the transport is paused.
   * The exception is a failed write: the remaining input may then be delivered just before {@link onClose}.
   */
  pause(): void
  resume(): void
  /** Closes the transport if the peer has reset the connection, even during a pause. It sends nothing. */
  probe?(): void
  /**
   * Sends the pending output and `buffer`, and then closes the connection. If closing does not finish within a timeout,
   * the connection is destroyed. Input that arrives meanwhile is discarded, unless the caller sets {@link onData}
   * again.
   * @param lingerMs replaces that timeout, up to `LINGER_MS_MAX`. A WebSocket ignores it.
   */
  end(buffer?: Buffer, lingerMs?: number): void
  /** Closes immediately and drops pending output. */
  destroy(): void
  setNoDelay(on: boolean): void
}

/** The network origin of a client connection. */
export interface ConnectionInfo {
  readonly listener: string
  readonly type: ListenerType
  /**
   * The client's address: from the PROXY header if one is required, or from a trusted `X-Forwarded-For`. Empty for a
   * unix socket.
   */
  readonly remoteAddress: string
  /** The client's port, or 0 if it is unknown. */
  readonly remotePort: number
  /** True if `X-Forwarded-For` came from a peer that is no trusted proxy. */
  readonly ignoresForwardedFor?: boolean | undefined
  /** True if the connection uses TLS. */
  readonly secure: boolean
  /** The client's certificate, verified by the listener or by a trusted proxy, or null if there is none. */
  readonly certificate: CertificateInfo | null
  /**
   * The tenant to which the certificate's CA is bound, or else the field that `tls.tenantFromCert` selects. Empty if that
   * field is missing, and null if neither applies.
   */
  readonly certificateTenant: string | null
  /** The field that `tls.clientIdFromCert` selects. It replaces the id that the client sends. */
  readonly certificateClientId?: string
  /** Set if the user's name replaces the client id. It has the field of a certificate that names the user. */
  readonly clientIdFromUser?: Pick<TlsOptions, 'userFromCert'>
  /** An optional certificate that failed verification. It explains a refusal, and proves nothing. */
  readonly rejectedCertificate?: { problem: string; commonName: string; tenant: string | null }
  /** Monotonic time at which the socket was accepted. The CONNECT timeout starts here. */
  readonly acceptedAtMs: number
  /** How long the handshakes of a TLS connection took, which postpones that timeout. */
  readonly handshakeMs?: number
}

/** A verified certificate. What a proxy does not report is empty or null. */
export interface CertificateInfo {
  commonName: string
  /** Subject fields by short name, such as `O`. Fields that occur more than once are omitted. */
  subject: Record<string, string>
  /** The certificate's SHA-256 fingerprint, in hexadecimal with colons. */
  fingerprint: string
  /** The id of the certificate's own public key. A proxy does not report it. */
  key?: string
  /** The serial number in hexadecimal. */
  serial: string
  expiresAtMs: number | null
  /** The subject alternative names, one per line. A string takes less memory than a list. */
  altNames: string
  issuer: CertificateIssuer
  /** The id of the CA and the serial as a CRL lists it. Set if the listener has one, for auth providers that read it. */
  issuance?: { issuer: string; serial: string }
}

export interface CertificateIssuer {
  readonly name: string
  /** The id of the key that has signed the certificate. Null if it is neither listed nor in the client's verified chain. */
  readonly key: string | null
  /**
   * The id of the nearest listed CA above the certificate. A resumed TLS session has no chain, so below an unlisted
   * intermediate this is the id of the whole set of CAs.
   */
  readonly anchor: string
  /** The ids of the intermediates below the anchor, if the client has sent any that are not listed. */
  readonly unlisted?: readonly string[]
}

/** A certificate that failed verification. */
export interface RejectedCertificate {
  problem: string
  commonName: string
  /** The id of the listed CA that has signed it, if any. */
  issuerKey: string | null
}

export interface Distrust {
  problem: string
  /** True if a new handshake may well succeed. */
  isTemporary?: true
}

export interface CertificateTrust {
  /** Increases whenever {@link check} may decide differently. */
  readonly generation: number
  /** Set while several CAs are not bound to a tenant. */
  readonly warning: string | null
  /**
   * Returns why the listener's current CAs and CRLs rule out a verified certificate, or null.
   * @param tenant the client's tenant, or null before authentication
   */
  check(certificate: CertificateInfo, tenant: string | null): Distrust | null
  /** Returns why the cluster's revocations rule out a verified certificate, or null. */
  checkRevoked(certificate: CertificateInfo, revoked: RevokedKeys | null): Distrust | null
  /** Returns the tenant to which the certificate's CA is bound. Null if the listener could not accept that CA. */
  issuerOf(certificate: X509Certificate): { tenant: string | null } | null
  /** The CRLs in use. A reload replaces the object. */
  readonly crls: { entries(): Iterable<unknown> } | undefined
}

/** One entry of `mqtt.listeners`. */
export interface ListenerOptions {
  name: string
  type: ListenerType
  host: string
  /** Whether the host `::` refuses IPv4 clients. */
  ipv6Only?: boolean
  /** The TCP port to listen on. 0 picks a free port. */
  port: number
  /** The URL path for ws and wss (`*` for any), or the file path for a unix socket. */
  path: string | null
  backlog: number
  proxyProtocol: 'off' | 'required'
  /** Maximum open connections on this listener, or null if only the node's limit applies. */
  connectionsMax: number | null
  tls: TlsOptions
  /**
   * Origins from which browsers may open a WebSocket. Absent or empty allows all, but none for HTTP requests.
   * `*` allows all. Clients that send no origin are always accepted.
   */
  origins?: readonly string[]
  /** If true, the web pages of other machines are refused unless `origins` lists them. */
  localPagesOnly?: boolean
  /** Whether the user's name replaces each client id. */
  clientIdFromUser?: boolean
  /** Whether an HTTP GET with the parameter `payload` publishes. */
  publishByGet?: boolean
  /** Addresses and CIDR ranges of the proxies whose `X-Forwarded-For` and `tls.fromProxy` are trusted. Absent or empty trusts none. */
  trustedProxies?: readonly string[]
}

/**
 * Paths of the PEM files with a listener's TLS certificate, key and CA. Changed files are reloaded without a restart.
 */
export interface TlsOptions extends TlsSettings {
  cert: string | null
  key: string | null
  /** The file with the issuers of `cert`, if that holds only the server's own certificate. */
  chain?: string | null
  ca: string | null
  /** Further CA files by tenant. Their certificates are valid only in that tenant. */
  tenantCas?: Readonly<Record<string, string>> | null
  /** The file with the certificate revocation lists for client certificates. */
  crl?: string | null
  /** Maximum data in a TLS record that is sent after the handshake. If null, it depends on the client. */
  recordBytesMax?: number | null
  /** The lifetime of a session ticket. 0 disables resumption. */
  resumptionSeconds?: number
  requireClientCert: boolean
  tenantFromCert: CertificateField
  userFromCert?: CertificateField
  clientIdFromCert?: CertificateField
  /** What a listener without TLS reads about the client's certificate from the PROXY header. */
  fromProxy?: 'off' | 'cn' | 'fields'
}

/** The clock and limits for the PROXY, TLS and WebSocket handshakes of new connections. */
export interface StageContext {
  clock: Clock
  /**
   * The logger for refused connections and failed handshakes. Each one logs a warning, so the logger must be rate
   * limited.
   */
  logger: Logger
  scheduler: Scheduler
  /** Total time allowed from accept to the end of the PROXY, TLS and WebSocket handshakes. A slow TLS client gets more. */
  handshakeTimeoutMs: number
  /** Is charged for incomplete WebSocket handshakes. If absent, only their number and size are limited. */
  callerMemory?: Pick<CallerMemory, 'unauthenticated'> | undefined
  /** Maximum concurrent TLS handshakes per listener. Further connections wait without being read. */
  handshakesMax: number
  /** The sources of the keys of session tickets. Without any, a ticket works only in the process that issued it. */
  ticketSecrets: readonly Buffer[]
}

/** An open listener. */
export interface Listener {
  readonly name: string
  readonly type: ListenerType
  /** `host:port` with the actual port, or the path of the unix socket. */
  readonly address: string
  /** The TCP port that the listener is bound to, or 0 for a unix socket. */
  readonly port: number
  /** True while the port is not open, as after {@link setListening}. It is false in a worker, which binds no port. */
  readonly isPortClosed: boolean
  readonly counters: Readonly<ListenerCounters>
  /** Null without TLS. */
  readonly certificates: CertificateState | null
  /** The CAs and CRLs in use; null without TLS. */
  readonly trust: CertificateTrust | null
  /** Reloads the certificates. If they are unusable, it rejects and the previous ones stay in use. */
  reloadCertificates(): Promise<void>
  /** Switches to these certificate files, and loads them if they have changed. Resolves with true if it loaded them. */
  refreshCertificates(files: ListenerOptions['tls']): Promise<boolean>
  /** Changes the limits for new connections. Open connections stay open. */
  setLimits(connectionsMax: number | null, connectionRatePerSecond: number): void
  /**
   * Takes over a connection that was accepted elsewhere, possibly in another process, and serves it. The connection
   * limits have already been checked. `received` holds the bytes that were already read from it.
   */
  adopt(handle: HandleOrSocket, received?: Buffer | null): void
  /**
   * Closes the port or opens it again, and leaves the accepted connections alone. Calls must not overlap. Rejects if the
   * port has been taken meanwhile.
   */
  setListening(isListening: boolean): Promise<void>
  /**
   * Stops accepting and drops unfinished handshakes. Established transports stay open, because the caller owns them.
   */
  close(): Promise<void>
}

/** A listener's metrics, kept as plain fields and read at scrape time. */
export interface ListenerCounters extends CertificateCounters {
  /** Number of sockets that the listener accepted without exceeding a connection limit. */
  accepted: number
  /** Number of sockets that the listener has open, including those still in a handshake. */
  open: number
  /** Number of connections whose PROXY, TLS or WebSocket handshake is in progress or waiting to start. */
  handshaking: number
  refusedRate: number
  refusedConnections: number
  /** Failed `accept` calls, usually because of the open file limit. */
  acceptErrors: number
  proxyMalformed: number
  tlsFailed: number
  /** HTTP requests that were not a WebSocket upgrade, or had the wrong path, origin or subprotocol. */
  httpRefused: number
  handshakeTimeouts: number
  /** Number of handshakes during which the client disconnected. */
  handshakeAborted: number
}

/** The certificates of an endpoint, with the metrics on their expiry and reloads. */
export interface CertificateState extends MetricSource {
  /** Why new connections fail, or would fail after a restart. Null if the files are in use and valid. */
  readonly problem: string | null
}

export interface CertificateCounters {
  /** Expiry of the certificate in use, in milliseconds since the Unix epoch, or 0 if there is none. */
  certificateExpiresAtMs: number
  certificateReloads: number
  certificateReloadsFailed: number
}

/** `ticket` is set if admission control has already admitted the connection. The handler must end it. */
export type ConnectionHandler = (transport: Transport, info: ConnectionInfo, ticket: Ticket | null) => void

/** The size of a TLS record. A transport gets slices of this size where its copies must stay small. */
export const TLS_RECORD_BYTES = 16 * 1024

/**
 * Time in ms that the peer gets to read the last bytes and close its side, after this side has ended the connection.
 */
export const LINGER_MS = 2_000
