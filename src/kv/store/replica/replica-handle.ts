import type { BrokerError } from '../../../base/errors.ts'
import type { RangeDescriptor, ServiceName } from '../../range/coprocessor.ts'
import type { WriteBatch } from '../write-batch.ts'
import type { RaftGroup } from './raft-group.ts'

/**
 * The interface through which the store's loop drives a range replica, whether initialized or still waiting for its
 * first snapshot.
 */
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
   * True if enough commands are queued to fill a Raft log entry. The entry may then be proposed without waiting for the
   * current disk write to finish.
   */
  readonly batchFull: boolean
  /** The timestamp of the last applied log entry; 0 if there is none. */
  readonly appliedMs: number
  /**
   * Processes a replica's pending Raft output and adds the resulting disk writes to `writeBatch`. If `proposes` is set,
   * it first proposes the replica's queued commands.
   */
  advance(nowMs: number, writeBatch: WriteBatch, proposes: boolean): void
  /** Fails all of the replica's queued and in-flight requests with `error`. */
  abort(error: BrokerError): void
}
