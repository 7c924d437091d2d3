import type { QueueFull } from '../base/errors.ts'
import type { SubscriptionOptions } from '../dist/index.ts'
import type { OrderBy } from '../model/group-order.ts'
import type { GroupSettings } from '../model/group-settings.ts'
import type { InboxId, TenantId } from '../model/ids.ts'
import type { Message, QoS } from '../model/message.ts'
import type { OfflineReason, PresenceState } from '../model/presence.ts'
import type { SharedFilter } from '../model/topic.ts'
import type { RangeBytes } from '../tenant/usage/range-bytes.ts'
import type { UsageView } from '../tenant/usage/usage-view.ts'
import type { Failure } from './dead-letters/store/failure-record.ts'
import type { Isolation } from './feed/core/isolation.ts'
import type { LeaseWatch } from './leases/contract.ts'

/**
 * The `inbox` service stores persistent sessions: their subscriptions, queues, in-flight state and wills.
 *
 * A session has one owner at a time: the attached connection. The owner identifies itself by its connection id and the
 * session's incarnation, a number that distinguishes the session from earlier ones with the same client id. After a
 * takeover, every call by the former owner fails with CONFLICT. Each mutation resolves when it is committed.
 */
export interface Inbox {
  /**
   * Returns the committed state of a client id's session, or null if there is none.
   * @param willPending called if a will message of this client id is still being published: see {@link
   * whenWillPublished}
   */
  head(key: InboxKey, msMax?: number, willPending?: () => void): Promise<InboxHead | null>
  /** Resolves when no will of the client id is being published any more, or after `msMax`. Never rejects. */
  whenWillPublished(key: InboxKey, msMax: number): Promise<void>
  /**
   * Atomically creates, resumes or replaces a stored session and makes `connection` its owner. Resolves after the new
   * will is committed.
   * With `cleanStart`, the old session is deleted with its queue, subscriptions and will. The result then lists the
   * deleted topic filters, and the caller removes them from the routing table.
   */
  attach(request: AttachRequest): Promise<Attached>
  /** True once the feature gate `presence` is open. */
  readonly recordsPresence: boolean
  /**
   * Resolves when this node may serve the client id's session, which requires a lease from the range that stores the
   * session. Rejects with UNAVAILABLE if no lease is granted within `msMax`.
   */
  ready(key: InboxKey, msMax: number): Promise<void>
  /**
   * Detaches the session after its connection has ended. Idempotent. Fails with CONFLICT if another connection now owns
   * the session.
   */
  detach(request: DetachRequest): Promise<void>
  /** Deletes a session without publishing its will. Resolves to false if there was none. */
  remove(key: InboxKey, incarnation?: number): Promise<boolean>
  /**
   * Ends an offline session before its expiry interval has passed, provided that it has stayed offline since the time
   * `sinceMs`. Otherwise resolves to false.
   */
  expire(key: InboxKey, incarnation: number, sinceMs: number): Promise<boolean>

  /**
   * Stores subscriptions in the session and replaces the options of existing filters. They are marked as pending until
   * {@link confirm} records that their routes exist. A stream subscription that exists keeps its position.
   */
  subscribe(owner: SessionHandle, subscriptions: readonly InboxSubscription[]): Promise<SubscribeOutcome[]>
  /**
   * Marks subscriptions as complete: their routes were added and their retained messages sent. Neither step is then
   * repeated when the client reconnects. The write happens in the background.
   */
  confirm(owner: SessionHandle, filters: readonly string[]): void
  /** Stores the position of a stream subscription. Does nothing if the session no longer has that subscription. */
  advance(owner: SessionHandle, filter: string, position: StreamPosition): Promise<void>
  /** Removes subscriptions from the session. The result is false for each filter that was not subscribed. */
  unsubscribe(owner: SessionHandle, filters: readonly string[]): Promise<boolean[]>

  /**
   * Appends a message to the queues of many persistent sessions. The calls of one event loop turn share Raft log
   * entries, and each log entry stores the payload once. `done` is called once, when all are committed, with the
   * results in the order of `targets`.
   */
  insert(tenant: TenantId, insert: Insert, done: (error: Error | null, results: InsertResult[] | null) => void): void

