import type { SubscriptionOptions } from '../../dist/index.ts'
import type { StepResponse } from '../../kv/range/tenant-removal.ts'
import type { OrderBy } from '../../model/group-order.ts'
import type { InboxId, TenantId } from '../../model/ids.ts'
import type { Message, QoS } from '../../model/message.ts'
import type { OfflineReason } from '../../model/presence.ts'
import type { BacklogQuery, BacklogResult, ProblemsResult } from '../backlog/types.ts'
import type { ExportQuery, ExportResult } from '../backup/store/export-types.ts'
import type {
  Allowance,
  ConnectorBacklog,
  ConnectorInboxSetup,
  ConnectorInboxState,
  Dedup,
  FeedEntry,
  InboxHead,
  InboxLimits,
  InboxSubscription,
  InboxUsage,
  InsertCopy,
  InsertResult,
  OfflineQueue,
  PublishNumber,
  QueueSize,
  QueueSpace,
  StreamPosition,
  SubscribeOutcome,
  Will,
  WillOwner,
} from '../contract.ts'
import type { Failure, FailureReason } from '../dead-letters/store/failure-record.ts'
import type { Holder } from '../fencing/store/holders.ts'
import type { FillingResult } from '../filling/ranking.ts'
import type { Declaration, MemberProgress } from '../groups/store/group-record.ts'
import type { PresenceRecord } from '../presence/store/presence-record.ts'
import type { QueueLoad } from '../queue/store/queue-load.ts'
import type { CommandExtension } from './extensions.ts'
import type { QueueState } from './records.ts'
import type { TimerKind } from './schema.ts'

/**
 * The commands that change stored sessions, as they are replicated through the Raft log. A command's `key` identifies a
 * session or shared subscription by its key prefix (see `schema.ts`), and decides which range runs the command. Every
 * command is safe to retry: it is idempotent by nature, or has a sequence number.
 */
export type Command = FixedCommand & {
  /** Further fields, as a protobuf message. Set it only once the feature gate `job-rules` is enabled. */
  extension?: CommandExtension
}

type FixedCommand =
  | AttachCommand
  | DetachCommand
  | { type: 'remove'; key: Uint8Array; incarnation: number | null }
  | (Fenced & { type: 'subscribe'; subscriptions: readonly InboxSubscription[] })
  | (Fenced & { type: 'confirm'; filters: readonly string[] })
  /** Stores the position of a stream subscription. Used only once the feature gate `streams` is enabled. */
  | (Fenced & { type: 'advance'; filter: string; position: StreamPosition })
  | (Fenced & { type: 'unsubscribe'; filters: readonly string[] })
  | InsertCommand
  | TrimCommand
  | (Fenced & { type: 'received'; sequence: number })
  | (Fenced & { type: 'receive'; packetId: number })
  /**
   * Records that the client has resent a QoS 2 PUBLISH with DUP set. `digest`, a hash of the message, distinguishes a
   * resend of a rejected message from a new message that reuses the packet id.
   */
  | (Fenced & { type: 'again'; packetId: number; digest: number })
  /**
   * Records that the broker rejected the client's QoS 2 PUBLISH with this packet id. `digest` is a hash of the message,
   * by which it is recognized if the client resends it.
   */
  | (Fenced & { type: 'refuse'; packetId: number; digest: number })
  | (Fenced & { type: 'release'; packetId: number })
  | { type: 'fired'; key: Uint8Array; number: number }
  /** Confirms that this version of a client's presence state has been published. */
  | { type: 'presence-published'; key: Uint8Array; version: number }
  | JoinCommand
  /**
   * Removes a member from a shared subscription. `incarnation` says which of that client's successive sessions is
   * meant, and null matches any.
   */
  | { type: 'leave'; key: Uint8Array; member: string; incarnation: number | null }
  | MemberOpenCommand
  | (Member & { type: 'member-close' })
  /** Closes a member that has been silent for its group's timeout, so it holds no key (feature gate `key-handover`). */
  | (Member & { type: 'member-timeout' })
  | MemberTrimCommand
  | MemberFailCommand
  | (Member & { type: 'member-bind'; sequence: number; packetId: number; released: boolean })
  /** The member may not receive this entry, which goes to another one (feature gate `group-selection`). */
  | (Member & { type: 'member-decline'; sequence: number; isTooLarge?: true })
  | DivideCommand
  | DeclareCommand
  | UndeclareCommand
  /** Sets the part of a group's limits that one partition may use (feature gate `group-partitions`). */
  | { type: 'set-share'; key: Uint8Array; share: number }
  | DueCommand
  | { type: 'index'; key: Uint8Array }
  | NodeCommand
  /** Scans the next stored sessions for those of a fenced node, and detaches them. */
  | { type: 'sweep'; key: Uint8Array }
  /** Detaches one session, or a group's members, from the nodes that are fenced (feature gate `indexed-sweep`). */
  | { type: 'sweep-inbox'; key: Uint8Array }
  /** Ends a session that has been offline since `sinceMs`. */
  | { type: 'expire'; key: Uint8Array; incarnation: number; sinceMs: number }
  | ConfigureCommand
  /** Changes the limits of a session's or a group's queue (feature gate `queue-limits`). */
  | (Fenced & { type: 'set-limits'; limits: InboxLimits })
  /** Confirms that a node has seen one refusal, and has stopped its publisher (feature gate `queue-limits`). */
  | { type: 'confirm-refusal'; key: Uint8Array; incarnation: number }
  | ReviewLimitsCommand
  /** Deletes some of a queue's expired entries (feature gate `queue-upkeep`). */
  | { type: 'drop-expired'; key: Uint8Array }
  | DeadLetterPauseCommand
  /** Deletes the queue of a connector's partition. */
  | { type: 'retire'; key: Uint8Array }
  | RemoveTenantCommand
  /** Deletes some stale timers of the range that contains `key` (feature gate `tenant-lifecycle`). */
  | { type: 'prune-timers'; key: Uint8Array }
  | DiscardCommand
  | DeadLettersCommand
  | RestoreCommand
  /**
   * Finishes restoring a session from a backup. It is sent after the session's subscriptions have been added to the
   * routing table.
   */
  | { type: 'finish-restore'; key: Uint8Array; incarnation: number }

