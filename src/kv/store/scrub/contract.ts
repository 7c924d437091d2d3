import type { ReplicaId } from '../../raft/index.ts'

/** A span of keys. A replica limits it to its range's boundary. */
export interface KeySpan {
  start: Uint8Array
  end?: Uint8Array | undefined
}

/** Selects the first records within some spans, up to a number and a size. Equal replicas select the same records. */
export interface Segment {
  /** Sorted, disjoint and not empty. */
  spans: readonly KeySpan[]
  recordsMax: number
  bytesMax: number
}

export interface Digest {
  records: number
  hash: number
}

/** A replica's digest of a segment. It is `missed` if the replica has passed the index, and `none` if it has no usable data. */
export type Vote = Digest | 'missed' | 'none'

export type ScrubPacket = ScrubRequest | ScrubVote | ScrubVerdict | ScrubWanted

/** The leader requests the digest of a segment, as it is after the log entry at `index`. */
export interface ScrubRequest {
  type: 'scrub-request'
  range: string
  /** The term and the round together identify the request, also across restarts. */
  term: number
  round: number
  index: number
  /** False for the periodic pass, which is rate limited. */
  urgent: boolean
  segment: Segment
}

export interface ScrubVote {
  type: 'scrub-vote'
  range: string
  term: number
  round: number
  vote: Vote
  /** How long the periodic pass must pause to keep the responding store within its budget. */
  restMs: number
}

/** The leader reports a result to one replica. */
export interface ScrubVerdict {
  type: 'scrub-verdict'
  range: string
  replica: ReplicaId
  verdict: Verdict
}

export type Verdict =
  /** The replica agreed in every segment of a pass that has just ended. */
  | { type: 'passed'; tookMs: number }
  /** The replica differed from the majority after the entry at `index`. */
  | { type: 'outvoted'; index: number }
  /** The replicas differ in the segment that starts at `key`, and none has a majority. */
  | { type: 'disputed'; key: Uint8Array }
  | { type: 'settled' }

/** A replica requests a pass from its leader, and repeats that until it has passed one. */
export interface ScrubWanted {
  type: 'scrub-wanted'
  range: string
  urgent: boolean
}

/**
 * The end of a comparison:
 * - `agreed`: the leader's data equals that of the replicas that responded, or of their majority.
 * - `alone`: no other replica that counts is running and has data.
 * - `timed-out`: such a replica is running, but did not respond.
 * - `failed`: the leader is damaged or disputed, or the leadership or the boundary has changed.
 */
export type Outcome = 'agreed' | 'alone' | 'timed-out' | 'failed'

/** A comparison as a snapshot or a query that waits for it sees it. */
export interface Verification {
  /** The keys below this one are verified. */
  readonly position: Uint8Array
  /** The size of their records. */
  readonly bytes: number
  readonly outcome: Outcome | null
  cancel(): void
}
