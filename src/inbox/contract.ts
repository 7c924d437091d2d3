import type { InboxId, TenantId } from '../base/ids.ts'
import type { Message, QoS } from '../base/message.ts'
import type { SubscriptionOptions } from '../dist/index.ts'
import type { LeaseWatch } from './leases/contract.ts'

/**
 * What `inbox` promises to the front end: persistent sessions, their queues, their state in flight, and wills.
 *
 * One session has one owner at a time: an attachment (connection id) fenced by the session's incarnation. Every call of
 * an attachment that was taken over fails with CONFLICT. Each mutation resolves when it is committed.
 */
export interface Inbox {
  /**
   * The session of a client id as committed; null where there is none.
   * @param willPending called if a will of the client id is being published: see {@link whenWillPublished}
   */
  head(key: InboxKey, msMax?: number, willPending?: () => void): Promise<InboxHead | null>
  /** Resolves when no will of the client id is being published any more, or after `msMax`. Never rejects. */
  whenWillPublished(key: InboxKey, msMax: number): Promise<void>
  /**
   * Creates, resumes or replaces the session and makes `connection` its owner, in one step (compare and set on the
   * incarnation). With `cleanStart` the old session is gone, with queue, subscriptions and will: the answer carries
   * its filters, so that the caller takes the routes back. The will is committed by the time this resolves.
   */
  attach(request: AttachRequest): Promise<Attached>
  /**
   * Resolves when a session of that client id may be attached here; rejects with UNAVAILABLE where its range gives this
   * node no lease within `msMax`.
   */
  ready(key: InboxKey, msMax: number): Promise<void>
  /** The connection ended. Idempotent; CONFLICT where another connection owns the session by now. */
  detach(request: DetachRequest): Promise<void>
  /** Ends a session for good. Fires nothing. Resolves false where there was none. */
  remove(key: InboxKey, incarnation?: number): Promise<boolean>
  /** As if its expiry had come, where nobody has had it since `sinceMs`. Resolves false where somebody has. */
  expire(key: InboxKey, incarnation: number, sinceMs: number): Promise<boolean>

  /** Writes filters into the session's list, marked pending until {@link confirm}. Replaces options of known ones. */
  subscribe(owner: Owner, subscriptions: readonly InboxSubscription[]): Promise<SubscribeOutcome[]>
  /** Marks filters as complete. Awaited by nobody. */
  confirm(owner: Owner, filters: readonly string[]): void
  /** Removes filters from the list; false for those that were not in it. */
  unsubscribe(owner: Owner, filters: readonly string[]): Promise<boolean[]>

  /**
   * Puts a message into many queues; all inserts of a turn share entries, the payload is stored once a log entry.
   * `done` is called once, when all of them are committed: results in the order of `targets`.
   */
  insert(tenant: TenantId, insert: Insert, done: (error: Error | null, results: InsertResult[] | null) => void): void

  /** Calls back when the QoS 0 messages of all earlier inserts have been handed to a feed, a queue or a link, or dropped. */
  whenSent(done: () => void): void

  /**
   * Starts pushing the session's queue to its owner, from the oldest entry not yet acknowledged. At most `credit`
   * entries are outstanding (pushed and not acknowledged).
   */
  open(owner: Owner, options: FeedOptions, sink: FeedSink): Feed

  /**
   * A publish of QoS 2 by this session: stores {packet id -> publish number} before the message is routed. `digest` of the
   * message where it comes with DUP; null: it comes for the first time.
   */
  receive(owner: Owner, packetId: number, digest?: number | null): Promise<PublishNumber>
  /**
   * The client is told that the publish failed, though some may have it. Where it does not hear that, and sends the same
   * message again, it comes under the same number; anything else is another publish.
   */
  refuse(owner: Owner, packetId: number, digest: number): Promise<void>
  /** PUBREL came: the packet id is free again. Resolves when committed; unknown ids resolve false. */
  release(owner: Owner, packetId: number): Promise<boolean>

  /**
   * Shared groups: `member` joins or leaves the group's inbox, which lives as long as it has a persistent member. The group
   * keeps to the limits that were given last; who joins again changes nothing else.
   */
  joinGroup(group: GroupKey, member: Owner, options: SubscriptionOptions, limits: InboxLimits): Promise<GroupJoined>
  /** With `incarnation`, a newer session of this client id stays. */
  leaveGroup(group: GroupKey, member: InboxKey, incarnation?: number): Promise<GroupLeft>
  /**
   * As {@link open}, for the entries of a group that are assigned to this member. A connection that has one open gets it
   * again: what the client has and did not acknowledge stays with it.
   */
  openGroup(group: GroupKey, member: Owner, options: FeedOptions, sink: FeedSink): Feed
  /**
   * As {@link openGroup}, for a client with a clean session, which is a member only while the feed is open. The sink's `lost` is
   * called if the queue refuses or removes the member.
   * @param id unique for each call, across nodes and restarts
   */
  openTransient(group: GroupKey, id: string, options: FeedOptions, sink: FeedSink): Feed
  /** True once every node supports {@link openTransient}. */
  readonly acceptsTransientMembers: boolean

