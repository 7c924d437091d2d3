import type { HostId } from '../../../base/ids.ts'
import type { Hint } from './lww-map.ts'
import type { Entry } from './versioned-map.ts'

export type Message = Digest | Delta | HintSums | HintPush

/** How far a node has replicated the entries of one process. */
export interface Position {
  /** A hash of the owner's node id and `life`. See markOf() in peer-state.ts. */
  readonly mark: number
  /** All entries up to this version are known, or have been overwritten. */
  readonly version: number
  /** During a full resynchronization, the version up to which deletions are already reflected. Otherwise 0. */
  readonly resetTo: number
}

/** The sender's positions. The receiver sends the entries where it is ahead, and requests them where it is behind. */
export interface Digest {
  type: 'digest'
  /** True if the receiver may reply with a digest that requests entries. */
  asks: boolean
  positions: readonly Position[]
  /** Checksum of the sender's hint map, or null to skip the comparison. */
  hints: readonly [number, number] | null
}

/** Entries of one node in version order. Only the owner assigns versions, but any node may forward them. */
export interface Delta {
  type: 'delta'
  host: HostId
  life: number
  /** The delta starts after this version, which the receiver must already have. 0 means from the beginning. */
  from: number
  /** The delta is complete up to this version. If that is below `last`, the delta was truncated. */
  to: number
  /** The latest version that the sender has. */
  last: number
  /** Tombstones up to this version have been purged. */
  forgotten: number
  entries: readonly Entry[]
}

/** Per-bucket checksums of the hint map, sent when the overall checksums differ. */
export interface HintSums {
  type: 'hint-sums'
  sums: Uint32Array
}

export interface HintPush {
  type: 'hints'
  /** True for gossip, which the receiver forwards. False for the result of a checksum comparison, which it does not. */
  news: boolean
  /** True if not all differing buckets fit, so the receiver should compare again. */
  more: boolean
  /** The buckets that this message holds completely. The receiver replies with the hints that are missing from them. */
  buckets: readonly number[]
  hints: readonly Hint[]
}
