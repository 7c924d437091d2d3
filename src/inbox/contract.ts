import type { Message } from '../domain/message.ts'
import type { ConnectorInboxes } from './connectors/contract.ts'
import type { FeedCalls } from './feed/contract.ts'
import type { GroupCalls, TransientQueues } from './groups/contract.ts'
import type { GroupKey, InboxKey } from './keys.ts'
import type { LeaseWatch } from './leases/contract.ts'
import type { PresencePublisher } from './presence/contract.ts'
import type { Dedup, QueueCalls } from './queue/contract.ts'
import type { InboxSubscription, Qos2Calls, SessionCalls, SubscriptionCalls } from './sessions/contract.ts'
import type { WillCalls, WillOwner } from './wills/contract.ts'

export type * from './connectors/contract.ts'
export type * from './feed/contract.ts'
export type * from './groups/contract.ts'
export type * from './keys.ts'
export type * from './presence/contract.ts'
export type * from './queue/contract.ts'
export type * from './sessions/contract.ts'
export type * from './tenants/contract.ts'
export type * from './wills/contract.ts'

/**
 * The `inbox` service stores persistent sessions: their subscriptions, queues, in-flight state and wills.
 *
 * A session has one owner at a time: the attached connection. The owner identifies itself by its connection id and the
 * session's incarnation, a number that distinguishes the session from earlier ones with the same client id. After a
 * takeover, every call by the former owner fails with CONFLICT. Each mutation resolves when it is committed.
 */
export interface Inbox
  extends QueueCalls,
    FeedCalls,
    SessionCalls,
    SubscriptionCalls,
    Qos2Calls,
    WillCalls,
    GroupCalls {
  /** True once the feature gate `unlimited-queues` is open. Until then, another node may store the former default limits. */
  readonly hasCurrentDefaults?: boolean

  readonly transientQueues: TransientQueues

  readonly connectors: ConnectorInboxes

  /** Starts the timers for session expiry and wills. Wills that are due are passed to `publisher`. */
  start(publisher: WillPublisher): void
  /** Passes the presence changes of the ranges that this node leads to `publisher`. Call it before `start`. */
  announcePresenceTo(publisher: PresencePublisher): void
  /**
   * Reports whether this node may still serve its clients' stored sessions. A connection with a stored session must
   * check this before it processes input.
   */
  readonly lease: LeaseWatch
  /**
   * Releases this node's leases at shutdown, so that the range leaders need not wait for them to expire. Call it after
   * all sessions are marked offline and before {@link close}.
   * Resolves when the will messages in flight are published, or after `msMax`. Unfinished wills are retried later.
   */
  leave(msMax: number): Promise<void>
  /**
   * Returns this node's statistics of the `inbox` service, which stores persistent sessions.
   * @param led count stored data only in these ranges, so that each range is counted once, by its leader; default: all
   * local ranges
   */
  stats(led?: ReadonlySet<string>): InboxStats
  close(): Promise<void>
}

/**
 * Callbacks from the session store to the rest of the node: publishing wills, removing routes and reporting dropped
 * messages.
 */
export interface WillPublisher {
  /** The routes that {@link sessionEnded} has yet to remove. Expiry waits while there are many. */
  readonly routeRemovals?: number
  /** The calls of {@link publishWill} that wait for their clients' earlier publishes. They delay no timer. */
  readonly heldWills?: number
  /**
   * Calls `done` once the tenant's rates allow a will, synchronously if they do now, or with a temporary error. `done`
   * must call {@link publishWill} before it returns, or not at all. Without this method, no will waits.
   */
  awaitRates?(owner: WillOwner, message: Message, done: (error: Error | null) => void): void
  /**
   * Publishes a will message like any other message. Resolves when it is in every matching session's queue, and
   * retained if requested. After a crash it is called again with the same message and `dedup`, so that the queues drop
   * the duplicate.
   * @param routed called when the will has been handed to its receivers, so that later messages from this node follow it
   */
  publishWill(owner: WillOwner, message: Message, dedup: Dedup, routed?: () => void): Promise<void>
  /**
   * Removes a session's subscriptions from the routing table after the session expired, ended with its connection, or
   * was deleted.
   */
  sessionEnded(
    key: InboxKey,
    incarnation: number,
    subscriptions: readonly InboxSubscription[],
    groups: readonly GroupKey[],
    reason: 'expired' | 'removed',
  ): void
  /**
   * Removes an ended session from a shared subscription group that still lists it as a member. If it was the last
   * member, the group's route is removed too.
   */
  memberLost(key: InboxKey, incarnation: number, group: GroupKey): Promise<void>
  /**
   * Removes a node's subscriptions from the routing table after the node has lost its lease. Those that the node added
   * under a later incarnation than `incarnation` are kept.
   */
  nodeGone(node: string, incarnation: number): Promise<void>
  /**
   * Must add this node's subscriptions to the routing table again before it resolves. Called when the node resumes
   * after losing its lease, because the cluster removes the subscriptions of the node's previous incarnation.
   */
  renewed(incarnation: number): Promise<void>
  /**
   * Emits an event and updates a metric for messages that were dropped instead of delivered to a session.
   * - `full-newest`: the session's queue was full and rejected new messages. The publisher's node is notified too.
   * - `offline`: QoS 0 messages could not be forwarded to the node that the client is connected to.
   */
  dropped(key: InboxKey, reason: DropCause, count: number): void
}

type DropCause = 'full-oldest' | 'full-newest' | 'expired' | 'session-ended' | 'offline'

export interface InboxStats {
  sessions: number
  attached: number
  queuedMessages: number
  queuedBytes: number
  subscriptions: number
  /** Memberships of persistent sessions in shared subscriptions. */
  members: number
  /** Persistent sessions that have expired while this node led their range. */
  expired: number
  inserts: number
  drops: number
  willsFired: number
  /**
   * A client can be connected to one node while its session's queue is stored on another. `watching` counts the queues
   * on other nodes that this node's clients read. `watched` counts the queues on this node that other nodes' clients
   * read.
   */
  watching: number
  watched: number
  /** Number of queued messages that this node has sent to other nodes, for delivery to the clients connected there. */
  pushed: number
  /** Number of RPC messages with session queue updates from other nodes that could not be decoded. */
  malformed: number
  /**
   * Number of ranges whose stored sessions this node is currently allowed to serve. It holds a time-limited lease from
   * each of them.
   */
  leasesHeld: number
  /**
   * Number of client connections that this node closed because it lost its lease, the time-limited right to serve their
   * sessions. A lease is lost when it expires or is revoked.
   */
  leaseClosed: number
  /** How often this node learned that the cluster had revoked its right to serve sessions. */
  selfFenced: number
  /**
   * How often this node, as a range's leader, revoked a node's right to serve persistent sessions because its lease was
   * lost. `fencedSessions` counts the sessions that were marked offline as a result.
   */
  fences: number
  fencedSessions: number
}
