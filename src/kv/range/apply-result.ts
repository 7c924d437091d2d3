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
   * The responses to a client's batch of commands, in order. A retried command is not applied again, and gets its
   * cached response. If that is no longer cached, the value is `LOST`.
   */
  responses: readonly (Response | typeof LOST)[]
}

/**
 * The result of applying one Raft log entry. The replica acts on the fields in the order in which they are listed here.
 */
export interface ApplyResult<Response, Effect> {
  index: number
  nowMs: number
  /**
   * The range's descriptor (key boundaries and replicas) as of this log entry. Later entries may have changed it by the
   * time observers are notified.
   */
  descriptor: RangeDescriptor
  /**
   * The log entry's writes to the key space's data. They are stored atomically with `metaWrites`, which update the
   * range's own metadata.
   */
  writes: readonly Write[]
  metaWrites: Write[]
  /** True if the range keeps both lists of writes in memory. The caller must then not store them: see `DeferredWrites`. */
  deferred: boolean
  /** True if the writes may wait long for a batch: see `Coprocessor.lazyResults`. */
  lazy: boolean
  /**
   * The side effects of applying the log entry. The key space that owns the range is notified of them once the entry's
   * writes are readable.
   */
  effects: readonly Effect[]
  /**
   * A log entry combines batches of commands from several clients, and this holds one result per batch, in order. The
   * results are sent to the clients only after the entry's side effects have been passed to the key space.
   */
  runs: RunResult<Response>[]
  /** Why a log entry that splits or merges ranges was rejected; null if it took effect. */
  error: BrokerError | null
  /** The new range, if the log entry split this range. */
  child: RangeChild | null
  /** The range's new state in a merge with its neighbour, if this log entry changed that state. */
  merge: MergeState | null
  /** If the entry committed a merge, the descriptor of the right-hand range that was absorbed. */
  merged: RangeDescriptor | null
}

export interface RangeChild {
  descriptor: RangeDescriptor
  applied: AppliedState
  streams: ClientSessions
}