/** Gives an offline session its current limits, unless it has connected since `attachment` (feature gate `queue-upkeep`). */
export interface ReviewLimitsCommand extends InboxRef {
  type: 'review-limits'
  attachment: number
  /** The queue's last entry before it postponed its drops. */
  tail: number
  limits: InboxLimits
  limitsAtMs: number
}

/** The response to an insert whose node must act on the queue's state (feature gate `queue-upkeep`). */
export interface InsertedResponse {
  type: 'inserted'
  result: InsertResult
  /** Set if the queue has backpressure, and is near its limits. */
  space?: QueueSpace
  /** Set if the queue's limits need a review. */
  offline?: OfflineQueue
}

/** The optional fields are set only for a query `withSpace`, and a queue with backpressure that is near its limits. */
export interface BacklogState extends ConnectorBacklog, HasChildren {
  type: 'backlog'
  space?: QueueSpace
  incarnation?: number
  offline?: OfflineQueue
  mayHaveExpired?: boolean
}

/** Deletes one message of a queue, or all if `sequence` is null (feature gate `queue-admin`). */
export interface DiscardCommand extends InboxRef {
  type: 'discard'
  extension?: CommandExtension
  sequence: number | null
}

/** Edits the dead letters with sequence numbers in [from, to] (feature gate `declared-groups`). */
export interface DeadLettersCommand extends InboxRef {
  type: 'dead-letters'
  /** `return` retries them at their places in the queue, and `append` at its end. */
  action: 'delete' | 'return' | 'append'
  from: number
  to: number
}

/** Restores a session or queue from a backup. A large one is split into parts, with one command for each. */
export interface RestoreCommand {
  type: 'restore'
  extension?: CommandExtension
  key: Uint8Array
  /** The id of the backup. */
  backup: string
  /**
   * True if restoring the backup may overwrite a session that the cluster already has for this client id. A session
   * that was restored from this same backup does not count as such a conflict.
   */
  replace: boolean
  isFirst: boolean
  isLast: boolean
  /**
   * The state of the session to restore, or null if the command restores the queue of a shared subscription or a
   * connector.
   */
  session: RestoredSession | null
  subscriptions: readonly InboxSubscription[]
  entries: readonly RestoredEntry[]
}

