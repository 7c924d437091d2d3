import type { TenantId } from '../../domain/ids.ts'
import type { Message } from '../../domain/message.ts'
import type { FeedEntry, InboxSubscription, InboxUsage, WillOwner } from '../contract.ts'
import type { Holder } from '../fencing/store/holders.ts'
import type { PresenceRecord } from '../presence/store/presence-record.ts'
import type { Failure } from '../queue/store/failure-record.ts'
import type { QueueState } from '../queue/store/queue-record.ts'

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
  /** A partition of a connector now has this state, or none. */
  | { type: 'connector-size'; name: string; queue: QueueState | null }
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
  /** A session with `count` messages was deleted with its tenant. */
  | { type: 'deleted-with-tenant'; key: Uint8Array; count: number }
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
  /** Set if something of the client's next connection must follow the will, which therefore waits for no rate. */
  isAwaited?: true
  /** Set with `isAwaited` if that is no will, but the client, which waits for the will's confirmation. */
  isForClient?: true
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
 * dropped messages, published will messages and expired sessions.
 */
export interface CountEffect extends InboxUsage {
  type: 'count'
  tenant: TenantId
  inserts: number
  drops: number
  wills: number
  expired: number
}

/** Whether it is harmless to repeat an effect after a restart, because it changes only this node's memory or has a version. */
export function mayRepeat({ type }: Effect): boolean {
  return (
    type === 'grown' ||
    type === 'assigned' ||
    type === 'divided' ||
    type === 'dead-letter' ||
    type === 'count' ||
    type === 'attached' ||
    type === 'freed' ||
    type === 'holders' ||
    type === 'queues' ||
    type === 'presence'
  )
}
