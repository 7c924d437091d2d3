import type { OrderBy } from '../../../domain/group-order.ts'
import type { Message, QoS } from '../../../domain/message.ts'
import type {
  Allowance,
  ConnectorBacklog,
  Dedup,
  InboxLimits,
  InsertCopy,
  InsertResult,
  OfflineQueue,
  QueueSpace,
} from '../../contract.ts'
import type { Fenced, HasChildren, InboxRef } from '../../store/command.ts'
import type { CommandExtension } from '../../store/extensions.ts'
import type { QueueLoad } from './queue-record.ts'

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
  /** Whether drops are added to `QueueState.dropped` (since 0.4.0). */
  countsDrops?: true | undefined
  /**
   * Set for an admitted message, with `countsDrops`: when its node last saw the limits change, or 0
   * (since 0.5.0).
   */
  limitsAtMs?: number | undefined
  /** Allows the entry to be stored in a pack (feature gate `packed-queues`). See `entry-pack.ts`. */
  mayPack?: true | undefined
  /** Further copies of the message (since 0.3.0). */
  copies?: readonly InsertCopy[]
  /** Since 0.4.0. */
  allowance?: Allowance
  /** For a partition of a group's queue: the depth by which the node chose it (since 0.4.0). */
  depth?: number
  /** For an ordered group: what selects the partition and the member. It is not stored. */
  orderBy?: OrderBy
  /** Set only while the tenant has a ceiling: see `ceiling.ts`. */
  extension?: CommandExtension
}

/** The response to an insert whose node must act on the queue's state (since 0.5.0). */
export interface InsertedResponse {
  type: 'inserted'
  result: InsertResult
  /** Set if the queue has backpressure, and is near its limits. */
  space?: QueueSpace
  /** Set if the queue's limits need a review. */
  offline?: OfflineQueue
}

/** The insert was not stored, because the partition has been divided and now has this depth. */
export type MovedResponse = { type: 'moved'; depth: number }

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
  /** Since 0.4.0. With it, `window` is extended by the dropped entries that it would include. */
  lag?: LagReport
}

/** Only earlier releases report a lag: see `released-grace.ts`. */
export interface LagReport {
  keepsUp: boolean
  /** By how many messages the broker's part has grown since the last report. */
  excused: number
}

/** What every trim reports today. The field must be present, because it also selects how the window is extended. */
export const NO_LAG: Readonly<LagReport> = { keepsUp: false, excused: 0 }

export interface TrimmedResponse {
  type: 'trimmed'
  droppedTo: number
  window?: number
  messagesMax?: number
  load?: QueueLoad
}

/** Gives an offline session its current limits, unless it has connected since `attachment` (since 0.5.0). */
export interface ReviewLimitsCommand extends InboxRef {
  type: 'review-limits'
  attachment: number
  /** The queue's last entry before it postponed its drops. */
  tail: number
  limits: InboxLimits
  limitsAtMs: number
}

/** Deletes one message of a queue, or all if `sequence` is null (since 0.4.0). */
export interface DiscardCommand extends InboxRef {
  type: 'discard'
  extension?: CommandExtension
  sequence: number | null
}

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
  /** See `Session.overtakenAfter`. */
  overtakenAfter?: number
  messagesMax: number
  queueQos0: boolean
}

/** The optional fields are set only for a query `withSpace`, and a queue with backpressure that is near its limits. */
export interface BacklogState extends ConnectorBacklog, HasChildren {
  type: 'backlog'
  space?: QueueSpace
  incarnation?: number
  offline?: OfflineQueue
  mayHaveExpired?: boolean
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
