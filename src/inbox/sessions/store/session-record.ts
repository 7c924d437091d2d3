import { BinaryWriter } from '../../../base/bytes/binary.ts'
import { open, RECORD_VERSION, recordKind } from '../../store/records.ts'
import { KIND_SESSION } from '../../store/schema.ts'

/** Session expiry interval that never ends [MQTT 5.0 3.1.2.11.2]. */
export const NEVER_SECONDS = 0xffffffff

/** A command that changes an offline session has no connection, so it passes this value as its connection id. */
export const NO_CONNECTION = ''

/**
 * The stored record of a session's owning connection and expiry. It changes only when a client connects or disconnects,
 * or when a subscription changes.
 */
export interface Session {
  incarnation: number
  /** The id of the connection that owns the session, or of its last connection if the session is offline. */
  connection: string
  attached: boolean
  /** The number of times that a connection has attached to this session. */
  attachment: number
  /**
   * The Session Present flag of the current connection's CONNACK. It is stored so that a retry of the command that
   * opened the session returns the same flag.
   */
  resumed: boolean
  node: string
  /**
   * The incarnation number of the node that the client connected to, or 0 if unknown. The number changes each time that
   * node restarts.
   */
  nodeIncarnation: number
  user: string
  /** Set if the user owns the client id (since 0.4.0). */
  ownsClientId?: true
  address: string
  protocol: 3 | 4 | 5
  expirySeconds: number
  /** Unix time in ms at which the client disconnected, or 0 while it is connected. */
  detachedAtMs: number
  filters: number
  filtersMax: number
  /** True while the session's connection is recorded as online: see `presence.ts`. */
  hasPresence?: boolean
  /** See `InboxLimits.origin` (since 0.5.0). */
  limitsSource?: string
  /**
   * Set if the connections that have ended sent no entry after this one, except retained messages. The others up to
   * `QueueState.sentUpTo` can then still expire (since 0.8.0).
   */
  overtakenAfter?: number
}

/** Returns the Unix time in ms at which the session expires, or Infinity if it is attached or never expires. */
export function sessionEndMs(session: Pick<Session, 'attached' | 'expirySeconds' | 'detachedAtMs'>): number {
  if (session.attached || session.expirySeconds === NEVER_SECONDS) return Number.POSITIVE_INFINITY
  return session.detachedAtMs + session.expirySeconds * 1_000
}

/**
 * Adds a session to the counts of persistent sessions, or subtracts it. A session that ends with its connection is
 * stored only for its will, and does not count.
 */
export function countSession(counts: { sessions: number; attached: number }, session: Session, sign: 1 | -1): void {
  if (session.expirySeconds === 0) return
  counts.sessions += sign
  if (session.attached) counts.attached += sign
}

export function encodeSession(session: Session): Buffer {
  const writer = new BinaryWriter()
  writer.u8(RECORD_VERSION)
  writer.u8(
    (session.attached ? 1 : 0) |
      (session.resumed ? 2 : 0) |
      (session.hasPresence ? 4 : 0) |
      (session.ownsClientId ? 64 : 0) |
      (session.overtakenAfter === undefined ? 0 : 128),
  )
  writer.varint(session.incarnation)
  writer.text(session.connection)
  writer.text(session.node)
  writer.text(session.user)
  writer.text(session.address)
  writer.u8(session.protocol)
  writer.varint(session.expirySeconds)
  writer.varint(session.detachedAtMs)
  writer.varint(session.filters)
  writer.varint(session.filtersMax)
  writer.varint(session.attachment)
  writer.varint(session.nodeIncarnation)
  if (session.overtakenAfter !== undefined) writer.varint(session.overtakenAfter)
  if (session.limitsSource !== undefined) writer.text(session.limitsSource)
  return writer.finish()
}

export function decodeSession(bytes: Uint8Array): Session {
  const reader = open(bytes)
  const flags = reader.u8()
  const session: Session = {
    incarnation: reader.varint(),
    connection: reader.text(),
    attached: (flags & 1) !== 0,
    resumed: (flags & 2) !== 0,
    node: reader.text(),
    user: reader.text(),
    address: reader.text(),
    protocol: reader.u8() as 3 | 4 | 5,
    expirySeconds: reader.varint(),
    detachedAtMs: reader.varint(),
    filters: reader.varint(),
    filtersMax: reader.varint(),
    attachment: reader.varint(),
    // Records written by earlier releases lack this last field, so it defaults to 0 (unknown).
    nodeIncarnation: reader.left > 0 ? reader.varint() : 0,
  }
  if ((flags & 128) !== 0) session.overtakenAfter = reader.varint()
  if (reader.left > 0) session.limitsSource = reader.text()
  if ((flags & 4) !== 0) session.hasPresence = true
  if ((flags & 64) !== 0) session.ownsClientId = true
  return session
}

export const SESSION_RECORD = recordKind(KIND_SESSION, encodeSession, decodeSession)
