/**
 * A lease request from a holder to its range's leader. Like all lease messages, it may be lost, delayed, duplicated or
 * reordered.
 */
export interface LeaseRequest {
  /** The node or replica that requests the lease. */
  holder: string
  /** The holder's incarnation, which changes with every start of its process. */
  incarnation: number
  /** The sequence number of this lease request, counted per start of the requesting process. */
  sequence: number
  /** For a match lease, the last log index that the requesting replica has applied. For a node lease, 0. */
  applied: number
  /** For a node lease, the version of the range's boundaries that the holder knows. Otherwise 0. */
  version: number
}

export interface LeaseGranted {
  type: 'granted'
  holder: string
  incarnation: number
  sequence: number
  /** The granted lease becomes valid once its holder has applied the Raft log up to this index. */
  index: number
  /** The lease's duration, counted on the holder's clock from when it sent the request. */
  forMs: number
}

export interface LeaseRefused {
  type: 'refused'
  holder: string
  incarnation: number
  sequence: number
  /**
   * - `not-ready`: retry, possibly with another leader.
   * - `version`: the range's boundaries have changed, so look the range up again.
   * - `fenced`: this incarnation is fenced and must never serve sessions in this cluster again.
   */
  reason: 'not-ready' | 'version' | 'fenced'
}

export type LeaseResponse = LeaseGranted | LeaseRefused

/** Sent by a match lease holder to the leader when its applied index advances. */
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