export interface RestoredSession {
  user: string
  /** Set if the user owns the client id (feature gate `session-owners`). */
  ownsClientId?: true
  address: string
  protocol: 3 | 4 | 5
  expirySeconds: number
  /** When the session's client disconnected, or null if it was still connected when the backup was taken. */
  disconnectedAtMs: number | null
  limits: InboxLimits
  receivedPacketIds: readonly number[]
}

export interface RestoredEntry {
  /** The entry's sequence number in the backup. */
  sequence: number
  /**
   * If this queued message was possibly sent to a client before the backup was taken, the packet id that it had.
   * Otherwise 0.
   */
  packetId: number
  /**
   * For a message in a shared subscription's queue: the member to which it was possibly sent, with `packetId`, before
   * the backup was taken. Unused for other queues.
   */
  member: string
  /** The encoded queue entry. */
  value: Uint8Array
}

/**
 * The result of restoring a session or queue. `present` means that it was already restored from this backup. `skipped`
 * means that a different one with the same name exists in the cluster.
 */
export type RestoreOutcome = 'restored' | 'replaced' | 'present' | 'skipped' | 'expired'

export interface RestoreResponse {
  type: 'restored'
  outcome: RestoreOutcome
  incarnation: number
  /**
   * The subscriptions that the caller must add to the routing table. They are returned once the last part of a session
   * has been restored.
   */
  unrouted: InboxSubscription[]
}

/** Creates or updates the queue of a connector's partition. */
export interface ConfigureCommand extends ConnectorInboxSetup {
  type: 'configure'
  key: Uint8Array
}

/**
 * Grants or revokes a node's right to serve the sessions stored in a range. The right belongs to one incarnation, that
 * is, one run of the node. `key` is any key in the range.
 *
 * - `enter`: this incarnation may serve sessions from now on, and earlier ones are barred (fenced).
 * - `fence`: this incarnation may no longer serve sessions.
 * - `exit`: this incarnation has released all its sessions and is stopping.
 * - `routed`: the subscriptions of the barred incarnations have been removed from the routing table.
 * - `swept`: the barred incarnations up to this one have no session left (feature gate `indexed-sweep`).
 */
export interface NodeCommand {
  type: 'enter' | 'fence' | 'exit' | 'routed' | 'swept'
  key: Uint8Array
  node: string
  incarnation: number
}

/**
 * Identifies the session and the connection that a command comes from. The command fails with `conflict` if either has
 * been replaced since. `incarnation` tells apart successive sessions of one client id. `connection` is {@link
 * NO_CONNECTION} for an offline session.
 */
export interface Fenced {
  key: Uint8Array
  incarnation: number
  connection: string
}

/**
 * Identifies the shared subscription member that sends a command. `key` is the key prefix of the subscription's stored
 * queue. The command is accepted only if `connection` is the member's current connection.
 */
export interface Member {
  key: Uint8Array
  member: string
  connection: string
}

export interface AttachCommand {
  type: 'attach'
  key: Uint8Array
  connection: string
  node: string
  /**
   * Identifies the current run of the node that the client is connecting to. The command is rejected if that run has
   * lost the right to serve sessions.
   */
  nodeIncarnation: number
  cleanStart: boolean
  expirySeconds: number
  will: Will | null
  user: string
  /** Set if the user owns the client id (feature gate `session-owners`). */
  ownsClientId?: true
  address: string
  protocol: 3 | 4 | 5
  limits: InboxLimits
  /** Set if the connection's presence is recorded. */
  presenceRetentionSeconds?: number
  /** Set if the connection's trims will report its lag (feature gate `delivery-windows`). */
  reportsLag?: true
}

/**
 * Records in a stored session that its connection has ended. `incarnation` may be 0 to match any session of the client
 * id, because the connection id already identifies the session.
 */
export interface DetachCommand extends Fenced {
  type: 'detach'
  expirySeconds: number | null
  discardWill: boolean
  /**
   * Set if another node is marking the session offline because the client's node has died. The client's permission to
   * publish its will must then still be checked, since the dead node could not do so.
   */
  abandoned?: true
  /** Set only if the connection's presence is recorded. */
  reason?: OfflineReason
  sentUpTo: number
}

