import { TEXT } from '../../../base/bytes/fields.ts'
import type { SubscriptionOptions } from '../../../dist/index.ts'
import type { OrderBy } from '../../../domain/group-order.ts'
import type { FeedEntry, InboxLimits } from '../../contract.ts'
import type { QueueLoad } from '../../queue/store/queue-record.ts'
import type { HasChildren, Keyed } from '../../store/command.ts'
import type { EvictedMember } from './evicted-members.ts'
import type { Declaration, MemberProgress } from './group-record.ts'

/**
 * Identifies the shared subscription member that sends a command. `key` is the key prefix of the subscription's stored
 * queue. The command is accepted only if `connection` is the member's current connection.
 */
export interface Member extends Keyed {
  member: string
  connection: string
}

export const MEMBER = { member: TEXT, connection: TEXT }

export interface JoinCommand extends Keyed {
  type: 'join'
  member: string
  incarnation: number
  options: SubscriptionOptions
  /**
   * The new limits of the shared subscription's queue. Despite its name, `filtersMax` here limits the number of
   * members; 0 means no limit.
   */
  limits: InboxLimits
  /** In a full group, the member takes the place of an idle offline one (since 0.5.0). */
  evicts?: true
  /** A divided group evicts only these members, which are idle in all partitions (since 0.5.0). */
  replaces?: string[]
  /** The member is about to open its feed, so it is not idle (since 0.5.0). */
  isConnected?: true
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
   * Makes a `$share` group's queue ordered, until a member opens without it (since 0.3.0).
   */
  isListedOrdered?: true
  /** The connection has missed no assignment, so the response need not list them (since 0.4.0). */
  isUpToDate?: true
  /** Entries that the connection's client holds, which the response need not list (since 0.4.0). */
  held?: readonly number[]
  /** What an ordered group orders by, if not the publisher (since 0.4.0). */
  orderBy?: OrderBy
  /** Set for an ordered group (since 0.5.0). */
  handover?: HandoverTerms
}

/** What an ordered group needs to know to move keys. For both fields, 0 means no limit. */
export interface HandoverTerms {
  /** How long a key waits for a member that makes no progress. The latest value applies to the whole group. */
  timeoutMs: number
  /** The client's Maximum Packet Size. */
  packetBytesMax: number
}

export interface OpenedResponse extends HasChildren {
  type: 'opened'
  owed: FeedEntry[]
  /** The time of the log entry, if `owed` is complete (since 0.4.0). */
  listedAtMs?: number
  /** The entries up to this sequence number are older than those of the last child. */
  cut?: number
}

export interface MemberTrimCommand extends Member {
  type: 'member-trim'
  sequences: readonly number[]
  /** Since 0.4.0. */
  demand?: MemberDemand
}

/** What a member's node reports about the member's speed. */
export interface MemberDemand {
  /** Maximum entries assigned to the member: those in flight, and the node's read-ahead. */
  credit: number
  progress: MemberProgress
  /** Assigned entries that go back to the queue. */
  returned: readonly number[]
}

/** Applies a definition to a partition of a group's queue (since 0.5.0). */
export interface DeclareCommand extends Keyed {
  type: 'declare'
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

export type MemberDeclineCommand = Member & { type: 'member-decline'; sequence: number; isTooLarge?: true }

export type LeftResponse = HasChildren & {
  type: 'left'
  endedIncarnation: number | null
  /** The member has not left: this evicted one must join all partitions first (feature gate `offline-members`). */
  successor?: EvictedMember & { limits: InboxLimits }
}

/** The response to a `member-trim` with a demand. Earlier releases treat it as `done`. */
export type MemberTrimmedResponse = { type: 'member-trimmed'; load: QueueLoad; hasPause?: true }

export type DeclareResponse =
  | (HasChildren & { type: 'declared'; incarnation: number })
  /** The queue has seen a later definition, or a later deletion. */
  | { type: 'outdated'; versionMin: number }

/** `incarnation` is that of the queue that now has this name, if any. */
export type UndeclaredResponse = HasChildren & {
  type: 'undeclared'
  endedIncarnation: number
  incarnation: number | null
}
