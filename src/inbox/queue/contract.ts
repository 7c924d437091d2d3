import type { OrderBy } from '../../domain/group-order.ts'
import type { InboxId, TenantId } from '../../domain/ids.ts'
import type { Message, QoS } from '../../domain/message.ts'
import type { QueueFull } from '../../domain/refusals.ts'
import type { FeedEntry } from '../feed/contract.ts'
import type { InboxKey, SessionHandle } from '../keys.ts'
import type { Identity } from '../repeat-filter.ts'

export interface QueueCalls {
  /**
   * Appends a message to the queues of many persistent sessions. The calls of one event loop turn share Raft log
   * entries, and each log entry stores the payload once. `done` is called once, when all are committed, with the
   * results in the order of `targets`.
   */
  insert(tenant: TenantId, insert: Insert, done: (error: Error | null, results: InsertResult[] | null) => void): void
  /**
   * Waits for the QoS 0 messages of earlier {@link insert} calls. Calls `done` once each of them has been delivered
   * locally, queued, sent to another node or dropped.
   */
  whenSent(done: () => void): void
  /**
   * Calls `done` when a QoS 0 message that is routed to the session now would be passed to its connection on this node,
   * that is, after the earlier QoS 0 messages and queue entries. It is also called if the session's feed closes.
   * The entries up to `earlierUpTo` are earlier, although those that wait for the client's window are still to come.
   */
  awaitQos0Turn(owner: SessionHandle, done: (earlierUpTo: number) => void): void
  readonly fullQueues: QueueBackpressure
  /**
   * Changes the limits of an existing queue, unless another connection has attached to its session since. A group has
   * the connection ''.
   */
  setLimits(queue: SessionHandle, limits: InboxLimits): Promise<void>
  /**
   * Whether a client is connected to the session or, for a shared group's queue, whether any group member is connected.
   */
  isOnline(key: InboxKey, incarnation: number): Promise<boolean>
  /**
   * Returns the size of a session's or shared group's queue, or null if the queue does not exist. With `membersMax`, it
   * also lists up to that many of a group's persistent members.
   */
  queued(key: InboxKey, msMax?: number, membersMax?: number): Promise<QueueSize | null>
  /**
   * Reads a page of a session's queue without changing it. `next` is the `after` value for the next page, or null if
   * this page reached the end of the queue. The page exceeds `bytesMax` by at most one entry.
   */
  peek(
    session: InboxKey & { incarnation: number },
    page: { after: number; limit: number; bytesMax: number },
  ): Promise<{ entries: FeedEntry[]; next: number | null }>
}

export interface InboxLimits {
  /**
   * For a session: the source of its user's limits, as text that only `auth` reads, and the time up to which the limits
   * reflect all changes (since 0.5.0).
   */
  origin?: { source: string; atMs: number }
  /** Maximum number of queued messages. */
  messagesMax: number
  /** Maximum size of the queue in bytes. */
  bytesMax: number
  /**
   * Which entry is dropped when the queue is full. An entry in flight is never dropped. `refuse` drops none.
   */
  dropPolicy: 'oldest' | 'newest' | 'refuse'
  /** If true, QoS 0 messages are queued while the client is offline. By default they are dropped. */
  queueQos0?: boolean
  filtersMax: number
  /** Maximum persistent members of a shared group that the session joins. 0 or absent means no limit. */
  groupMembersMax?: number
}

export interface Insert {
  /**
   * The message to queue. The session store keeps a reference, so neither the message nor its bytes may change after
   * the call.
   */
  message: Message
  targets: readonly InsertTarget[]
  /**
   * Identifies the publish, so that subscribers' queues can drop duplicates. Set for wills and for QoS 2 publishes of a
   * persistent session.
   */
  dedup: Dedup | null
  /** The same for QoS 0 targets, whose messages bypass the queue. The client's process drops a repeat. */
  identity?: Identity | null
  /**
   * Called once when a Raft quorum of every affected range has the message, possibly only in memory. This allows an
   * early acknowledgement. It is called only on success, and always before the completion callback.
   */
  received?: (() => void) | undefined
  /**
   * Called for each QoS 0 message that is forwarded to another node instead of queued, with that node's id. Always
   * called before the completion callback.
   */
  sentTo?: ((node: string) => void) | undefined
  /** Set if no publisher can receive a refusal. */
  allowance?: Allowance | undefined
  /** Called as soon as a target responds `full`, so that the publisher's later messages can be stopped. */
  refused?: ((target: InsertTarget) => void) | undefined
  /** True if the commands may wait a few ms to share a write with others. */
  mayLinger?: boolean | undefined
  /**
   * Set for a message that has passed {@link QueueBackpressure.refusal}, or is exempt from it. A full queue then stores it
   * in its reserve, because other subscribers have it too (since 0.5.0).
   */
  isAdmitted?: boolean
  /** Lets the queues of an admitted message follow changed limits. */
  limits?: LimitsProvider
  /** True for a slice of a broadcast. Its targets must not displace busy queues from this node's caches. */
  isSlice?: boolean
}

