import type { BrokerError } from '../../../base/errors.ts'
import type { KeySpaceName, RangeDescriptor } from '../../range/coprocessor.ts'
import type { WriteBatch } from '../write-batch.ts'
import type { RaftGroup } from './raft-group.ts'

/**
 * The interface through which the store's main loop drives a range replica. It is the same for a replica that has data
 * and for one that is still waiting for its first snapshot.
 */
export interface ReplicaHandle {
  readonly id: string
  readonly service: KeySpaceName
  /** The latest range descriptor that this replica knows. */
  readonly descriptor: RangeDescriptor
  readonly group: RaftGroup
  readonly halted: string | null
  /**
   * True if the replica has work for the store's next write batch: commands to propose, or a new commit index to send
   * to its followers.
   */
  readonly waits: boolean
  /**
   * True if enough commands are waiting to fill a Raft log entry. They are then proposed without waiting for the
   * current disk write to finish.
   */
  readonly batchFull: boolean
  /** The timestamp of the last applied log entry; 0 if there is none. */
  readonly appliedMs: number
  /**
   * Processes the output of the replica's Raft state machine, and adds the resulting disk writes to `writeBatch`.
   * @param proposes true to propose the replica's queued commands first
   */
  advance(nowMs: number, writeBatch: WriteBatch, proposes: boolean): void
  /** Fails all of the replica's queued and in-flight requests with `error`. */
  abort(error: BrokerError): void
}