export interface InsertCommand {
  type: 'insert'
  key: Uint8Array
  incarnation: number
  qos: QoS
  retain: boolean
  standing: boolean
  subscriptionIds: readonly number[]
  message: Message
  dedup: Dedup | null
  /** Whether drops are added to `QueueState.dropped` (feature gate `queue-admin`). */
  countsDrops?: true | undefined
  /**
   * Set for an admitted message, with `countsDrops`: when its node last saw the limits change, or 0 (feature gate
   * `queue-upkeep`).
   */
  limitsAtMs?: number | undefined
  /** Further copies of the message (feature gate `subscription-settings`). */
  copies?: readonly InsertCopy[]
  /** Used only once the feature gate `queue-limits` is open. */
  allowance?: Allowance
  /** For a partition of a group's queue: the depth by which the node chose it (feature gate `group-partitions`). */
  depth?: number
  /** For an ordered group: what selects the partition and the member. It is not stored. */
  orderBy?: OrderBy
}

/** One step of dividing the partition of a group's queue that has this depth (feature gate `group-partitions`). */
export interface DivideCommand {
  type: 'divide'
  key: Uint8Array
  step: 'plan' | 'cut'
  depth: number
}

/** Applies a definition to a partition of a group's queue (feature gate `declared-groups`). */
export interface DeclareCommand {
  type: 'declare'
  key: Uint8Array
  declared: Declaration
  limits: InboxLimits
  /** Null if the group keeps no order. */
  orderBy: OrderBy | null
}

/** Deletes a partition of a group's queue, unless its definition has this version or a higher one. */
export interface UndeclareCommand {
  type: 'undeclare'
  key: Uint8Array
  version: number
  /** The limits of the undeclared group in which the persistent members remain. */
  limits: InboxLimits
}

/** A response of a divided queue's partition names its children. */
export interface HasChildren {
  children?: number[]
}

/**
 * Deletes the messages that the client has acknowledged from its session's queue, and reserves further ones for
 * sending.
 */
export interface TrimCommand extends Fenced {
  type: 'trim'
  /**
   * Each connection numbers its commands that delete acknowledged messages, starting at 1. The number ensures that a
   * retried command is applied only once.
   */
  number: number
  /**
   * The sequence numbers of the queue entries to delete, as inclusive ranges in a flat array: [first, last, first,
   * last, ...].
   */
  ranges: readonly number[]
  /**
   * The number and total size of the acknowledged messages that this command deletes from the queue. They are part of
   * the command so that the replicas need not read those messages.
   */
  messages: number
  bytes: number
  /** The client has acknowledged all queue entries below this sequence number. */
  floor: number
  /** The sequence number up to which the connection asks to reserve queued messages for sending to the client. */
  window: number
  /** Needs the feature gate `delivery-windows`. With it, `window` is extended by the dropped entries that it would include. */
  lag?: LagReport
}

/** Whether a session's backlog is due to its client or to the broker. */
export interface LagReport {
  keepsUp: boolean
  /** By how many messages the broker's part has grown since the last report. */
  excused: number
}

export interface MemberOpenCommand extends Member {
  type: 'member-open'
  /**
   * Together with `attachment`, orders a client's connections, so that an older one cannot take a newer one's place in
   * the shared subscription. `incarnation` increases with each new session, and `attachment` with each connection to
   * that session.
   */
  incarnation: number
  attachment: number
  node: string
  nodeIncarnation: number
  credit: number
  /**
   * Makes a `$share` group's queue ordered, until a member opens without it (feature gate `subscription-settings`).
   */
  isListedOrdered?: true
  /** The connection has missed no assignment, so the response need not list them (feature gate `delivery-windows`). */
  isUpToDate?: true
  /** Entries that the connection's client holds, which the response need not list (feature gate `delivery-windows`). */
  held?: readonly number[]
  /** What an ordered group orders by, if not the publisher (feature gate `group-selection`). */
  orderBy?: OrderBy
  /** Set for an ordered group (feature gate `key-handover`). */
  handover?: HandoverTerms
}