  /** Stored sessions, page by page, in the order of their keys. */
  list(tenant: TenantId, page: InboxPage): Promise<{ heads: InboxHead[]; next: InboxId | null }>
  /** The filters in a session's list; none where there is no such session. */
  subscriptions(key: InboxKey): Promise<InboxSubscription[]>
  /** Whether anybody is there for what comes into an inbox, a group's own too. */
  isOnline(key: InboxKey, incarnation: number): Promise<boolean>
  /** What waits in an inbox, a group's own too; null where there is none. */
  queued(key: InboxKey, msMax?: number): Promise<{ messages: number; bytes: number } | null>
  /** Starts the timed work (expiry, wills). Wills that are due go to `publisher`, once. */
  start(publisher: WillPublisher): void
  /** What a connection that owns a session looks at before it acts on what has come. */
  readonly lease: LeaseWatch
  /**
   * All sessions were given up, for this node stops: nobody need hold it for gone. Resolves when the wills that it publishes are
   * out, or after `msMax`: then they come again. Before {@link close}.
   */
  leave(msMax: number): Promise<void>
  /** @param led what is stored is counted in these ranges alone: others count it where they lead. Absent: in all that are here */
  stats(led?: ReadonlySet<string>): InboxStats
  close(): Promise<void>
}

export interface InboxKey {
  tenant: TenantId
  inbox: InboxId
}

/** Which stored sessions are asked for. */
export interface InboxPage {
  /** Only those behind it. */
  after?: InboxId
  /** At most so many; fewer where many were looked at that are not asked for. */
  limit: number
  prefix?: string
  /** True: only those that nobody is attached to. */
  detached?: boolean
}

/** An attachment: whoever names an older incarnation or another connection gets CONFLICT. */
export interface Owner extends InboxKey {
  incarnation: number
  /** Unique for ever: node incarnation and a counter. {@link NO_CONNECTION}: for its filter list, while nobody is attached. */
  connection: string
  /** Rises with each attach of the session, given by it: the groups of the session know a stale owner by it. */
  attachment?: number
  /** The last sequence of its queue when it attached: what it inserts itself comes behind. Absent: not known. */
  tailAtAttach?: number
}

export interface AttachRequest extends InboxKey {
  connection: string
  /** Node that holds the connection. */
  node: string
  cleanStart: boolean
  /** Session expiry interval in seconds; 0 = ends with the connection; 0xFFFFFFFF = never. */
  expirySeconds: number
  /** Null = no will. Replaces the will of the connection before. */
  will: Will | null
  /** For lists and events. */
  client: { user: string; address: string; protocol: 3 | 4 | 5 }
  limits: InboxLimits
  /** The node may not act on the session any more: the connection is to be closed, now. */
  lost?: () => void
  /** Called with true when the lease is overdue: nothing may be read or written until it is called with false. */
  suspend?: (isSuspended: boolean) => void
  /** Aborted when the client leaves: then nobody waits for the session any more, and others get it. Fails with CANCELLED. */
  left?: AbortSignal
  /** What the CONNECT has waited for other nodes already, in ms: its range has so much less time. Default 0. */
  waitedMs?: number
}

export interface Will {
  message: Message
  /** Will delay interval in seconds; the session's end fires it earlier. */
  delaySeconds: number
}

export interface InboxLimits {
  /** Most queued entries. */
  messagesMax: number
  /** Most queued bytes. */
  bytesMax: number
  /** Which entry gives way at the limit; never one in flight. */
  dropPolicy: 'oldest' | 'newest'
  /** True: QoS 0 messages wait too while nobody is attached. Default false: they are dropped. */
  queueQos0?: boolean
  filtersMax: number
  /** Of a shared group that the session joins: persistent sessions in it; 0 or absent = any number. */
  groupMembersMax?: number
}

export interface Attached {
  owner: Owner
  sessionPresent: boolean
  /** Subscriptions of the resumed session; with `pending` those whose route may be missing. */
  subscriptions: InboxSubscription[]
  /** The shared groups among them. */
  groups: GroupKey[]
  /** QoS 2 packet ids received from this client and not released. */
  received: { packetId: number; number: number }[]
  /** Of a session that clean start ended, or that had expired: its filters and incarnation, to take routes back. */
  ended: { incarnation: number; subscriptions: InboxSubscription[]; groups: GroupKey[] } | null
  /** Connection and node of the owner before, where it had not detached: to be closed with 0x8E. */
  previous: { connection: string; node: string } | null
  /** Set if the will of an earlier connection is being published: see {@link Inbox.whenWillPublished}. */
  willPending?: true
}

