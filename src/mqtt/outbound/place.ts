/** What a connection's output is ordered by: the places of its SUBSCRIBEs, and the live messages between them. */

/** The place of one SUBSCRIBE in the output. Only `SendOrder` changes it. */
export interface Place {
  /** Counts the SUBSCRIBEs in the order in which they began. */
  readonly serial: number
  /** True for a SUBSCRIBE of an earlier connection. */
  readonly isResumed: boolean
  /** When the broker began to handle the SUBSCRIBE, or 0 if that is unknown. */
  readonly beganAtMs: number
  readonly filters: string[]
  /** Counts the places in the order in which they were taken. It is 0 before that. */
  readonly number: number
  /** The entries of the session's queue up to this one precede the SUBSCRIBE. Null while that is unknown. */
  readonly earlierUpTo: number | null
  readonly isAcknowledged: boolean
  /** What the messages behind it wait for: its SUBACK, its reads, and its retained messages that are not sent yet. */
  readonly unfinished: number
}

/** The sequence number of a message that does not come from the session's queue. */
export const UNQUEUED = Number.POSITIVE_INFINITY

/** A published message for one of the client's own subscriptions. */
export interface Live {
  readonly topic: string
  readonly timestamp: number
  readonly publisher: string
  readonly subscriptionIds: readonly number[]
  /** Its position in the session's queue, or {@link UNQUEUED}. */
  readonly sequence: number
  /** True for an entry of the session's queue at QoS 1 or 2, which its feed counts as in flight. */
  readonly awaitsAck?: boolean
  /** True for a retransmission. The client may have had it before any SUBSCRIBE of this connection. */
  readonly dup?: boolean
}