  /** True once the feature gate `queue-limits` is open. */
  readonly acceptsQueueLimits: boolean
  /** True once the feature gate `queue-upkeep` is open. */
  readonly acceptsQueueUpkeep?: boolean
  readonly fullQueues: QueueBackpressure
  /**
   * Changes the limits of an existing queue, unless another connection has attached to its session since. A group has
   * the connection ''. It needs {@link acceptsQueueLimits}.
   */
  setLimits(queue: SessionHandle, limits: InboxLimits): Promise<void>

  /**
   * Waits for the QoS 0 messages of earlier {@link insert} calls. Calls `done` once each of them has been delivered
   * locally, queued, sent to another node or dropped.
   */
  whenSent(done: () => void): void

  /**
   * Starts delivering a session's queued messages to the connection that owns it, beginning with the oldest
   * unacknowledged one. At most `options.credit` messages are delivered but unacknowledged at a time. If the session
   * already has a feed on this node, that feed reports `taken-over`.
   */
  open(owner: SessionHandle, options: FeedOptions, sink: FeedSink): Feed

  /**
   * Records an inbound QoS 2 PUBLISH before it is routed, and gives it the client's next sequence number. Subscribers'
   * queues use that number to drop duplicates.
   * @param digest the message's hash if DUP is set; null for a first transmission
   */
  receive(owner: SessionHandle, packetId: number, digest?: number | null): Promise<PublishNumber>
  /**
   * Records that the broker rejected a QoS 2 publish that some subscribers may already have received. If the client
   * misses the rejection and resends the message, it is recognized by `digest`, so no subscriber gets it twice. A
   * different message with the same packet id counts as a new publish.
   */
  refuse(owner: SessionHandle, packetId: number, digest: number): Promise<void>
  /**
   * Frees an inbound QoS 2 packet id after PUBREL. Resolves once that is committed: to true, or to false if the id is
   * unknown.
   */
  release(owner: SessionHandle, packetId: number): Promise<boolean>

  /**
   * Adds `member` to a shared subscription's queue, which exists as long as some member has a persistent session.
   * Joining again only updates the queue's limits.
   */
  joinGroup(
    group: GroupKey,
    member: SessionHandle,
    options: SubscriptionOptions,
    limits: InboxLimits,
  ): Promise<GroupJoined>
  /**
   * Removes `member` from a shared subscription group. `incarnation` identifies one particular session of the client
   * id. If it is given, a newer session with that client id stays in the group.
   */
  leaveGroup(group: GroupKey, member: InboxKey, incarnation?: number): Promise<GroupLeft>
  /**
   * Starts delivering a shared subscription's messages to one member. If the connection already receives them, the
   * existing handle is reused and keeps its unacknowledged messages.
   */
  openGroup(group: GroupKey, member: SessionHandle, options: FeedOptions, sink: FeedSink): Feed
  /**
   * Starts delivering a shared group's messages to a clean-session client, which is a member only until the returned
   * handle is closed. `sink.lost` is called if the group's queue refuses or removes the member.
   * @param id identifies the member; it must be unique for each call, across nodes and restarts
   */
  openTransient(group: GroupKey, id: string, options: FeedOptions, sink: FeedSink, clientId?: string): Feed
  /**
   * True if clean-session clients may receive messages from a shared subscription's stored queue. All nodes must run a
   * release that supports this.
   */
  readonly acceptsTransientMembers: boolean
  /** Undefined until all nodes support such queues. */
  readonly transientQueues?: TransientQueues | undefined

  /** True if {@link InsertTarget.copies} and {@link FeedOptions.isListedOrdered} may be used. All nodes must support them. */
  readonly acceptsSubscriptionSettings?: boolean

  readonly connectors: ConnectorInboxes
  readonly declared: DeclaredGroups