export interface DetachRequest {
  owner: Owner
  /** Session expiry as changed by DISCONNECT; null = unchanged. */
  expirySeconds: number | null
  /** True = DISCONNECT with 0x00: the will is discarded. False: it fires after its delay. */
  discardWill: boolean
  /** Sequence of the last entry that was pushed into the socket: later ones were never sent (DUP=0 on resume). */
  sentUpTo: number
}

export interface InboxSubscription {
  /** As the client gave it, with `$share/...` where shared. */
  filter: string
  options: SubscriptionOptions
  /** True until its route is made, and it has been sent what was retained: after a crash in between both are done again. */
  pending: boolean
}

export type SubscribeOutcome = 'new' | 'replaced' | 'quota'

export interface Insert {
  /** The inbox keeps it: neither it nor its bytes change after the call. */
  message: Message
  targets: readonly InsertTarget[]
  /** Set for a QoS 2 publish of a persistent session, and for a will: a repetition is dropped. */
  dedup: Dedup | null
  /**
   * Called once where the insert succeeds: when a majority of each range has received it, if only in memory; at the latest
   * before `done`.
   */
  received?: (() => void) | undefined
  /** Called before `done`, for each QoS 0 target whose message is forwarded to another node. */
  sentTo?: ((node: string) => void) | undefined
}

/** Names a publish for ever; a {@link PublishNumber} may be given as it is. */
export interface Dedup {
  publisher: InboxId
  number: number
  /**
   * No publish with a lower number comes again: what is kept of them may go. Without it the last 1,024 numbers are
   * kept for each publisher.
   */
  floor?: number
}

export interface InsertTarget {
  inbox: InboxId
  incarnation: number
  /** min(message, subscription). */
  qos: QoS
  retain: boolean
  /** It stood retained when the session subscribed. Default false: it was published since. */
  standing?: boolean
  subscriptionIds: readonly number[]
}

/** `absent`: no such session or a newer one: the route is stale. `dropped`: full, and the policy chose this one. */
export type InsertResult = 'ok' | 'absent' | 'dropped' | 'repeated'

export interface FeedOptions {
  /** Most entries outstanding; at most 32,767. */
  credit: number
  /** Most bytes outstanding; one entry may go beyond it. */
  bytesMax: number
  /**
   * For groups: gives packet ids above 32,767. With it an entry of QoS 2 gets its id, committed, before it is pushed:
   * so delivery is completed with the same id after a resume [MQTT-4.8.2-4], and goes to nobody else [MQTT-4.8.2-5].
   * Entries pushed after a resume carry ids that were taken before: the front end must not give them to others. An id,
   * such a one too, is in use until `free` is called with it: its acknowledgement alone does not free it.
   */
  packetIds?: { take(): number; free(packetId: number): void }
  /**
   * For groups: how long the client may acknowledge nothing of what it has, in milliseconds. Then others get that, and what
   * would be its own, until it acknowledges something. 0 or absent: any time. It may change.
   */
  readonly silenceMs?: number
  /** For groups: the session is not in the group, or the group's queue has ended, and nothing more comes. */
  absent?: () => void
  /** For transient members of groups: the options that are applied to each entry. */
  subscription?: () => SubscriptionOptions
}

/** One entry of a queue as it goes to the client. */
export interface FeedEntry {
  sequence: number
  /**
   * The packet id: the same on every resume. From 1 to 32,767 for the session's own queue (1 + sequence mod 32,767);
   * the front end uses 32,768 to 65,535 for what does not come from the queue. 0 for QoS 0, and for entries of a
   * group: the front end takes an id then (see {@link FeedOptions.packetIds}).
   */
  packetId: number
  qos: QoS
  /** True where it may have been sent before. */
  dup: boolean
  /** True: PUBREC came already; `message` is null and PUBREL is owed. */
  released: boolean
  message: Message | null
  retain: boolean
  /** See {@link InsertTarget.standing}. */
  standing: boolean
  subscriptionIds: readonly number[]
}

/** Owned by the connection. Never called from inside a call of {@link Feed}. */
export interface FeedSink {
  entries(entries: readonly FeedEntry[]): void
  /** Another connection took the session, or the session ended: nothing more comes. */
  lost(reason: 'taken-over' | 'expired' | 'removed' | 'closed'): void
}

