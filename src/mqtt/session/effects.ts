import type { SubscriptionOptions } from '../../dist/index.ts'
import type { SessionHandle } from '../../inbox/index.ts'
import type { ExtendedAuthResult, Identity, SubscribeDecision, TenantSettings } from '../../plugin/index.ts'
import type { Auth, Connect, Disconnect, Packet, Subscribe, Unsubscribe } from '../codec/index.ts'
import type { Agreement } from './negotiate.ts'

/** The inputs of the session state machine. Publishes and their acknowledgements bypass it. */
export type Input =
  | { type: 'connect'; packet: Connect }
  | Authenticated
  | { type: 'attached'; attachment: Attachment }
  /**
   * The CONNECT must be refused. Either the client's stored session could not be opened, or the load balancing plugin
   * wants to redirect the client to another server.
   */
  | ({ type: 'refused' } & Refusal)
  /** The authorizer has decided on a SUBSCRIBE. `allowed` holds its decision for each topic filter of the packet. */
  | { type: 'subscribe'; packet: Subscribe; allowed: readonly SubscribeDecision[] }
  /**
   * The filters of a SUBSCRIBE have been added or refused. `packetId` is 0 if an operator subscribed on the client's
   * behalf.
   */
  | { type: 'subscribed'; packetId: number; outcomes: readonly FilterOutcome[] }
  | { type: 'unsubscribe'; packet: Unsubscribe }
  | { type: 'unsubscribed'; packetId: number; existed: readonly (boolean | 'denied')[] }
  | { type: 'auth'; packet: Auth }
  | { type: 'pingreq' }
  | { type: 'disconnect'; packet: Disconnect }
  /** The broker closes the connection: protocol error, takeover, shutdown or administrative action. */
  | { type: 'end'; reasonCode: number; reason: string; serverReference?: string }
  /** An outgoing packet could not be sent, because it exceeds the client's maximum packet size. */
  | { type: 'unsendable'; packet: Packet['type'] }
  /** The transport is gone. `violation` is set if the broker closed it because the client broke a WebSocket or TLS rule. */
  | { type: 'closed'; violation?: string }
  | { type: 'tick' }

/** Why a CONNECT is not accepted. */
export interface Refusal {
  reasonCode: number
  reason: string
  serverReference?: string
  /**
   * True if the client should retry later, even though the CONNACK reason code normally means a permanent failure. An
   * MQTT 3.x connection is then closed without a CONNACK.
   */
  temporary?: boolean
}

interface Authenticated {
  type: 'authenticated'
  result: ExtendedAuthResult
  /** The settings of the authenticated client's tenant, or null if authentication has not succeeded. */
  settings: TenantSettings | null
  assignedClientId: string
  /** Monotonic time at which the client's credentials expire. Absent if they never do. */
  untilMs?: number
}

/**
 * An action that the session state machine asks its driver to perform. Effects must be performed in the order in which
 * they are returned.
 */
export type Effect =
  | { type: 'send'; packet: Packet }
  | { type: 'authenticate'; packet: Connect }
  | { type: 'authenticate-extended'; method: string; data: Uint8Array | null; reauthentication: boolean }
  /**
   * Disconnect any older connection with the same client id. Then open the client's persistent session, if it needs
   * one.
   */
  | { type: 'attach'; agreement: Agreement; packet: Connect }
  /** The session is open: resume its subscriptions, start timers and continue reading. */
  | { type: 'open'; attachment: Attachment }
  | { type: 'subscribe'; packetId: number; filters: readonly FilterRequest[] }
  | { type: 'unsubscribe'; packetId: number; filters: readonly string[] }
  | { type: 'retained'; filter: string; options: SubscriptionOptions }
  /** Re-authentication has changed the client's identity, so its cached permissions are invalid. */
  | { type: 'reauthenticated'; identity: Identity }
  /** Send the buffered output and close the socket. Then detach the session from this connection. */
  | { type: 'close'; reasonCode: number; reason: string; initiator: Initiator; detach: Detach }

/** What ended a connection: the client's DISCONNECT, the loss of the transport, or a decision of the broker. */
export type Initiator = 'client' | 'network' | 'broker'

export interface Attachment {
  /**
   * The handle of the client's session in the replicated session store, or null if the session exists only in memory.
   */
  owner: SessionHandle | null
  /**
   * True if the subscriptions and the queue are kept in the replicated session store. Otherwise they end with the
   * connection.
   */
  persistent: boolean
  sessionPresent: boolean
  /** True if the client continues another user's session, whether or not that is reported as present. */
  isInherited?: boolean
}

/** How to detach the session when the connection closes. */
export interface Detach {
  /** The session expiry interval from DISCONNECT, or null to leave it unchanged. */
  expirySeconds: number | null
  discardWill: boolean
}

export interface FilterRequest {
  filter: string
  options: SubscriptionOptions
  retainHandling: number
  /** The SUBACK reason code if this topic filter of a SUBSCRIBE has already been refused, and 0 otherwise. */
  refusal: number
  /** Explains that refusal to an MQTT 5 client. */
  reason?: string
  /** The value of the SUBSCRIBE's user property `stream-offset`. */
  streamOffset?: string
}

/**
 * The result of subscribing to one topic filter. `refusal` is 0 on success, and otherwise a reason code. `fresh` is
 * true if the subscription did not exist before.
 */
export interface FilterOutcome {
  request: FilterRequest
  refusal: number
  fresh: boolean
  /** True if the filter is already known to match no retained message, so that none needs to be read. */
  matchesNoRetained?: true
  /** Explains a refusal to an MQTT 5 client. */
  reason?: string
}
