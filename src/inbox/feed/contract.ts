import type { SubscriptionOptions } from '../../dist/index.ts'
import type { OrderBy } from '../../domain/group-order.ts'
import type { GroupSettings } from '../../domain/group-settings.ts'
import type { Message, QoS } from '../../domain/message.ts'
import type { GroupKey, SessionHandle } from '../keys.ts'
import type { Failure } from '../queue/store/failure-record.ts'
import type { Isolation } from './core/isolation.ts'

export interface FeedCalls {
  /**
   * Starts delivering a session's queued messages to the connection that owns it, beginning with the oldest
   * unacknowledged one. At most `options.credit` messages are delivered but unacknowledged at a time. If the session
   * already has a feed on this node, that feed reports `taken-over`.
   */
  open(owner: SessionHandle, options: FeedOptions, sink: FeedSink): Feed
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
  /** True while the session's queue has entries that the feed has not delivered. */
  readonly hasUnsent?: boolean
  /**
   * For a session's own queue: postpones a delivered entry if the client's estimated window has no space for it, or
   * if earlier ones are postponed. It then passes the entry to {@link FeedSink.resumed}. Returns false if the caller
   * must send it now.
   */
  postpone?(entry: FeedEntry): boolean
  readonly hasPostponed?: boolean
  /** For a shared subscription: applies a change of {@link FeedOptions.isListedOrdered} to the group's queue. */
  renew?(): void
  /**
   * Stops delivering queued messages to the client. In a shared group, messages whose delivery is incomplete go to
   * other members.
   */
  close(): void
}

/**
 * The callbacks that deliver a stored queue's messages to a client's connection. They are never called synchronously
 * from a {@link Feed} method.
 */
export interface FeedSink {
  entries(entries: readonly FeedEntry[]): void
  /** Required if the connection calls {@link Feed.postpone}. */
  resumed?(entries: readonly FeedEntry[]): void
  /** Called when the session was taken over or has ended, or an operator has edited its queue. Delivery then stops. */
  lost(reason: 'taken-over' | 'expired' | 'removed' | 'edited' | 'closed'): void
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

export interface FeedMemory {
  readonly shareBytes: number
  keep(message: Message): void
  drop(message: Message): void
}

export interface FeedOptions {
  /** Maximum number of queue entries that are sent to the client and not yet acknowledged. At most 32,767. */
  credit: number
  /** Maximum bytes of unacknowledged messages. The last message pushed may exceed the limit. */
  bytesMax: number
  /** The client's account. Its share lowers `bytesMax` while memory is short, and it keeps the QoS 0 messages that wait. */
  memory?: FeedMemory | undefined
  /** True for an MQTT client. Unless its window is stated, it gets only as many entries as its speed calls for. */
  isClient?: boolean
  /** True if the client or its user has stated `credit`, which is otherwise only a ceiling. */
  isWindowStated?: boolean
  /** Whether every entry that was pushed has left this node. Their bytes then cannot block a silent client's feed. */
  isDrained?: () => boolean
  /** How many pushed entries of a session wait behind a SUBSCRIBE. */
  heldEntries?: () => number
  /** Whether they wait for retained messages, which may follow them in the queue. The feed then reads past its window. */
  awaitsRetained?: () => boolean
  /** Called when the client has received an entry of the session's own queue, or the connection has skipped it. */
  acknowledged?: (sequence: number) => void
  /** Whether the node has paused reading the client, and so its acknowledgements. */
  isPaused?: () => boolean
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

/** Why a group's member cannot take a message. */
export type DeclineReason = 'not-authorized' | 'too-large'

/** What the feeds of one connection's declared groups share. */
export interface WorkerConnection {
  readonly isolation: Isolation
  /** True if the connection has ended without a DISCONNECT, and the broker did not cause that. */
  readonly isLost: boolean
  /** Closes the connection because of acknowledgement timeouts. */
  disconnect(): void
}
