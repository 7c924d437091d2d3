import type { Message, ReplicaId } from '../../raft/index.ts'
import type { KeySpaceName, RangeDescriptor } from '../../range/coprocessor.ts'
import type { SnapshotMessage } from '../../snapshot/index.ts'
import type { ScrubPacket } from '../scrub/contract.ts'

/** A message between stores. It may be lost, delayed or duplicated. */
export type Packet =
  | { type: 'raft'; range: string; message: Message }
  /**
   * Asks another node for a range's current boundaries and replica set. Sent when a Raft message arrives for a replica
   * that this node does not have, or when a replica stops receiving messages.
   */
  | { type: 'descriptor-request'; range: string; replica: ReplicaId }
  /** Carries a range's descriptor, so that the recipient can create its replica. */
  | { type: 'descriptor'; descriptor: RangeDescriptor }
  /** Tells the recipient that its replica was permanently removed from the Raft group. */
  | { type: 'gone'; range: string; replica: ReplicaId }
  /**
   * Reports that the range was merged into the range `into`. `version` is the epoch of the key boundaries of `into`,
   * which increases with each split or merge.
   */
  | { type: 'merged'; range: string; into: string; version: number }
  | MergeRequest
  | MergeResponse
  /**
   * Carries a voter's checksum of the range's writes up to the log entry at `index`, for the other replicas to
   * compare with theirs.
   */
  | { type: 'checksum'; range: string; index: number; hash: number }
  /**
   * Reports that the sender's replica of the range has halted or was destroyed, so the range needs a replacement for
   * it.
   */
  | { type: 'damaged'; range: string; replica: ReplicaId }
  /** The leader reports that every replica has the log up to `index`, so followers can compact their logs that far. */
  | { type: 'replicated-index'; range: string; index: number }
  | ScrubPacket
  | StoreHeartbeat
  | StoreHeartbeatResponse
  /**
   * Carries one message of a snapshot transfer. The transfer aborts if messages arrive out of order. `toSender` is true
   * for replies from the store that receives the snapshot.
   */
  | { type: 'snapshot'; service: KeySpaceName; toSender: boolean; message: SnapshotMessage }

/** Asks another store in which ranges it follows the sender. See `store-heartbeats.ts`. */
export interface StoreHeartbeat {
  type: 'store-heartbeat'
  round: number
  /** The revision of the recipient's list that the sender has, or 0. */
  revision: number
}

export interface StoreHeartbeatResponse {
  type: 'store-heartbeat-answer'
  round: number
  revision: number
  /** Null if the heartbeat named the current revision. */
  ranges: readonly FollowedRange[] | null
}

/** A replica on the responding store that follows the heartbeat's sender in `term`. */
export interface FollowedRange {
  range: string
  replica: ReplicaId
  term: number
}

/**
 * Asks a range to stop applying commands ("freeze") so that its left neighbour can absorb it, or to resume. The left
 * range's leader repeats this request until it gets a response.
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
   * Before two ranges merge, the one to be absorbed must stop applying commands ("freeze"). This is its reply:
   * - `frozen`: it froze at the log entry `index`, which all its replicas have persisted.
   * - `thawed`: it is not frozen, and this merge attempt can no longer freeze it.
   * - `refused`: see `reason`.
   */
  state: 'frozen' | 'thawed' | 'refused'
  descriptor: RangeDescriptor | null
  index: number
  term: number
  reason: string
}
