import type { BrokerError } from '../../base/errors.ts'
import type { Write } from '../engine/engine.ts'
import type { ClientSessions, LOST } from './client-sessions.ts'
import type { RangeDescriptor } from './coprocessor.ts'
import type { MergeState } from './merge.ts'
import type { AppliedState } from './schema.ts'

/** The result of applying one client's batch of consecutive commands from a Raft log entry. */
export interface RunResult<Response> {
  error: BrokerError | null
  /**
   * The responses to the batch's commands, in order. `LOST` marks a duplicate command whose original response is no
   * longer cached.
   */
  responses: readonly (Response | typeof LOST)[]
}

/** The result of applying one Raft log entry. The replica processes these fields in declaration order. */
export interface ApplyResult<Response, Effect> {
  index: number
  nowMs: number
  /**
   * The range's descriptor (key boundaries and replicas) as of this log entry. Later entries may have changed it by the
   * time observers are notified.
   */
  descriptor: RangeDescriptor
  /** Writes to the service's column family. They go in the same engine batch as `metaWrites`. */
  writes: readonly Write[]
  metaWrites: Write[]
  /**
   * The state machine's side effects. They are passed to the service's observer once the entry's writes are readable.
   */
  effects: readonly Effect[]
  /**
   * The results of the log entry's commands, in order, with one element per client batch. They are sent to the clients
   * only after the service's observer has been notified of the entry.
   */
  runs: RunResult<Response>[]
  /** Why a log entry that splits or merges ranges was rejected; null if it took effect. */
  error: BrokerError | null
  /** The new range, if the log entry split this range. */
  child: RangeChild | null
  /**
   * Merging two adjacent ranges takes several steps. If the log entry changed this range's progress through them, this
   * is the new state.
   */
  merge: MergeState | null
  /** If the entry committed a merge, the descriptor of the right-hand range that was absorbed. */
  merged: RangeDescriptor | null
}

export interface RangeChild {
  descriptor: RangeDescriptor
  applied: AppliedState
  streams: ClientSessions
}
