import type { TenantId } from '../../domain/ids.ts'
import type { SessionHandle } from '../../inbox/index.ts'
import type { TenantQuotaUsage } from '../../tenant/index.ts'
import type { ProtocolVersion } from '../codec/index.ts'
import type { ConnectionInfo } from '../listener/index.ts'
import type { TrafficCounters } from '../metrics/traffic-counters.ts'
import type { Session } from '../session/session.ts'

/** A read-only view of the MQTT client that a connection serves. */
export interface ClientInfo {
  /** The client's tenant. Empty until the client has authenticated. */
  readonly tenant: TenantId
  /** The client id from CONNECT, or the one that the broker assigned. Empty before CONNECT. */
  readonly clientId: string
  readonly version: ProtocolVersion
  readonly socket: ConnectionInfo
  readonly session: Readonly<Pick<Session, 'state' | 'connect' | 'agreement' | 'identity' | 'settings'>>
  /** The traffic counters of the client's tenant, or shared placeholder counters until the client has authenticated. */
  readonly traffic: TrafficCounters
  /**
   * How much of its quotas the client's tenant has used. Until the client has authenticated, this is a placeholder
   * without limits.
   */
  readonly quota: TenantQuotaUsage
  /**
   * Refers to the client's session in the replicated session store. Null if the session exists only in this node's
   * memory.
   */
  readonly owner: SessionHandle | null
  /**
   * True if the session's subscriptions and message queue are kept in the replicated session store (the inbox service).
   */
  readonly persistent: boolean
}

/** The ways in which the broker can close a client's connection. */
export interface ClientCloser {
  /** Closes the connection with this reason code. Resolves once the client's session is detached. */
  disconnect(reasonCode: number, reason: string, serverReference?: string): Promise<void>
  /** Closes the connection because the client violated the protocol or a limit. Its queued publishes go first. */
  fail(reasonCode: number, reason: string): void
  /** Closes the connection after a failed storage request or an unexpected error. Other connections are not affected. */
  closeOnError(error: unknown): void
}

export type Client = ClientInfo & ClientCloser
