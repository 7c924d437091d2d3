import type { NodeId } from '../../../base/ids.ts'
import type { Hint } from './lww-map.ts'
import type { Entry } from './versioned-map.ts'

export type Message = Digest | Delta | HintSums | HintPush

/** One record of an anti-entropy digest: the version up to which the sender has replicated one node's entries. */
export interface Position {
  /**
   * Identifies the node process that owns the entries: a hash of the node id and the process's start identifier. See
   * peer-state.ts.
   */
  readonly sourceId: number
  /**
   * The sender has every write of the owning node up to this version, except writes that a later one has overwritten.
   */
  readonly version: number
  /**
   * 0, unless the sender is fetching all of the owner's entries again. In that case, its partial copy already reflects
   * all deletions up to this version.
   */
  readonly resetTo: number
}

/**
 * An anti-entropy digest, which lists the version that the sender has of each node's entries. The receiver sends
 * entries where it has a newer version, and requests them where it has an older one.
 */
export interface Digest {
  type: 'digest'
  /** True if the receiver may reply with a digest that requests entries. */
  wantsReply: boolean
  positions: readonly Position[]
  /** Checksum of the sender's copy of the shared last-writer-wins map, or null to skip the comparison. */
  hints: readonly [number, number] | null
}

/** Entries of one node in version order. Only the owner assigns versions, but any node may forward them. */
export interface Delta {
  type: 'delta'
  host: NodeId
  generation: number
  /** The delta starts after this version, which the receiver must already have. 0 means from the beginning. */
  from: number
  /** The delta is complete up to this version. If that is below `last`, the delta was truncated. */
  to: number
  /** The latest version that the sender has. */
  last: number
  /** Tombstones up to this version have been purged. */
  purgedVersion: number
  entries: readonly Entry[]
}

/** Per-bucket checksums of the shared last-writer-wins map, sent when two nodes' checksums of the whole map differ. */
export interface HintSums {
  type: 'hint-sums'
  sums: Uint32Array
}

export interface HintPush {
  type: 'hints'
  /**
   * True if the entries are recent writes, which the receiver gossips further. False if they are a repair after a
   * checksum mismatch, which is not forwarded.
   */
  isGossip: boolean
  /**
   * True if the message could not hold all hash buckets that differ, so the receiver should start another checksum
   * comparison.
   */
  more: boolean
  /**
   * The hash buckets for which this message holds all of the sender's entries. The receiver replies with any other
   * entries that it has in those buckets.
   */
  buckets: readonly number[]
  hints: readonly Hint[]
}
