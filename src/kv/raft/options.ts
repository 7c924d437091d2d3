import { assert } from '../../base/assert.ts'
import type { Random } from '../../base/time/clock.ts'
import type { ConfState, HardState, LogStorage, ReplicaId } from './contract.ts'

/** Raft timing and size limits. The driver defines the length of a tick; the defaults assume 100 ms. */
export interface RaftLimits {
  /** Minimum election timeout in ticks. Each timeout is chosen randomly from [electionTicks, 2 * electionTicks). */
  electionTicks: number
  heartbeatTicks: number
  /**
   * The bounds of the shorter election timeout, in ticks, that a follower uses while the leader's node is suspected to
   * have failed.
   */
  suspectTicksMin: number
  suspectTicksMax: number
  /** The Raft group stops its heartbeats (quiesces) after this many ticks without a request; 0 means never. */
  quiesceTicks: number
  /** Maximum bytes of entries per append. A single larger entry is still sent. */
  appendBytesMax: number
  /** Maximum unacknowledged AppendEntries messages per follower. */
  inflightCountMax: number
  inflightBytesMax: number
  /**
   * A learner is asked to acknowledge one append in this many, and after a heartbeat. Above 1, learners are *lazy*: they
   * are sent only committed entries, which they can apply immediately and persist later.
   */
  learnerAppendsPerAck: number
  /** Maximum bytes of a leader's entries that are uncommitted or not on its disk. Further proposals are rejected. */
  uncommittedBytesMax: number
  /** Maximum bytes of committed entries in one Ready, the batch of work that Raft hands to its driver. */
  committedBytesMax: number
  /** Maximum committed entries in one Ready. A small entry can take long to apply, and the driver yields only between two. */
  committedCountMax: number
  /** Maximum reads waiting for a quorum. Further reads are rejected. */
  readsMax: number
}

export const RAFT_LIMITS: RaftLimits = {
  electionTicks: 20,
  heartbeatTicks: 3,
  suspectTicksMin: 1,
  suspectTicksMax: 5,
  quiesceTicks: 50,
  appendBytesMax: 1 << 20,
  inflightCountMax: 64,
  inflightBytesMax: 2 << 20,
  learnerAppendsPerAck: 1,
  uncommittedBytesMax: 16 << 20,
  committedBytesMax: 4 << 20,
  committedCountMax: 8,
  readsMax: 10_000,
}

export interface RaftOptions {
  id: ReplicaId
  storage: LogStorage
  random: Random
  /** The Raft hard state as last written to disk. A new replica has `{ term: 0, vote: null, commit: 0 }`. */
  hardState: HardState
  /** The index of the last log entry that was applied to the state machine. */
  applied: number
  /**
   * The group's voters and learners as of the applied index. A replica that joins an existing group passes {@link
   * NO_CONFIG} and starts at index 0. The founding replicas start above 0, so the new one always receives a snapshot
   * before any log entries.
   */
  config: ConfState
  /**
   * The log position of a snapshot whose installation was interrupted after this replica had deleted its old data.
   *
   * The replica restarts with an empty log, {@link NO_CONFIG}, and its last hard state with commit index 0. It accepts
   * no older snapshot. It votes as if its log ended at this position, because otherwise it could help to elect a
   * candidate from an obsolete configuration.
   */
  emptiedFor?: { index: number; term: number } | null
  limits?: Partial<RaftLimits>
}

export const NO_CONFIG: ConfState = { voters: [], outgoing: [], learners: [], learnersNext: [], autoLeave: false }

/** Applies the defaults and validates the options. Invalid values are programming errors, so they are asserted. */
export function checkedLimits(options: RaftOptions): RaftLimits {
  const limits = { ...RAFT_LIMITS, ...options.limits }
  for (const [name, value] of Object.entries(limits)) {
    const least = name === 'quiesceTicks' ? 0 : 1
    assert(Number.isInteger(value) && value >= least, `Raft limit ${name}=${value} must be an integer >= ${least}`)
  }
  assert(limits.heartbeatTicks < limits.electionTicks, 'Heartbeats must be faster than elections')
  assert(limits.suspectTicksMin <= limits.suspectTicksMax, 'suspectTicksMin must not be above suspectTicksMax')
  assert(options.id > 0 && Number.isInteger(options.id), `Replica id ${options.id} must be a positive integer`)
  assert(
    options.config.voters.length === 0 || options.applied > 0,
    "A group's initial state must have an index above 0",
  )
  return limits
}
