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
  /** The sequence number of this lease request. It starts over when the requesting node restarts. */
  sequence: number
  /**
   * The applied index of the requesting replica, if it asks for a lease to route publishes from its local copy of the
   * subscriptions. 0 in other lease requests.
   */
  applied: number
  /**
   * The version of the range's key boundaries, as the requester knows them. It is set only in a request for the right
   * to serve the range's sessions, and is 0 in other requests. A bulk renewal has the leader's revision here.
   */
  version: number
}

export interface LeaseGranted {
  type: 'granted'
  holder: string
  incarnation: number
  sequence: number
  /**
   * For a match lease, the log index that the requester must apply before it uses the lease. For a node lease, the
   * revision under which it can be renewed in bulk, or 0.
   */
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
   * Why the Raft leader refused the lease:
   * - `not-ready`: it cannot grant one yet. Retry, possibly with another leader.
   * - `version`: the range's boundaries have changed, so look the range up again.
   * - `fenced`: the requesting node was declared failed. This incarnation of it must never serve sessions again.
   */
  reason: 'not-ready' | 'version' | 'fenced'
}

export type LeaseResponse = LeaseGranted | LeaseRefused

/**
 * A replica's report of its applied index to the leader. Replicas that route publishes from their local copy of the
 * subscriptions send it. The leader acknowledges a subscription change only after they have applied it.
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