/** What an ordered group needs to know to move keys. For both fields, 0 means no limit. */
export interface HandoverTerms {
  /** How long a key waits for a member that makes no progress. The latest value applies to the whole group. */
  timeoutMs: number
  /** The client's Maximum Packet Size. */
  packetBytesMax: number
}

export interface MemberTrimCommand extends Member {
  type: 'member-trim'
  sequences: readonly number[]
  /** Needs the feature gate `delivery-windows`. */
  demand?: MemberDemand
}

/** Returns entries that a member has failed to process, or makes them dead letters (feature gate `declared-groups`). */
export interface MemberFailCommand extends Member {
  type: 'member-fail'
  reason: FailureReason
  deliveries: readonly FailedDelivery[]
  /** With `keepsAssigned`, the response is `dropped` if the member no longer has the entry. */
  extension?: CommandExtension
}

/**
 * Changes a group's pause between dead letters (feature gate `job-rules`). `begin-pause` is a `conflict` unless the failed
 * delivery was sent after the previous pause.
 */
export interface DeadLetterPauseCommand {
  type: 'begin-pause' | 'end-pause'
  key: Uint8Array
  extension?: CommandExtension
}

export interface FailedDelivery {
  sequence: number
  /** The number of the entry's earlier failed deliveries. With it, a repeated command counts once. */
  earlier: number
  /** The time since the entry was sent. */
  ageMs: number
  /** True if the entry was a suspect, and no other one can have caused the failure. */
  wasIsolated: boolean
  /** These two update `stalls` and `isSingledOut` in the entry's failure record. */
  hasStalled: boolean
  isSingledOut: boolean
}

/** What a member's node reports about the member's speed. */
export interface MemberDemand {
  /** Maximum entries assigned to the member: those in flight, and the node's read-ahead. */
  credit: number
  progress: MemberProgress
  /** Assigned entries that go back to the queue. */
  returned: readonly number[]
}

export interface JoinCommand {
  type: 'join'
  key: Uint8Array
  member: string
  incarnation: number
  options: SubscriptionOptions
  /**
   * The new limits of the shared subscription's queue. Despite its name, `filtersMax` here limits the number of
   * members; 0 means no limit.
   */
  limits: InboxLimits
  /** In a full group, the member takes the place of an idle offline one (feature gate `queue-upkeep`). */
  evicts?: true
  /** A divided group evicts only these members, which are idle in all partitions (feature gate `queue-upkeep`). */
  replaces?: string[]
  /** The member is about to open its feed, so it is not idle (feature gate `queue-upkeep`). */
  isConnected?: true
}

/**
 * Fires a stored timer whose deadline has passed. The timer is checked against the session's current record, so a stale
 * timer has no effect.
 */
export interface DueCommand {
  type: 'due'
  key: Uint8Array
  kind: TimerKind
  dueMs: number
  number: number
}

