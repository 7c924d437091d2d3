import type { InboxId, TenantId } from '../domain/ids.ts'
import type { SharedFilter } from '../domain/topic.ts'

export interface InboxKey {
  tenant: TenantId
  inbox: InboxId
}

/**
 * Identifies a connection as the owner of its session in calls to the session store. A call fails with CONFLICT if the
 * session was replaced or another connection has taken it over.
 */
export interface SessionHandle extends InboxKey {
  incarnation: number
  /**
   * The connection's id, which is never reused. It combines a number that identifies this run of the node with a
   * counter. To edit the subscriptions of a session that has no connection, pass {@link NO_CONNECTION}.
   */
  connection: string
  /**
   * How many times a client has connected to the session, so a newer connection has a higher number. A shared
   * subscription's queue uses it to reject commands from the session's older connections.
   */
  attachment?: number
  /**
   * The last sequence number in the session's queue when the connection attached, if known. Messages queued after that
   * have higher numbers.
   */
  tailAtAttach?: number
}

export interface GroupKey extends SharedFilter {
  tenant: TenantId
}