export interface Feed {
  /** QoS 1: PUBACK; QoS 2 after PUBCOMP: trimmed lazily, awaited by nobody. Gives credit back. */
  acknowledge(sequence: number): void
  /**
   * QoS 2: PUBREC with success. `done` when the marker is committed: only then may PUBREL leave. Tried until then, or
   * until the feed is closed. `packetId` is kept with the marker, for a group's entry whose id the front end chose.
   */
  received(sequence: number, packetId: number, done: (error: Error | null) => void): void
  /** For groups: calls back when the queue has registered the member, or the feed has closed. */
  whenOpen?(done: () => void): void
  /** Nothing more is pushed. Entries of a group that were not sent to the end go to other members. */
  close(): void
}

export interface PublishNumber {
  /** Grows with every new QoS 2 publish of the session. */
  number: number
  /** True where the packet id was known: the PUBLISH is a repetition. */
  repeated: boolean
  /** For {@link Dedup.floor}. */
  floor: number
}

export interface GroupKey {
  tenant: TenantId
  group: string
  /** Without the prefix. */
  filter: string
  ordered: boolean
}

export interface GroupJoined {
  /** The group's own inbox, for its route. */
  inbox: InboxId
  incarnation: number
  /** True where this call created it: the caller adds the route. */
  created: boolean
}

export interface GroupLeft {
  /** Set where the last persistent member left: the caller removes the route of this inbox. */
  ended: { inbox: InboxId; incarnation: number } | null
}

export interface InboxHead extends InboxKey {
  incarnation: number
  /** Null while nobody is attached. */
  connection: string | null
  node: string | null
  /** Of its last connection. */
  user: string
  address: string
  protocol: 3 | 4 | 5
  expirySeconds: number
  /** Ms since 1970; null while attached. */
  detachedAtMs: number | null
  subscriptions: number
  queuedMessages: number
  queuedBytes: number
}

/** Whose will it is. */
export interface WillOwner extends InboxKey {
  /**
   * As of the client's last connection. Null: nobody need judge it, as its connection was lost just now, or it is published
   * again.
   */
  user: string | null
}

/** Declared here, implemented by the composition root: routes a will as any publish. */
export interface WillPublisher {
  /**
   * Resolves when the will is in every inbox and retained where it asks for that. After a crash in between it is called
   * again with the same message and `dedup`: inboxes then drop the repetition.
   */
  publishWill(owner: WillOwner, message: Message, dedup: Dedup): Promise<void>
  /** A session ended by expiry, at its detach or by {@link Inbox.remove}: its routes go. */
  sessionEnded(
    key: InboxKey,
    incarnation: number,
    subscriptions: readonly InboxSubscription[],
    groups: readonly GroupKey[],
    reason: 'expired' | 'removed',
  ): void
  /** A session has ended, and is still in a group: it goes, and with the last member the group's route. */
  memberLost(key: InboxKey, incarnation: number, group: GroupKey): Promise<void>
  /** A node is held for gone, with all its incarnations up to this one: its own routes are to be taken back. */
  nodeGone(node: string, incarnation: number): Promise<void>
  /** This node begins anew, with this incarnation: resolves when all its own routes are made again. */
  renewed(incarnation: number): Promise<void>
  /**
   * Entries were dropped: an event and a counter. `full-newest`: new ones, as their publisher's node is told too. `offline`: of
   * QoS 0, on their way to a session on another node.
   */
  dropped(key: InboxKey, reason: DropWord, count: number): void
}

type DropWord = 'full-oldest' | 'full-newest' | 'expired' | 'session-ended' | 'offline'

/** What tenants have in some ranges of sessions. */
export interface StoredTenants {
  /** Tenants that have more or less there than when it was asked last. */
  changes(ranges: Iterable<string>): Iterable<TenantId>
  /** In the ranges that {@link changes} was told last. */
  of(tenant: TenantId): TenantStored
  /**
   * For figures: the first tenants by name, the others in sum as `(other)`.
   * @param ranges absent: all
   */
  named(tenantsMax: number, ranges?: ReadonlySet<string>): ReadonlyMap<string, TenantStored>
}

/** What a tenant has in ranges of sessions. */
export interface TenantStored {
  sessions: number
  attached: number
  messages: number
  bytes: number
  subscriptions: number
  /** Sessions in shared groups, once for each group. */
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
  /** Feeds here that another node tells of, and inboxes that this node tells others of. */
  watching: number
  watched: number
  /** Entries pushed to feeds of other nodes. */
  pushed: number
  /** Messages about feeds that could not be read. */
  malformed: number
  /** Node leases that this node holds, one for each range. */
  leasesHeld: number
  /** Connections closed because a lease ended, or this node was held for gone. */
  leaseClosed: number
  /** How often this node found itself held for gone. */
  selfFenced: number
  /** Of the ranges that this node led: nodes held for gone, and sessions detached therefore. */
  fences: number
  fencedSessions: number
}
