import type { SubscriptionOptions } from '../../dist/index.ts'
import type { InboxId, TenantId } from '../../domain/ids.ts'
import type { OfflineReason } from '../../domain/presence.ts'
import type { GroupKey, InboxKey, SessionHandle } from '../keys.ts'
import type { InboxLimits } from '../queue/contract.ts'
import type { Will } from '../wills/contract.ts'

export interface SessionCalls {
  /**
   * Returns the committed state of a client id's session, or null if there is none.
   * @param willPending called if a will of this client id is due, but its publication is not confirmed
   */
  head(key: InboxKey, msMax?: number, willPending?: () => void): Promise<InboxHead | null>
  /** Whether this node is cut off from the range of the client id's session, so that waiting for it is in vain. */
  isCutOff(key: InboxKey): boolean
  /**
   * Atomically creates, resumes or replaces a stored session and makes `connection` its owner. Resolves after the new
   * will is committed.
   * With `cleanStart`, the old session is deleted with its queue, subscriptions and will. The result then lists the
   * deleted topic filters, and the caller removes them from the routing table.
   */
  attach(request: AttachRequest): Promise<Attached>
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
   * `sinceMs`. Otherwise resolves to false. Its delayed will is published.
   */
  expire(key: InboxKey, incarnation: number, sinceMs: number): Promise<boolean>
  /** Lists stored sessions page by page, in key order. */
  list(tenant: TenantId, page: InboxPage): Promise<{ heads: InboxHead[]; next: InboxId | null }>
}

export interface SubscriptionCalls {
  /**
   * Stores subscriptions in the session and replaces the options of existing filters. They are marked as pending until
   * {@link confirm} records that their routes exist. A stream subscription that exists keeps its position.
   */
  subscribe(owner: SessionHandle, subscriptions: readonly InboxSubscription[]): Promise<SubscribeOutcome[]>
  /**
   * Marks subscriptions as complete: their routes were added and their retained messages sent. Neither step is then
   * repeated when the client reconnects. The write happens in the background.
   * @param isUrgent true if this confirmation and the earlier ones must not wait for others to share their Raft entry
   */
  confirm(owner: SessionHandle, filters: readonly string[], isUrgent?: boolean): void
  /** Stores the position of a stream subscription. Does nothing if the session no longer has that subscription. */
  advance(owner: SessionHandle, filter: string, position: StreamPosition): Promise<void>
  /** Removes subscriptions from the session. The result is false for each filter that was not subscribed. */
  unsubscribe(owner: SessionHandle, filters: readonly string[]): Promise<boolean[]>
  /** Returns a session's subscriptions, or an empty list if the session does not exist. */
  subscriptions(key: InboxKey): Promise<InboxSubscription[]>
  /**
   * Returns the first `limit` subscriptions whose filters follow `after`, in UTF-8 order. It reads no others. During an
   * upgrade from 0.8.0, the result may have all of the session's subscriptions.
   */
  subscriptionPage(
    key: InboxKey,
    page: { after: string; limit: number },
  ): Promise<{ subscriptions: InboxSubscription[]; hasMore?: true }>
}

