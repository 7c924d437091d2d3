import type { Message, ReplicaId } from '../../raft/index.ts'
import type { RangeDescriptor, ServiceName } from '../../range/coprocessor.ts'
import type { SnapshotMessage } from '../../snapshot/index.ts'

/** A message between stores. It may be lost, delayed or duplicated. */
export type Packet =
  | { type: 'raft'; range: string; message: Message }
  /**
   * Requests a range's descriptor from another store. A store sends this when it gets a message for a replica that it
   * does not have. It also sends this when one of its replicas stops receiving messages.
   */
  | { type: 'descriptor-request'; range: string; replica: ReplicaId }
  /** Carries a range's descriptor, so that the recipient can create its replica. */
  | { type: 'descriptor'; descriptor: RangeDescriptor }
  /** Tells the recipient that its replica was permanently removed from the Raft group. */
  | { type: 'gone'; range: string; replica: ReplicaId }
  /**
   * Reports that the range was merged into the range `into`. `version` is the version of the key boundaries of `into`,
   * which each split or merge increases.
   */
  | { type: 'merged'; range: string; into: string; version: number }
  | MergeRequest
  | MergeResponse
  /**
   * Carries the leader's checksum of the range's writes up to the log entry at `index`, for followers to compare with
   * theirs.
   */
  | { type: 'checksum'; range: string; index: number; hash: number }
  /**
   * Reports that the sender's replica of the range has halted or was destroyed, so the range needs a replacement for
   * it.
   */
  | { type: 'damaged'; range: string; replica: ReplicaId }
  /** The leader reports that every replica has the log up to `index`, so followers can compact their logs that far. */
  | { type: 'replicated-index'; range: string; index: number }
  /**
   * Carries one message of a snapshot transfer. The transfer aborts if messages arrive out of order. `toSender` is true
   * for replies from the store that receives the snapshot.
   */
  | { type: 'snapshot'; service: ServiceName; toSender: boolean; message: SnapshotMessage }

/**
 * Two adjacent ranges merge by the left one absorbing the right one, which must first stop applying commands (freeze).
 * The left range's leader sends this request to freeze the right range, or to unfreeze it. It repeats the request until
 * it gets a response.
 */
export interface MergeRequest {
  type: 'merge-ask'
  /** The id of the right-hand range of the merge. */
  range: string
  left: string
  /**
   * The version of the key boundaries of the range that the merge will absorb. Each split or merge increases that
   * version, which makes this request invalid.
   */
  version: number
  /** The stores that hold a replica of each of the two ranges being merged. */
  stores: readonly string[]
  thaw: boolean
}

export interface MergeResponse {
  type: 'merge-answer'
  /** The id of the left-hand range of the merge. */
  range: string
  right: string
  version: number
  /**
   * The state of the range that a merge is about to absorb. That range must first stop applying commands (freeze).
   * - `frozen`: the log entry at `index` has frozen the range, and all its replicas have persisted that entry.
   * - `thawed`: the range is not frozen for this merge attempt, and the attempt can no longer freeze it.
   * - `refused`: see `reason`.
   */
  state: 'frozen' | 'thawed' | 'refused'
  descriptor: RangeDescriptor | null
  index: number
  term: number
  reason: string
}