export type Response =
  | InsertResult
  | InsertedResponse
  /**
   * The command succeeded. A command that deletes (`release`, `remove`) returns this only if there was something to
   * delete.
   */
  | 'done'
  /** The session or other record that the command refers to does not exist, so nothing changed. */
  | 'none'
  /** The session has ended, or another connection owns it. */
  | 'conflict'
  /** An operator has deleted entries that the connection's feed may hold (feature gate `queue-admin`). */
  | 'edited'
  /** The shared subscription has reached its member limit. */
  | 'quota'
  /** The requesting node is fenced: it has lost the right to hold sessions, so its commands are rejected. */
  | 'fenced'
  /**
   * The session is not available yet. Either another node still holds it and is being told to close its connection, or
   * the session is being restored from a backup.
   */
  | 'held'
  | AttachResponse
  | RestoreResponse
  | StepResponse
  | { type: 'discarded'; messages: number; more: boolean }
  /** `next` is the `from` of the next step, or null after the last one. `isFull`: a retry ended at the queue's limits. */
  | { type: 'dead-letters'; messages: number; next: number | null; isFull?: true }
  /** `isComplete` is false if a listed entry stays assigned. `hasOthers` is true if another member is connected. */
  | { type: 'failed'; isComplete: boolean; hasOthers: boolean }
  | { type: 'subscribed'; outcomes: SubscribeOutcome[] }
  | { type: 'unsubscribed'; existed: boolean[] }
  | (PublishNumber & { type: 'number' })
  | { type: 'trimmed'; droppedTo: number; window?: number; messagesMax?: number; load?: QueueLoad }
  /** The response to a `member-trim` with a demand. Earlier releases treat it as `done`. */
  | { type: 'member-trimmed'; load: QueueLoad; hasPause?: true }
  | (HasChildren & { type: 'joined'; incarnation: number; created: boolean })
  | (HasChildren & { type: 'left'; endedIncarnation: number | null })
  | (HasChildren & { type: 'limited' })
  | OpenedResponse
  /** The insert was not stored, because the partition has been divided and now has this depth. */
  | { type: 'moved'; depth: number }
  | {
      type: 'planned'
      members: Pick<JoinCommand, 'member' | 'incarnation' | 'options'>[]
      limits: InboxLimits
      definition?: Pick<DeclareCommand, 'declared' | 'orderBy'> & Pick<Command, 'extension'>
    }
  | (HasChildren & { type: 'declared'; incarnation: number })
  /** The queue has seen a later definition, or a later deletion. */
  | { type: 'outdated'; versionMin: number }
  /** `incarnation` is that of the queue that now has this name, if any. */
  | (HasChildren & { type: 'undeclared'; endedIncarnation: number; incarnation: number | null })
  | (ConnectorInboxState & { type: 'configured' })

export interface OpenedResponse extends HasChildren {
  type: 'opened'
  owed: FeedEntry[]
  /** The time of the log entry, if `owed` is complete (feature gate `delivery-windows`). */
  listedAtMs?: number
  /** The entries up to this sequence number are older than those of the last child. */
  cut?: number
}

export interface AttachResponse {
  type: 'attached'
  incarnation: number
  attachment: number
  sessionPresent: boolean
  subscriptions: InboxSubscription[]
  received: { packetId: number; number: number }[]
  ended: { incarnation: number; subscriptions: InboxSubscription[] } | null
  previous: { connection: string; node: string } | null
  /** The sequence number of the last entry in the session's queue. Nodes of earlier releases do not send it. */
  tail?: number
  /**
   * Set if the will message of this client's earlier connection is still being published. Nodes that run an older
   * release never set it.
   */
  willPending?: true
  /** Set if the resumed session was last used by another user. */
  isInherited?: true
}

export interface InboxRef {
  key: Uint8Array
  incarnation: number
}

/**
 * A connected client to which a QoS 0 message can be forwarded. It is the client of a session, or a member of a shared
 * subscription.
 */
export interface Receiver {
  /** The shared subscription member that should get the QoS 0 message. Empty for an ordinary subscription. */
  inbox: string
  node: string
  /**
   * To keep the order, a forwarded QoS 0 message must be delivered after the messages already in the subscriber's
   * stored queue. This is the sequence number of the last of those, or 0 if there is none.
   */
  after: number
}

/**
 * Where to deliver a QoS 0 message for a session or shared subscription. `receivers` lists the connected clients.
 * `queue` says whether to store the message if none of them takes it.
 */
export type Location = 'absent' | { receivers: Receiver[]; queue: boolean }

