import type { ErrorCode } from '../../base/errors.ts'

/** A replica id: a positive integer that is never reused within a group, even after a removal. */
export type ReplicaId = number

export type Role = 'follower' | 'pre-candidate' | 'candidate' | 'leader'

/** The Raft state that must survive a crash, apart from the log entries. */
export interface HardState {
  term: number
  vote: ReplicaId | null
  /**
   * The highest log index known to be committed. No disk write is made just because this value changed. It is always
   * saved together with new log entries, because the safety of configuration changes depends on that.
   */
  commit: number
}

export interface Entry {
  index: number
  term: number
  type: 'command' | 'config' | 'empty'
  /** The application's payload, also for `config` entries. It must not be modified after it is proposed. */
  data: Uint8Array
  /** The configuration change of a `config` entry; otherwise null. */
  change: ConfigChange | null
}

/** The members of a group. `outgoing` is empty unless the group is in a joint configuration. */
export interface ConfState {
  voters: readonly ReplicaId[]
  /** The voters before a joint change. While it is not empty, every decision needs a majority of both voter sets. */
  outgoing: readonly ReplicaId[]
  learners: readonly ReplicaId[]
  /** Voters of the old configuration (`outgoing`) that become learners when the joint configuration is left. */
  learnersNext: readonly ReplicaId[]
  /** Whether the leader leaves the joint configuration automatically. */
  autoLeave: boolean
}

export interface MemberChange {
  type: 'add-voter' | 'add-learner' | 'remove'
  id: ReplicaId
}

/**
 * A change of the Raft group's members. A change of more than one voter goes through a joint configuration, which the
 * group leaves automatically. With `leave: 'explicit'`, a joint configuration is always used. The caller must then end
 * it by proposing a change with empty `members`.
 */
export interface ConfigChange {
  members: readonly MemberChange[]
  leave: 'auto' | 'explicit'
}

/** Identifies a snapshot: the state after the entry at `index`. The driver transfers the data itself. */
export interface SnapshotMeta {
  index: number
  term: number
  config: ConfState
}

/**
 * The replica's stored log. It must contain all writes reported as `persisted`, and may contain more. Reads are
 * synchronous, so the driver caches recent entries.
 */
export interface LogStorage {
  /** The first index that {@link entries} can return: the compaction point plus 1. */
  firstIndex(): number
  /** The last index, or `firstIndex() - 1` if the log is empty. */
  lastIndex(): number
  /** Returns the term of an index from `firstIndex() - 1` to `lastIndex()`, and null for any other. */
  term(index: number): number | null
  /**
   * Returns the entries in [lo, hi), limited to `bytesMax` but at least one. An empty result means "not available yet",
   * and Raft retries later.
   */
  entries(lo: number, hi: number, bytesMax: number): Entry[]
  /**
   * Returns a snapshot that can be sent now, no older than `firstIndex() - 1`. Null means "not available yet", and Raft
   * retries later.
   */
  snapshot(): SnapshotMeta | null
}

interface Envelope {
  from: ReplicaId
  to: ReplicaId
  /** The sender's Raft term. In a pre-vote request, the term that the sender would campaign in. */
  term: number
}

export interface AppendMessage extends Envelope {
  type: 'append'
  previousIndex: number
  previousTerm: number
  entries: readonly Entry[]
  commit: number
  /**
   * How the follower must acknowledge this append if it accepts it. A rejection is always reported.
   *
   * - `stored`: respond when the entries are on disk.
   * - `received`: respond immediately on receipt, and again when the entries are on disk.
   * - `none`: do not respond, because the message only carries the commit index, or committed entries for a lazy
   *   learner.
   */
  answer: 'stored' | 'received' | 'none'
}

/**
 * Reports that the follower's in-memory log matches the leader's up to `index`. It promises no durability and commits
 * nothing.
 */
export interface ReceivedMessage extends Envelope {
  type: 'received'
  index: number
}

export interface AppendResponse extends Envelope {
  type: 'append-answer'
  accepted: boolean
  /**
   * For an accepted append, the index up to which the follower's log matches the leader's. For a rejected append, that
   * append's `previousIndex`.
   */
  index: number
  /**
   * If the append was rejected, the last index at which the follower's log may match the leader's, and the term at that
   * index; 0 if unknown.
   */
  hintIndex: number
  hintTerm: number
}