export interface Qos2Calls {
  /**
   * Records an inbound QoS 2 PUBLISH before it is routed, and gives it the client's next sequence number. Subscribers'
   * queues use that number to drop duplicates.
   * @param digests the message's hashes, or only the former one. Another message with a packet id that awaits its PUBREL gets a new number.
   * @param dup false if the PUBLISH has no DUP flag, and so is not the retransmission of a rejected one
   */
  receive(
    owner: SessionHandle,
    packetId: number,
    digests?: PublishDigests | number | null,
    dup?: boolean,
  ): Promise<PublishNumber>
  /**
   * Records that the broker rejected a QoS 2 publish that some subscribers may already have received. If the client
   * misses the rejection and resends the message, it is recognized by `digests`, so no subscriber gets it twice.
   * A different message with the same packet id counts as a new publish.
   */
  refuse(owner: SessionHandle, packetId: number, digests: PublishDigests | number): Promise<void>
  /**
   * Records that the QoS 2 publishes with these numbers were routed completely, although their PUBREL has not come. The
   * connection need not own the session any more, because a client id never reuses a number. Skips unknown numbers.
   */
  markRouted(owner: SessionHandle, numbers: readonly number[]): Promise<void>
  /**
   * Frees an inbound QoS 2 packet id after PUBREL. Resolves once that is committed: to true, or to false if the id is
   * unknown.
   */
  release(owner: SessionHandle, packetId: number): Promise<boolean>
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
  /** Set to record the connection's presence. An offline state is kept this long. */
  presenceRetentionSeconds?: number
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
   * Inbox.keepBehindWills}.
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
  /** The same without the retained messages of a SUBSCRIBE, which can overtake others. */
  liveSentUpTo?: number
  /** How much of the will's delay has passed: the time from the close until now, or until the client returned. */
  ageMs?: number
  /** Why the connection ended. Set only if its presence is recorded. */
  reason?: OfflineReason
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
  /** Set if the user owns the client id (since 0.4.0). */
  ownsClientId?: true
  /** See `InboxLimits.origin`. A list omits it, as do nodes of earlier releases. */
  limitsSource?: string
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
   * Set for a subscription that replays a stream, which has no route and is never pending.
   * Without it, as before late 0.2.0, a filter that begins with `$stream/` is an ordinary one.
   */
  position?: StreamPosition
  /** In a request: its Retain Handling, from which the session derives {@link owed}. */
  retainHandling?: number
  /** Set for a pending subscription, unless it was stored before 0.8.0. Read it with `owedRetainedOf`. */
  owed?: OwedRetained | null
}

/** A SUBSCRIBE whose retained messages are not all sent. It outlasts a later one that asks for none. */
export interface OwedRetained extends RetainedProgress {
  options: SubscriptionOptions
  /** The last entry of the session's queue that precedes it. */
  earlierUpTo: number
  /** In the result of an attach: when the previous connection ended, if that is known. Only release 0.8.0 reads it. */
  sentUntilMs?: number
}

/** How far a connection of release 0.8.0 had come with the retained messages of a subscription. Later releases ignore it. */
export interface RetainedProgress {
  /** Those at QoS 1 and 2 up to this topic need not be read again. `#` stands for all. */
  sentUpTo?: string
  /** None at QoS 0 after this topic was sent. Empty if none was sent at all, and absent if that is unknown. */
  qos0SentUpTo?: string
  runs?: readonly RetainedRun[]
}

export type FilterProgress = RetainedProgress & { filter: string }

/** The retained messages of one SUBSCRIBE. They end at `lastSequence` in the queue, but were sent after `earlierUpTo`. */
export interface RetainedRun {
  earlierUpTo: number
  lastSequence: number
}

/** Where a reader continues: the next offset in each partition of the stream with this id. */
export interface StreamPosition {
  id: string
  offsets: readonly number[]
}

export type SubscribeOutcome = 'new' | 'replaced' | 'quota'

/** Two unsigned 32-bit hashes of a QoS 2 publish's topic and payload. */
export interface PublishDigests {
  /** Absent in data before 0.8.0. */
  sound: number
  /** The weaker hash of earlier releases. It decides alone if the publish or its retransmission lacks the sound one. */
  former: number
}

export interface PublishNumber {
  /** The deduplication number of a QoS 2 publish. It increases with each new QoS 2 publish of the session. */
  number: number
  /** True if the packet id was already known, which makes the PUBLISH a retransmission. */
  repeated: boolean
  /** Set for the retransmission of a publish that was {@link Qos2Calls.markRouted | routed completely}. */
  isRouted?: true
  /**
   * The sequence number of the oldest QoS 2 publish that the client might still resend. Subscribers' queues remember
   * these numbers to detect duplicates, and can forget lower ones.
   */
  floor: number
}