export type Query =
  /**
   * Reads a session's state. If `wills` is set, the response is `will-pending` for as long as the client's will is
   * being published. Older releases ignore `wills`. `withWill` changes the response type to `will`, and older
   * releases ignore it too.
   */
  | { type: 'head'; key: Uint8Array; wills?: true; withWill?: true }
  /** Finds the keys for which `head` with `wills` may return something. Needs the feature gate `session-lookups`. */
  | { type: 'stored'; keys: readonly Uint8Array[] }
  | (Fenced & { type: 'open' })
  /** Reads up to `limit` queue entries in [from, to]. The result exceeds `bytesMax` by at most one entry. */
  | {
      type: 'entries'
      key: Uint8Array
      incarnation: number
      from: number
      to: number
      limit: number
      bytesMax: number
      /** Reads dead letters instead (feature gate `declared-groups`). */
      isDead?: true
    }
  /**
   * Looks up the nodes to which a session's QoS 0 messages must be forwarded. `others` lists further sessions to look
   * up, and changes the response type to `locations`. Older releases ignore `others`.
   */
  | { type: 'qos0'; key: Uint8Array; incarnation: number; others?: InboxRef[] }
  /**
   * Lists the sessions whose keys are in [from, to). The listing stops early at the end of the storage range that
   * serves the query.
   */
  | { type: 'list'; from: Uint8Array; to: Uint8Array; limit: number; detached?: boolean }
  | { type: 'filters'; key: Uint8Array }
  /**
   * Reads the size of a queue. For a shared subscription, it also lists up to `membersMax` of the members that have
   * persistent sessions. Nodes of older releases ignore `membersMax`.
   */
  | { type: 'queue'; key: Uint8Array; membersMax?: number }
  /** Reads the state of a queue with backpressure. `withSpace` needs the feature gate `queue-upkeep`. */
  | { type: 'backlog'; key: Uint8Array; withSpace?: true }
  | BacklogQuery
  /** Lists the consumers of the range's filling queues (feature gate `filling-queues`). */
  | { type: 'filling' }
  /** Counts some of a tenant's inboxes, from `key` on (feature gate `tenant-lifecycle`). */
  | { type: 'count-tenant'; key: Uint8Array }
  | ExportQuery
  | { type: 'preview-restore'; keys: readonly Uint8Array[]; backup: string }

export type InboxQueryResult =
  | null
  | 'conflict'
  | InboxHead
  | FeedStart
  /**
   * A page of a session's queued messages, encoded. It contains every requested message up to the sequence number
   * `examined`.
   */
  | { type: 'entries'; sequences: number[]; values: Uint8Array[]; examined: number }
  | 'absent'
  | 'drop'
  | 'queue'
  | 'will-pending'
  /**
   * For each requested session, the nodes to which its client is connected, so that QoS 0 messages can be forwarded
   * there. An element is null if another range stores that session.
   */
  | { type: 'locations'; locations: (Location | null)[] }
  /**
   * The nodes to which the session's client, or a shared subscription's members, are connected. If none of them can
   * deliver a QoS 0 message, it is stored when `queue` is true and dropped otherwise.
   */
  | { type: 'online'; nodes: string[]; queue: boolean }
  /**
   * A page of a session listing. `last` is the last session or shared subscription that was scanned, or null if there
   * was none.
   */
  | { type: 'list'; heads: InboxHead[]; next: Uint8Array | null; last: InboxId | null }
  /** The positions of the requested keys that have a session or a pending will, or belong to another range. */
  | { type: 'stored'; indexes: number[] }
  /** A session's encoded will, or null if it has none. */
  | { type: 'will'; value: Uint8Array | null }
  | { type: 'filters'; subscriptions: InboxSubscription[] }
  | (QueueSize & HasChildren & { type: 'queue' })
  | BacklogState
  | BacklogResult
  | ProblemsResult
  | FillingResult
  | TenantCountResult
  | ExportResult
  | { type: 'preview-restore'; outcomes: RestoreOutcome[] }

/**
 * The initial state of a session's stored queue, which a connection receives when it opens the queue to deliver its
 * messages.
 */
export interface FeedStart {
  type: 'feed'
  head: number
  tail: number
  window: number
  sentUpTo: number
  messagesMax: number
  queueQos0: boolean
}

/**
 * An event that is emitted on this node when applying a Raft log entry changes a stored session or shared subscription.
 * `name` identifies which one: it is the storage key prefix as a string.
 */