export interface HeartbeatMessage extends Envelope {
  type: 'heartbeat'
  commit: number
  /**
   * The number of the leader's current ReadIndex round. By responding, a follower confirms the leadership for the reads
   * of that round.
   */
  round: number
  /**
   * True if the Raft group is idle. A follower that has the whole log may then stop expecting heartbeats (quiesce), and
   * does not respond to this one.
   */
  quiesce: boolean
}

export interface HeartbeatResponse extends Envelope {
  type: 'heartbeat-answer'
  round: number
}

/**
 * Vote requests and responses carry the sender's commit index, because elections could otherwise deadlock after a voter
 * is removed. The only eligible candidate may not know that the removal is committed, and so still needs a majority of
 * the old voters. It cannot get that majority if it lacks some of their uncommitted entries.
 */
interface VoteEnvelope extends Envelope {
  commit: number
  /** The term of the log entry at the sender's commit index. */
  commitTerm: number
}

export interface VoteRequest extends VoteEnvelope {
  type: 'vote-request'
  pre: boolean
  lastIndex: number
  lastTerm: number
  /**
   * True if the election is part of a leadership transfer. A voter may then grant its vote even though it has a live
   * leader.
   */
  transfer: boolean
}

export interface VoteResponse extends VoteEnvelope {
  type: 'vote-answer'
  pre: boolean
  granted: boolean
}

/**
 * The Raft message that installs a snapshot. It holds only the snapshot's metadata: the sender's driver transfers the
 * data separately and reports the result. The recipient's driver passes this message to Raft once all the data has
 * arrived.
 */
export interface SnapshotMessage extends Envelope {
  type: 'snapshot'
  snapshot: SnapshotMeta
}

/** Sent by the leader to make the target of a leadership transfer campaign immediately. */
export interface TimeoutNow extends Envelope {
  type: 'timeout-now'
}

/** Asks the leader for an immediate heartbeat. */
export interface WakeMessage extends Envelope {
  type: 'wake'
}

export type Message =
  | AppendMessage
  | AppendResponse
  | ReceivedMessage
  | HeartbeatMessage
  | HeartbeatResponse
  | VoteRequest
  | VoteResponse
  | SnapshotMessage
  | TimeoutNow
  | WakeMessage

/**
 * Tells Raft that a disk write and all earlier ones have completed. The driver takes this object from {@link
 * Ready.persisted} and passes it back unchanged. `write` is the write's number, `index` and `term` identify the last
 * log entry written, and `hardTerm` is the term in the hard state written.
 */
export interface Persisted {
  type: 'persisted'
  write: number
  index: number
  term: number
  hardTerm: number
}

/**
 * A replica that still followed the leader of `term` after a read had begun. It proves what its response to a heartbeat
 * would, so a read that comes from a follower of three voters needs no heartbeat.
 */
export interface Witness {
  replica: ReplicaId
  term: number
}

/** An input to the state machine. `context` is the driver's id for a request, and is returned with its result. */
export type Input =
  | { type: 'tick' }
  | { type: 'message'; message: Message }
  | Persisted
  /**
   * Proposes a log entry. If `early` is set, {@link Ready.received} also reports when a quorum has the entry in memory,
   * before it is on disk.
   */
  | { type: 'propose'; data: Uint8Array; context: number; early?: boolean }
  | { type: 'change'; change: ConfigChange; data: Uint8Array; context: number }
  /** Requests a read index. An `urgent` read, which renews a lease, has as many places again as `readsMax`. */
  | { type: 'read'; context: number; urgent?: boolean; witness?: Witness | undefined }
  | { type: 'transfer'; to: ReplicaId; context: number }
  /**
   * Makes the replica start an election without waiting for the election timeout. Used in a new Raft group or after a
   * range split.
   */
  | { type: 'campaign' }
  /** This replica's node is shutting down. The replica then declines transfers, and campaigns later than any other. */
  | { type: 'stopping' }
  /** The node of replica `id` may be dead: a connection was reset, or gossip suspects it. */
  | { type: 'suspect'; id: ReplicaId }
  /** Tells Raft that messages to replica `id` may have been lost. */
  | { type: 'unreachable'; id: ReplicaId }
  /**
   * Reports whether a snapshot reached replica `id`. The driver must report this for every `snapshot` message.
   * Replication to that replica is paused until it does. `index` is that of the state that was sent, which may be later
   * than the one in the message.
   */
  | { type: 'snapshot-report'; id: ReplicaId; arrived: boolean; index?: number }
  /**
   * Tells Raft that the log entry at `index` is committed, provided that its term is `term`. The driver uses this when
   * it knows so without a message from the leader, as during a range merge.
   */
  | { type: 'committed'; index: number; term: number }
  /**
   * Sets whether the Raft leader must keep sending heartbeats even when the group is idle. That is needed during a
   * range merge.
   */
  | { type: 'lease'; held: boolean }

