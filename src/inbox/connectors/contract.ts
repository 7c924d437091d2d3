import type { InboxKey, SessionHandle } from '../keys.ts'
import type { InboxLimits } from '../queue/contract.ts'
import type { AttachRequest, InboxSubscription } from '../sessions/contract.ts'

/**
 * Manages the stored message queues of connectors. A connector's topics are divided into partitions, and each partition
 * has its own queue. `domain/connector-inbox.ts` defines the queues' names. Like a session's queue, each is read with
 * {@link Inbox.open} and released with {@link Inbox.detach}. All other session operations ignore them.
 */
export interface ConnectorInboxes {
  /**
   * Creates or updates a connector's queue. A stored queue with a later version than `setup` is left unchanged.
   * Resolves to the queue's state, or to null if the queue was permanently deleted.
   */
  configure(key: InboxKey, setup: ConnectorInboxSetup): Promise<ConnectorInboxState | null>
  /**
   * Deletes a connector's queue permanently. Resolves to the state that the queue had before, or to null if it did not
   * exist.
   */
  retire(key: InboxKey): Promise<ConnectorInboxState | null>
  /**
   * Makes the caller the only owner of a connector's message queue. Fails with NOT_FOUND if the queue does not exist.
   */
  attach(request: ConnectorOwnerRequest): Promise<SessionHandle>
  backlog(key: InboxKey): Promise<ConnectorBacklog | null>
}

export interface ConnectorInboxSetup {
  /** The version of the connector's definition. */
  version: number
  /**
   * The size limits of the connector's queue. With the drop policy `newest`, a full queue refuses new messages
   * (backpressure) instead of dropping them.
   */
  limits: InboxLimits
  /** The subscriptions that the connector should have. Each topic filter occurs at most once. */
  subscriptions: readonly InboxSubscription[]
  /** True if the cluster's routing table already holds the routes for the connector's `subscriptions`. */
  routed: boolean
}

export interface ConnectorInboxState {
  version: number
  incarnation: number
  /**
   * The connector's stored subscriptions. One that was removed from the connector stays in this list until it is also
   * removed from the routing table.
   */
  subscriptions: InboxSubscription[]
}

export type ConnectorOwnerRequest = Pick<AttachRequest, 'tenant' | 'inbox' | 'connection' | 'lost' | 'suspend'>

export interface ConnectorBacklog {
  messages: number
  bytes: number
  /** The hybrid logical timestamp of the first message in the queue, or null if it is empty. */
  oldestTimestamp: number | null
  /** Number of messages that the queue has dropped because it was full. */
  dropped: number
  /** True if an insert would now return `full`. */
  refuses: boolean
}
