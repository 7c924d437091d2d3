/**
 * A request to a range's leader to grant or renew a lease, which is a time-limited right to serve sessions or to route
 * publishes. Like all lease messages, the request can be lost, delayed, duplicated or reordered.
 */
export interface LeaseRequest {
  /** The node or replica that requests the lease. */
  holder: string
  /**
   * A number that identifies the current run of the requesting node. It changes with every start of the node's process.
   */
  incarnation: number
  /**
   * A node numbers its lease requests, and this is the number of this one. Numbering restarts when the node's process
   * restarts.
   */
  sequence: number
  /**
   * The last log index that the requesting replica has applied. It is set only when the replica requests the right to
   * route publishes with its local copy of the subscriptions (a match lease), and is 0 otherwise.
   */
  applied: number
  /**
   * The version of the range's key boundaries, as the requester knows them. It is set only in a request for the right
   * to serve the range's sessions, and is 0 in other requests.
   */
  version: number
}

export interface LeaseGranted {
  type: 'granted'
  holder: string
  incarnation: number
  sequence: number
  /** The requester must apply the Raft log up to this index before it uses the lease that it was granted. */
  index: number
  /**
   * How long the granted lease is valid. The requester measures this on its own clock, starting from when it sent the
   * request.
   */
  forMs: number
}

export interface LeaseRefused {
  type: 'refused'
  holder: string
  incarnation: number
  sequence: number
  /**
   * Why the range's leader refused to grant the requested lease:
   * - `not-ready`: it cannot grant one yet. Retry, possibly with another leader.
   * - `version`: the range's boundaries have changed, so look the range up again.
   * - `fenced`: the cluster has revoked the rights of this incarnation (run) of the node. It must never serve sessions
   * in this cluster again.
   */
  reason: 'not-ready' | 'version' | 'fenced'
}

export type LeaseResponse = LeaseGranted | LeaseRefused

/**
 * Tells a range's leader how far a replica has applied the log. It is sent by replicas that route publishes with their
 * local copy of the subscriptions (holders of a match lease). The leader waits for it before acknowledging a
 * subscription change.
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
