import type { BrokerError } from '../../../base/errors.ts'
import type { RangeDescriptor, ServiceName } from '../../range/coprocessor.ts'
import type { WriteBatch } from '../write-batch.ts'
import type { RaftGroup } from './raft-group.ts'

/** The store loop's view of a replica, whether initialized or still waiting for its first snapshot. */
export interface ReplicaHandle {
  readonly id: string
  readonly service: ServiceName
  /** The latest range descriptor that this replica knows. */
  readonly descriptor: RangeDescriptor
  readonly group: RaftGroup
  readonly halted: string | null
  /** Whether the replica has commands to propose or a commit index to broadcast with the next batch. */
  readonly waits: boolean
  /**
   * True if enough commands are queued to fill a log entry. The entry may then be proposed even while a write batch is
   * still in flight.
   */
  readonly batchFull: boolean
  /** When the range's time-triggered commands are next due, in ms since 1970; Infinity if none are known. */
  readonly dueMs: number
  /** The timestamp of the last applied log entry; 0 if there is none. */
  readonly appliedMs: number
  /** Processes Raft's output and adds its writes to the batch. If `proposes` is set, proposes queued commands first. */
  advance(nowMs: number, writeBatch: WriteBatch, proposes: boolean): void
  /** Fails all queued and in-flight requests with this error. */
  abort(error: BrokerError): void
}