export interface Accepted {
  context: number
  index: number
  term: number
}

export interface Refused {
  context: number
  /**
   * Why the request was rejected: NOT_LEADER, OVERLOADED, CONFLICT or INVALID_ARGUMENT. Nothing was appended to the
   * log.
   */
  code: ErrorCode
  message: string
}

export interface ReadGrant {
  context: number
  /** The read index: a read is linearizable on any replica that has applied the log up to here. */
  index: number
}

export interface Leadership {
  role: Role
  term: number
  leader: ReplicaId | null
}

export interface AppliedConfig {
  index: number
  config: ConfState
}

/**
 * A batch of Raft output (disk writes, messages and committed entries), in the order in which the driver must handle
 * it. The writes of successive batches must reach the disk in order. They may share a sync, and their completion may be
 * reported late, together or out of order.
 */
export interface Ready {
  /** A snapshot to install. It replaces the state and the whole log. */
  snapshot: SnapshotMeta | null
  /** Entries to append. They replace any existing entries from the first one's index onwards. */
  entries: readonly Entry[]
  hardState: HardState | null
  /**
   * A token that the driver passes to `step` to report that the hard state, snapshot and entries of this Ready batch
   * are on disk. Null if there is nothing to write. A later report covers all earlier ones.
   */
  persisted: Persisted | null
  /** Raft messages that can be sent without waiting for a disk write. Raft tolerates their loss. */
  messages: readonly Message[]
  /**
   * Raft messages to send only once the writes of this and all earlier Ready batches are on disk. Raft tolerates their
   * loss.
   */
  afterPersist: readonly Message[]
  /**
   * Committed log entries to apply, in order. The writes from applying them must reach the disk after the hard state,
   * snapshot and log entries of the same Ready batch.
   */
  committed: readonly Entry[]
  /**
   * The Raft membership that results from each configuration change among the `committed` entries. The driver must
   * store it together with the applied index.
   */
  configs: readonly AppliedConfig[]
  /**
   * Proposals that were appended to the log but are not committed yet, each with its index and term. A proposal is lost
   * if an entry with a different term commits at its index.
   */
  accepted: readonly Accepted[]
  refused: readonly Refused[]
  reads: readonly ReadGrant[]
  /**
   * The highest log index that a quorum has received, though possibly not yet written to disk. Entries up to it survive
   * the failure of a minority. It is reported only when a proposal with the `early` flag reaches a quorum, and is 0
   * otherwise.
   */
  received: number
  /** The replica's new Raft role, term and leader; null if unchanged. */
  leadership: Leadership | null
  /**
   * True if a size limit cut this batch of Raft output short, so the driver should call `ready` again soon. It is not
   * set if Raft is only waiting for the log storage to load entries. In that case the driver calls `ready` once they
   * are loaded.
   */
  more: boolean
}

export type ProgressState = 'probe' | 'replicate' | 'snapshot'

export interface PeerStatus {
  id: ReplicaId
  state: ProgressState
  match: number
  next: number
  /** The log index of the snapshot that is being sent to the peer, or 0 if none is. */
  snapshotIndex: number
  /**
   * Whether the peer is receiving a snapshot, or has installed one and still needs the log entries appended after it.
   */
  catchingUp: boolean
  active: boolean
  /**
   * True if the peer rejects entries that it acknowledged earlier, which suggests that its disk lost writes. A delayed
   * message can also set this flag briefly. If the flag stays set, the peer must be replaced by a replica with a new
   * id.
   */
  lost: boolean
}

export interface Status extends Leadership {
  commit: number
  /** The index of the last committed entry that Raft has handed to the driver to apply, in {@link Ready.committed}. */
  applied: number
  lastIndex: number
  /** The last index of this replica's Raft log that is on disk. */
  persisted: number
  config: ConfState
  quiescent: boolean
}