  /** Lists stored sessions page by page, in key order. */
  list(tenant: TenantId, page: InboxPage): Promise<{ heads: InboxHead[]; next: InboxId | null }>
  /** Returns a session's subscriptions, or an empty list if the session does not exist. */
  subscriptions(key: InboxKey): Promise<InboxSubscription[]>
  /**
   * Returns a client's will, or null if it has none. `dueMs` is 0 while its connection is open. The result is `unknown`
   * if the range's leader runs an earlier release.
   */
  will(key: InboxKey): Promise<(Will & { dueMs: number }) | null | 'unknown'>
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

export interface InboxKey {
  tenant: TenantId
  inbox: InboxId
}

/**
 * Manages the stored message queues of connectors. A connector's topics are divided into partitions, and each partition
 * has its own queue. `model/connector-inbox.ts` defines the queues' names. Like a session's queue, each is read with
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

/** Selects a page of stored sessions. */
export interface InboxPage {
  /** Pagination cursor: the page starts after this client id. */
  after?: InboxId
  /** Maximum number of results. A page may be shorter if many scanned sessions did not match. */
  limit: number
  prefix?: string
  /** If true, only offline sessions are listed. */
  detached?: boolean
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

export interface AttachRequest extends InboxKey {
  connection: string
  /** The node to which the session's client is connected. */
  node: string
  cleanStart: boolean
  /** Session expiry interval in seconds. 0 ends the session with the connection, and 0xFFFFFFFF means never. */
  expirySeconds: number
  /** The will message of the new connection, or null if it has none. It replaces the previous connection's will. */
  will: Will | null
  /** The client's user name, address and protocol version, which session listings and events show. */
  client: { user: string; address: string; protocol: 3 | 4 | 5 }
  /** Whether the auth provider has bound the user to this client id. */
  ownsClientId?: boolean
  limits: InboxLimits
  /**
   * Called when this node may no longer serve the session because its lease has ended. The client's connection must be
   * closed immediately, because another node can now take the session over.
   */
  lost?: () => void
  /**
   * Pauses (true) or resumes (false) all reads and writes on the client's socket. The connection is paused while this
   * node is overdue in renewing its lease to serve the session.
   */
  suspend?: (isSuspended: boolean) => void
  /**
   * Aborted if the client disconnects while its persistent session is being opened. The call then fails with CANCELLED,
   * so that another connection can get the session.
   */
  left?: AbortSignal
  /**
   * Time in ms that the CONNECT has already waited for other nodes. It is subtracted from the timeout for opening the
   * client's session. Default 0.
   */
  waitedMs?: number
  /** Set to record the connection's presence, which needs {@link Inbox.recordsPresence}. An offline state is kept this long. */
  presenceRetentionSeconds?: number
}

export interface Will {
  message: Message
  /** Will delay interval in seconds. The will is published earlier if the session ends first. */
  delaySeconds: number
  /** Selects the auth provider that authorizes the will when it is due: see `ClientAuth.storedListener`. */
  listener?: string
  /** The user of the connection that set the will. The session store adds it, because a retry can outlast the session. */
  sender?: string
}

export interface InboxLimits {
  /**
   * For a session: the source of its user's limits, as text that only `auth` reads, and the time up to which the limits
   * reflect all changes (feature gate `queue-upkeep`).
   */
  origin?: { source: string; atMs: number }
  /** Maximum number of queued messages. */
  messagesMax: number
  /** Maximum size of the queue in bytes. */
  bytesMax: number
  /**
   * Which entry is dropped when the queue is full. An entry in flight is never dropped. `refuse` drops none, but acts
   * like `newest` until the feature gate `queue-limits` opens.
   */
  dropPolicy: 'oldest' | 'newest' | 'refuse'
  /** If true, QoS 0 messages are queued while the client is offline. By default they are dropped. */
  queueQos0?: boolean
  filtersMax: number
  /** Maximum persistent members of a shared group that the session joins. 0 or absent means no limit. */
  groupMembersMax?: number
}

export interface Attached {
  owner: SessionHandle
  sessionPresent: boolean
  /** The subscriptions of the resumed session. Those marked `pending` may not be in the routing table yet. */
  subscriptions: InboxSubscription[]
  /** The shared groups that the resumed session subscribes to. */
  groups: GroupKey[]
  /** The packet ids of this client's QoS 2 publishes that still await PUBREL. */
  received: { packetId: number; number: number }[]
  /**
   * The client's previous session, if it had expired or Clean Start ended it. The caller must remove that session's
   * subscriptions from the routing table.
   */
  ended: { incarnation: number; subscriptions: InboxSubscription[]; groups: GroupKey[] } | null
  /**
   * The connection that previously owned the session, if it was still attached. It must be disconnected with reason
   * code 0x8E (Session taken over).
   */
  previous: { connection: string; node: string } | null
  /**
   * Set if the will message of this client id's previous connection is still being published: see {@link
   * Inbox.whenWillPublished}.
   */
  willPending?: true
  /** Set if the resumed session was last used by another user. */
  isInherited?: true
}

export interface DetachRequest {
  owner: SessionHandle
  /** The session expiry interval in seconds from DISCONNECT, or null to leave it unchanged. */
  expirySeconds: number | null
  /**
   * True after DISCONNECT with reason code 0x00, which discards the will. Otherwise the will is published after its
   * delay.
   */
  discardWill: boolean
  /**
   * The sequence number of the last queued message that was written to the client's socket. Later messages were never
   * sent, so they get DUP=0 when the session resumes.
   */
  sentUpTo: number
  /** Why the connection ended. Set only if its presence is recorded. */
  reason?: OfflineReason
}

export interface InboxSubscription {
  /** The filter as the client sent it, including any `$share/...` prefix. */
  filter: string
  options: SubscriptionOptions
  /**
   * True until the subscription's route is added and its retained messages are sent. If the node crashes before that,
   * both steps are repeated when the client reconnects.
   */
  pending: boolean
  /**
   * Set for a subscription that replays a stream, which has no route and is never pending. Needs the feature gate
   * `streams`. Without it, a filter that begins with `$stream/` is an ordinary one.
   */
  position?: StreamPosition
}

/** Where a reader continues: the next offset in each partition of the stream with this id. */
export interface StreamPosition {
  id: string
  offsets: readonly number[]
}

export type SubscribeOutcome = 'new' | 'replaced' | 'quota'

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
  /** Set if no publisher can receive a refusal. It needs {@link Inbox.acceptsQueueLimits}. */
  allowance?: Allowance | undefined
  /** Called as soon as a target responds `full`, so that the publisher's later messages can be stopped. */
  refused?: ((target: InsertTarget) => void) | undefined
  /** True if the commands may wait a few ms to share a write with others. */
  mayLinger?: boolean | undefined
  /**
   * Set for a message that has passed {@link QueueBackpressure.refusal}, or is exempt from it. A full queue then stores it
   * in its reserve, because other subscribers have it too (feature gate `queue-upkeep`).
   */
  isAdmitted?: boolean
  /** Lets the queues of an admitted message follow changed limits. */
  limits?: LimitsProvider
}

/**
 * What a publish does while its queue is full but draining: it fails, waits, or exceeds the limits. A stuck queue
 * refuses all three.
 */
export type WhenFull = 'refuse' | 'wait' | 'overfill'

/** What this process knows about queues with backpressure: those of connectors, and those with the policy `refuse`. */
export interface QueueBackpressure {
  /** False if none of the tenant's queues is known to be near its limits. */
  watches(tenant: TenantId): boolean
  /** Whether a queue is known to be full. */
  has(key: InboxKey): boolean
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

/**
 * The space that a message may use in a queue with the drop policy `refuse`, in place of the queue's limits.
 * - `reserve`: a fixed amount above them. It is for a message that the broker itself retries, such as a will.
 * - `any`: no limit, because the message is acknowledged already and has no other copy.
 * - `none`: the tenant's storage quota is used up. The queue responds `full`, and a queue of another policy `dropped`.
 */
export type Allowance = 'reserve' | 'any' | 'none'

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
  /** Set by the inbox client once the feature gate `recent-publishers` is open. See `store/dedup.ts`. */
  keepsRecent?: true
  /** True if this number has certainly not been routed before. It is not stored. */
  isFirstAttempt?: boolean
}

/** A further copy of a message in one queue, for another subscription identifier. Its QoS is 1 or 2. */
export type InsertCopy = Pick<InsertTarget, 'qos' | 'retain' | 'subscriptionIds'>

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

/**
 * The result of inserting a message into one session's queue.
 * - `absent`: the session was deleted or replaced, so its subscription in the routing table is stale.
 * - `dropped`: the queue is full, and its drop policy discarded this message.
 * - `full`: the queue is full and refused the message. The publish must not be acknowledged.
 * - `overfull`: the queue is full, and stored the message only because of the allowance `any`.
 * - `congested`: the message is stored, but the broker is far behind with this queue. The publisher should slow down.
 */
export type InsertResult = 'congested' | 'ok' | 'absent' | 'dropped' | 'repeated' | 'full' | 'overfull'

/** Why a group's member cannot take a message. */
export type DeclineReason = 'not-authorized' | 'too-large'

/** The declared groups that this process knows. It may lag behind the catalog. */
export interface DeclaredGroups {
  /** Returns the same object until the definition changes. */
  of(tenant: TenantId, group: SharedFilter): GroupSettings | undefined
  /** Returns the filter of the declared group with this name. */
  filterOf(tenant: TenantId, name: string): string | undefined
}

/** What the feeds of one connection's declared groups share. */
export interface WorkerConnection {
  readonly isolation: Isolation
  /** True if the connection has ended without a DISCONNECT, and the broker did not cause that. */
  readonly isLost: boolean
  /** Closes the connection because of acknowledgement timeouts. */
  disconnect(): void
}

export interface FeedOptions {
  /** Maximum number of queue entries that are sent to the client and not yet acknowledged. At most 32,767. */
  credit: number
  /** Maximum bytes of unacknowledged messages. The last message pushed may exceed the limit. */
  bytesMax: number
  /** True for an MQTT client. Unless its window is stated, it gets only as many entries as its speed calls for. */
  isClient?: boolean
  /** True if the client or its user has stated `credit`, which is otherwise only a ceiling. */
  isWindowStated?: boolean
  /** The client's keep-alive, or 0 for none. It bounds how far a filling queue opens an estimated window. */
  keepAliveSeconds?: number
  /** Whether every entry that was pushed has left this node. Their bytes then cannot block a silent client's feed. */
  isDrained?: () => boolean
  /** Called when a session's delivery cannot continue, because the client has omitted the acknowledgement of this id. */
  blocked?: (packetId: number) => void
  /** For an unordered group: after how many ms an unacknowledged QoS 1 message returns to the queue. 0 means never. */
  readonly ackTimeoutMs?: number
  /** Read only for a declared group. */
  readonly worker?: WorkerConnection
  /**
   * Allocates packet ids for the messages of shared subscriptions, from the ids above 32,767. An id stays in use until
   * `free` is called; an acknowledgement alone does not free it.
   *
   * The id of a QoS 2 message is stored before the message is sent. After a reconnect, the delivery therefore completes
   * with the same id [MQTT-4.8.2-4] and never moves to another group member [MQTT-4.8.2-5]. The MQTT layer must reserve
   * the ids of such resent messages itself.
   */
  packetIds?: { take(): number; free(packetId: number): void }
  /**
   * How many ms a member of a shared subscription may go without acknowledging any in-flight message. After that,
   * messages go to other members until this member acknowledges one. 0 or absent means no limit. The value can change
   * during delivery, and applies only to shared subscriptions.
   */
  readonly silenceMs?: number
  /** True for a `$share` group that the tenant lists in `orderedGroups`. Call {@link Feed.renew} when it changes. */
  readonly isListedOrdered?: boolean
  /** What an ordered group orders by. By default, the publisher. Call {@link Feed.renew} when it changes. */
  readonly orderBy?: OrderBy
  /** The settings of a declared group, from this node's copy of the catalog. Call {@link Feed.renew} when they change. */
  readonly declared?: GroupSettings | undefined
  /** Whether a group's member may receive a topic. If not, the message goes to another member. */
  mayReceive?: (topic: string) => boolean
  /** The Maximum Packet Size of a group's member, if it has one. A message that does not fit goes to another member. */
  packetLimit?: { bytesMax: number; fits(message: Message, qos: QoS): boolean } | undefined
  /** Called when a group's message is dropped, because every member has declined it. */
  denied?: (topic: string, qos: QoS, reason: DeclineReason) => void
  /**
   * Called when delivery from a shared subscription's queue ends because the session is not a member of the group, or
   * because the queue was deleted. Never called for a session's own queue.
   */
  absent?: () => void
  /**
   * Returns the subscription options to apply to each delivered message. It is used only when a client with a clean
   * session reads from a shared subscription's queue.
   */
  subscription?: () => SubscriptionOptions
}

/** A queue entry, ready for delivery to the client. */
export interface FeedEntry {
  sequence: number
  /**
   * The MQTT packet id for delivering this queued message. It stays the same when the session resumes.
   * - 1 to 32,767 (1 + sequence mod 32,767): messages from the session's own queue.
   * - 32,768 to 65,535: all other messages. The MQTT layer allocates these.
   * - 0: QoS 0, or a message that has no id yet: one of a shared subscription, or one whose id is still in use.
   */
  packetId: number
  qos: QoS
  /** The DUP flag: true if the queued message may have been sent to the client before. */
  dup: boolean
  /**
   * True if the client has already sent PUBREC for this QoS 2 message. The broker must then send PUBREL instead of the
   * PUBLISH, so `message` is null.
   */
  released: boolean
  message: Message | null
  retain: boolean
  /** True for a retained message that is sent because of a new subscription, and false for a live publish. */
  standing: boolean
  subscriptionIds: readonly number[]
  /** Set if an earlier delivery to a member of a declared group has failed. */
  failure?: Failure | undefined
}

/**
 * The callbacks that deliver a stored queue's messages to a client's connection. They are never called synchronously
 * from a {@link Feed} method.
 */
export interface FeedSink {
  entries(entries: readonly FeedEntry[]): void
  /** Called when the session was taken over or has ended, or an operator has edited its queue. Delivery then stops. */
  lost(reason: 'taken-over' | 'expired' | 'removed' | 'edited' | 'closed'): void
}

export interface Feed {
  /**
   * Acknowledges a queue entry after PUBACK or PUBCOMP, which frees its in-flight slot. The entry is deleted later, in
   * the background.
   */
  acknowledge(sequence: number): void
  /** If present, takes the place of {@link acknowledge} for a PUBACK with an error code. */
  reject?(sequence: number): void
  /**
   * Stores that the client sent a successful PUBREC. PUBREL may be sent only after this write commits, which `done`
   * reports. The write is retried until it succeeds or delivery to this connection stops.
   * `packetId` is stored too, because the id of a shared subscription's message cannot be derived from `sequence`.
   */
  received(sequence: number, packetId: number, done: (error: Error | null) => void): void
  /**
   * For a shared subscription: calls `done` once the group's queue has recorded that this client is connected. Also
   * calls it if delivery is closed before that.
   */
  whenOpen?(done: () => void): void
  /** For a shared subscription: applies a change of {@link FeedOptions.isListedOrdered} to the group's queue. */
  renew?(): void
  /**
   * Stops delivering queued messages to the client. In a shared group, messages whose delivery is incomplete go to
   * other members.
   */
  close(): void
}

export interface PublishNumber {
  /** The deduplication number of a QoS 2 publish. It increases with each new QoS 2 publish of the session. */
  number: number
  /** True if the packet id was already known, which makes the PUBLISH a retransmission. */
  repeated: boolean
  /**
   * The sequence number of the oldest QoS 2 publish that the client might still resend. Subscribers' queues remember
   * these numbers to detect duplicates, and can forget lower ones.
   */
  floor: number
}

export interface GroupKey extends SharedFilter {
  tenant: TenantId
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

export interface GroupJoined {
  /** The name of the queue that stores the shared subscription's messages. */
  inbox: InboxId
  incarnation: number
  /**
   * True if this call created the shared group's queue. The caller must then add the route that delivers to that queue.
   */
  created: boolean
}

export interface GroupLeft {
  /**
   * Set if the shared subscription's queue was deleted because its last member left. The caller must then remove the
   * subscription from the routing table.
   */
  ended: { inbox: InboxId; incarnation: number } | null
}

export interface InboxHead extends InboxKey {
  incarnation: number
  /** The id of the connection that owns the session. Null while the session is offline. */
  connection: string | null
  node: string | null
  /** User, address and protocol version of the most recent connection. */
  user: string
  address: string
  protocol: 3 | 4 | 5
  /** Set if the user owns the client id (feature gate `session-owners`). */
  ownsClientId?: true
  expirySeconds: number
  /** When the session went offline, as Unix time in ms. Null while a client is connected. */
  detachedAtMs: number | null
  /** When the offline session expires, in civil time. Only a head from the gRPC service has it. */
  expiresAtMs?: number | null
  subscriptions: number
  queuedMessages: number
  queuedBytes: number
  /** Messages dropped because the queue was full. Nodes of earlier releases do not report it. */
  droppedMessages?: number
}

/** Identifies the client that set a will message. */
export interface WillOwner extends InboxKey {
  /**
   * The user whose permission must be checked before the will is published. Null if no check is needed, either because
   * it was just made when the client disconnected, or because this is a retry of publishing the will.
   */
  user: string | null
  /** The user name that rules see. A retry may lack it if the will was stored without {@link Will.sender}. */
  sender?: string
  /** See {@link Will.listener}. */
  listener?: string | undefined
}

/**
 * Callbacks from the session store to the rest of the node: publishing wills, removing routes and reporting dropped
 * messages.
 */
export interface WillPublisher {
  /**
   * Calls `done` once the tenant's rates allow a will, synchronously if they do now, or with a temporary error. `done`
   * must call {@link publishWill} before it returns, or not at all. Without this method, no will waits.
   */
  awaitRates?(owner: WillOwner, message: Message, done: (error: Error | null) => void): void
  /**
   * Publishes a will message like any other message. Resolves when it is in every matching session's queue, and
   * retained if requested. After a crash it is called again with the same message and `dedup`, so that the queues drop
   * the duplicate.
   */
  publishWill(owner: WillOwner, message: Message, dedup: Dedup): Promise<void>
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

/** Publishes the presence states of the ranges that this node leads. */
export interface PresencePublisher {
  /** Called again with the same state until that is confirmed or superseded. */
  announce(change: PresenceChange): void
  /** Resolves when no state waits for its publication, or after `msMax`. */
  settled(msMax: number): Promise<void>
}

export interface PresenceChange {
  /** Identifies the client among those of all tenants. */
  name: string
  tenant: TenantId
  state: PresenceState
  /** How long an offline state is retained. */
  retentionSeconds: number
  /** Records that the state is retained and has been routed to its subscribers. */
  confirm(): void
}

type DropCause = 'full-oldest' | 'full-newest' | 'expired' | 'session-ended' | 'offline'

/** Per-tenant usage of the session store: sessions, queued messages and subscriptions. */
export interface InboxUsageByTenant {
  /** Sets the function that is called at each change. All are urgent, except those of queued messages. */
  watch(listener: (isUrgent: boolean) => void): void
  readonly bytes: RangeBytes
  /** Returns the tenants whose session storage usage in the given ranges has changed since the last call. */
  changes(ranges: Iterable<string>): Iterable<TenantId>
  /**
   * Returns how many sessions, queued messages and subscriptions a tenant has stored. Only the ranges given in the
   * latest call of {@link changes} are counted.
   */
  of(tenant: TenantId): InboxUsage
  /** Returns the usage in the given ranges, or by default in all. */
  view(ranges?: ReadonlySet<string>): UsageView<InboxUsage>
  /**
   * Returns usage for metrics: up to `tenantsMax` tenants by name, and the rest summed as `(other)`.
   * @param ranges the ranges to count; default: all
   */
  named(tenantsMax: number, ranges?: ReadonlySet<string>): ReadonlyMap<string, InboxUsage>
}

/** What one tenant keeps in the session store: its sessions, queued messages and subscriptions. */
export interface InboxUsage {
  sessions: number
  attached: number
  messages: number
  bytes: number
  subscriptions: number
  /** Number of shared subscription memberships. A session counts once for each group that it is in. */
  members: number
}

export interface InboxStats {
  sessions: number
  attached: number
  queuedMessages: number
  queuedBytes: number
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

/** The queues that clean members create for their ordered groups. The caller maintains the routes. */
export interface TransientQueues {
  /** Creates the queue unless it exists, and returns its incarnation. */
  create(group: GroupKey, limits: InboxLimits): Promise<number>
  /** Ends an undeclared queue that has no member, and returns its incarnation. Otherwise returns null. */
  endIfUnused(group: GroupKey): Promise<number | null>
}