export interface InsertTarget {
  inbox: InboxId
  incarnation: number
  /** The lower of the message's QoS and the subscription's QoS. */
  qos: QoS
  retain: boolean
  /** True for a retained message that is sent because of a new subscription. Default false: a live publish. */
  standing?: boolean
  subscriptionIds: readonly number[]
  /** Further copies. They are appended by the same command, so a repeated publish adds all of them or none. */
  copies?: readonly InsertCopy[]
  /** True for a QoS 0 copy that follows another target for the same queue, and must not be taken for its duplicate. */
  isCopy?: boolean
  /** The queue is a declared group's, which also stores every QoS 0 message. */
  isDeclared?: true
  /** For the queue of a group that keeps order: what it orders by. */
  orderBy?: OrderBy
}

/** A further copy of a message in one queue, for another subscription identifier. Its QoS is 1 or 2. */
export type InsertCopy = Pick<InsertTarget, 'qos' | 'retain' | 'subscriptionIds'>

/**
 * The result of inserting a message into one session's queue.
 * - `absent`: the session was deleted or replaced, so its subscription in the routing table is stale.
 * - `dropped`: the queue is full, and its drop policy discarded this message.
 * - `full`: the queue is full and refused the message. The publish must not be acknowledged.
 * - `overfull`: the queue is full, and stored the message only because of the allowance `any`.
 * - `congested`: the same as `ok`. Only a queue that an earlier release has marked responds so.
 */
export type InsertResult = 'congested' | 'ok' | 'absent' | 'dropped' | 'repeated' | 'full' | 'overfull'

/**
 * Identifies a publish by its publisher and a number that is never reused, so that subscribers' queues can drop
 * duplicates.
 */
export interface Dedup {
  publisher: InboxId
  number: number
  /**
   * The lowest message number that the publisher might still resend. A subscriber's queue remembers message numbers to
   * detect duplicates, and can forget those below this one. If absent, the queue keeps the last 1,024 numbers of each
   * publisher.
   */
  floor?: number
  /** Set by the inbox client, and absent in logs before late 0.2.0. See `dedup.ts`. */
  keepsRecent?: true
  /** True if this number has certainly not been routed before. It is not stored. */
  isFirstAttempt?: boolean
}

/**
 * The space that a message may use in a queue with the drop policy `refuse`, in place of the queue's limits.
 * - `reserve`: a fixed amount above them. It is for a message that the broker itself retries, such as a will.
 * - `any`: no limit, because the message is acknowledged already and has no other copy.
 * - `none`: the tenant's storage quota is used up. The queue responds `full`, and a queue of another policy `dropped`.
 */
export type Allowance = 'reserve' | 'any' | 'none'

/**
 * What a publish does while its queue is full but draining: it fails, waits, or exceeds the limits. A stuck queue
 * refuses all three.
 */
export type WhenFull = 'refuse' | 'wait' | 'overfill'

/** What this process knows about queues with backpressure: congested ones, those of connectors, and those with the policy `refuse`. */
export interface QueueBackpressure {
  /** False if none of the tenant's queues is known to be near its limits. */
  watches(tenant: TenantId): boolean
  /** Lists those queues. */
  watched(tenant: TenantId): InboxId[]
  /** Whether a queue is known to be at its own limits. */
  has(key: InboxKey): boolean
  /** Whether a queue is known to have reached its tenant's ceiling, because disk space is short. */
  isAtCeiling(key: InboxKey): boolean
  /** Returns the error for a publish to any queue of a tenant whose ceiling is 0, or null for another tenant. */
  tenantRefusal(tenant: TenantId): QueueFull | null
  /** Records that a queue has responded `full` or `overfull`. */
  add(key: InboxKey, provider?: LimitsProvider): void
  /** Returns null if a publish may be routed to this queue now. */
  refusal(key: InboxKey, whenFull?: WhenFull): QueueFull | null
}

/** The free space of a queue with backpressure. It is negative above the limits. */
export interface QueueSpace {
  messages: number
  bytes: number
  /** How many entries have ever left the queue. A change shows progress. */
  removed: number
  /** True if space may appear soon: a consumer is connected, entries are expiring, or the limits are being reviewed. */
  mayDrain: boolean
  /** Set if `bytes` is the space below the tenant's ceiling, and the queue is within its own limits. */
  isCeiling?: true
}

/** What a node needs to find the current limits of an offline session. */
export interface OfflineQueue {
  incarnation: number
  attachment: number
  user: string
  /** Null if the session was stored without {@link InboxLimits.origin}. */
  limitsSource: string | null
  limits: InboxLimits
  limitsAtMs: number
  messages: number
  bytes: number
  tail: number
}

/** This node's view of the settings and users from which queues get their limits. */
export interface LimitsProvider {
  /** Returns the time at which that view last changed for a tenant. */
  changedAtMs(tenant: TenantId): number
  /** Returns null if this node cannot know the limits yet. */
  limitsOf(tenant: TenantId, queue: OfflineQueue): InboxLimits | null
  /** Gives a group's queue the current limits, unless this node has done so. */
  updateGroup(key: InboxKey, incarnation: number): void
}

export interface QueueSize {
  messages: number
  bytes: number
  /**
   * The shared group's members, if they were requested. Also absent if the range's leader runs an older release that
   * cannot list them.
   */
  members?: PersistentMembers
}

/** The members of a shared group that have persistent sessions. */
export interface PersistentMembers {
  total: number
  online: number
  /**
   * The first few members of the shared group. `node` is the id of the node that the member is connected to, or null if
   * the member is offline.
   */
  listed: { client: string; node: string | null; inFlight: number }[]
}
