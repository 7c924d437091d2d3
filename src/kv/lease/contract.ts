/**
 * A request from a node or replica to a range's leader to grant or renew a lease. Like all lease messages, it may be
 * lost, delayed, duplicated or reordered.
 */
export interface LeaseRequest {
  /** The node or replica that requests the lease. */
  holder: string
  /** The incarnation of the node that requests the lease. It changes with every start of the node's process. */
  incarnation: number
  /** The sequence number of this lease request. Numbering restarts when the requesting process restarts. */
  sequence: number
  /**
   * In a request for a match lease (the right to match publishes against the local subscriptions): the last log index
   * that the requesting replica has applied. Otherwise 0.
   */
  applied: number
  /**
   * The version of the range's key boundaries, as the requester knows them. It is set only when a node requests the
   * lease that lets it serve sessions, and is 0 otherwise.
   */
  version: number
}

export interface LeaseGranted {
  type: 'granted'
  holder: string
  incarnation: number
  sequence: number
  /** The Raft log index that the requester must have applied before the granted lease becomes valid. */
  index: number
  /** The lease's duration, counted on the requester's clock from when it sent the request. */
  forMs: number
}

export interface LeaseRefused {
  type: 'refused'
  holder: string
  incarnation: number
  sequence: number
  /**
   * Why the leader refused the lease:
   * - `not-ready`: retry, possibly with another leader.
   * - `version`: the range's boundaries have changed, so look the range up again.
   * - `fenced`: this incarnation of the node is barred and must never serve sessions in this cluster again.
   */
  reason: 'not-ready' | 'version' | 'fenced'
}

export type LeaseResponse = LeaseGranted | LeaseRefused

/**
 * Reports a replica's new applied index to its leader. It is sent by replicas that hold a match lease, which is the
 * right to match publishes against the local copy of the subscriptions.
 */
export interface AppliedReport {
  holder: string
  incarnation: number
  applied: number
}

/** Identifies one incarnation of a node in Raft entries and leases. */
export interface NodeIncarnation {
  host: string
  incarnation: number
}