export type Effect =
  /** A message was appended to the queue of a connected session and can be sent to its client. */
  | { type: 'grown'; name: string; incarnation: number; entry: FeedEntry; bytes: number }
  /**
   * Reports that a message in a shared subscription's queue was assigned to a member. That member is connected and is
   * reading the queue.
   */
  | { type: 'assigned'; name: string; member: string; connection: string; entry: FeedEntry }
  /**
   * Asks a client's older connections to release its session, because a new connection is taking it over. `attachment`
   * numbers the session's connections in order, so that one that is newer still can ignore this event.
   */
  | { type: 'attached'; name: string; incarnation: number; attachment: number; connection: string }
  /** The session was detached from its connection and is now offline. */
  | { type: 'freed'; name: string }
  /** The nodes that serve a session, or a group's members, may have changed. These are all of them. */
  | { type: 'holders'; name: string; holders: readonly Holder[] }
  /** An operator has deleted entries that this connection's feed may hold, so the feed must end. */
  | { type: 'edited'; name: string; connection: string }
  /** The member with this connection must open again: its group's queue has a further partition, or another order. */
  | { type: 'divided'; name: string; connection: string }
  | { type: 'dead-letter'; key: Uint8Array; sequence: number; failure: Failure }
  | { type: 'queues'; changes: QueueChange[] }
  | EndedEffect
  | WillEffect
  /** A presence state must be published. */
  | { type: 'presence'; name: string; record: PresenceRecord }
  | NodeEffect
  | ContendedEffect
  /**
   * Messages were dropped from a queue. `full-newest`: a full queue rejected the new message. `full-oldest`: it dropped
   * older messages to make space. `session-ended`: the last member left the shared subscription that owned the queue.
   */
  | {
      type: 'dropped'
      key: Uint8Array
      reason: 'full-oldest' | 'full-newest' | 'expired' | 'session-ended'
      count: number
    }
  /** The last member has left an undeclared group, whose queue had `count` messages. */
  | { type: 'abandoned'; key: Uint8Array; count: number }
  /** The changes that a batch of commands made to a tenant's usage counters. */
  | CountEffect

/** What a batch of commands did to the queue of a session or group. */
export interface QueueChange {
  name: string
  /** The new state, or null if the queue was deleted. */
  queue: QueueState | null
  /** Stored messages that were dropped for space. */
  evicted: number
  /** New messages that were dropped for lack of space. */
  rejected: number
  /** Entries that an operator deleted, or that became dead letters. */
  discarded: number
  /** Set if dead letters have returned to the queue, possibly before its first message. */
  hasRetried?: true
  /** When a group that does not require acknowledgements last sent a message at QoS 0. */
  qos0AtMs?: number
}

/** A will is due and must be published. */
export interface WillEffect {
  type: 'will'
  key: Uint8Array
  number: number
  message: Message
  user: WillOwner['user']
  sender: string
  listener?: string
}

/** Reports a change in a node's permission to serve the sessions that this range stores. */
export interface NodeEffect {
  type: 'node'
  node: string
  /**
   * Identifies the run of the node that may currently serve this range's sessions, or 0 if the node may not serve them.
   */
  present: number
  fenced: number
  owesRoutes: boolean
  /**
   * True if this log entry revoked the node's right to serve sessions. That happens on the Raft leader's decision, or
   * when the node registers again after a restart.
   */
  isFence: boolean
  /**
   * Number of sessions that this log entry marked offline, because the node that served them lost its right to do so.
   */
  sessions: number
}

/**
 * Reports that a client cannot resume its session yet, because another node still has the right to serve that session.
 * `node` and `incarnation` identify that node and its run.
 */
export interface ContendedEffect {
  type: 'contended'
  node: string
  incarnation: number
}

export interface EndedEffect {
  type: 'ended'
  key: Uint8Array
  name: string
  incarnation: number
  /**
   * Why the session ended. `replaced` means that the client connected again and got a new session. In that case, the
   * node that it connected to removes the old session's subscriptions from the routing table.
   */
  reason: 'expired' | 'removed' | 'replaced'
  subscriptions: InboxSubscription[]
  /** Number of messages that were still queued when the session ended. */
  messages: number
}

/**
 * Reports how a tenant's storage usage in this range has changed. It also carries the numbers of newly queued messages,
 * dropped messages and published will messages.
 */
export interface CountEffect extends InboxUsage {
  type: 'count'
  tenant: TenantId
  inserts: number
  drops: number
  wills: number
}

/** Deletes some of a tenant's inboxes, from `key` on (feature gate `tenant-lifecycle`). */
export interface RemoveTenantCommand {
  type: 'remove-tenant'
  key: Uint8Array
}

export interface TenantCountResult {
  type: 'count-tenant'
  sessions: number
  messages: number
  next: Uint8Array | null
}
