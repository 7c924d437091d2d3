import type { NodeId } from '../../../domain/ids.ts'
import type { Hint } from './lww-map.ts'
import type { Entry } from './versioned-map.ts'

export type Message = Digest | Delta | HintSums | HintPush

/** One record of an anti-entropy digest: the version up to which the sender has replicated one node's entries. */
export interface Position {
  /**
   * Identifies one run of the node that owns the gossiped entries. It is a hash of the node id and of an identifier
   * that changes with every start. See peer-state.ts.
   */
  readonly sourceId: number
  /**
   * How up to date the sender's copy of one node's gossiped state is: the version of that state up to which the copy is
   * complete. Only writes that were later overwritten may be missing.
   */
  readonly version: number
  /**
   * Nonzero only while the sender is copying a node's gossiped state from scratch, because it missed some deletions. It
   * is then the version up to which the new copy reflects all deletions.
   */
  readonly resetTo: number
}

/**
 * An anti-entropy digest, which lists the version that the sender has of each node's entries. The receiver sends
 * entries where it has a newer version, and requests them where it has an older one.
 */
export interface Digest {
  type: 'digest'
  /**
   * True if the receiver may reply with its own list of versions (its digest), to request the gossiped entries that it
   * lacks.
   */
  wantsReply: boolean
  positions: readonly Position[]
  /**
   * The checksum of the sender's copy of the gossiped last-writer-wins map, which the receiver compares with its own.
   * Null skips the comparison.
   */
  hints: readonly [number, number] | null
}

/**
 * A batch of changes to one node's gossiped entries, in version order. Only that node assigns the versions, but any
 * node may forward the changes.
 */
export interface Delta {
  type: 'delta'
  host: NodeId
  generation: number
  /**
   * This batch holds one node's gossiped changes with a version above `from`. The receiver must already have all
   * changes up to that version. 0 means that the batch starts with the first change.
   */
  from: number
  /**
   * The highest version that this batch of gossiped changes covers. If not all changes fit into the message, it is
   * lower than the highest version that the sender has (`last`).
   */
  to: number
  /** The highest version that the sender has of the gossiped entries of the node that this message is about. */
  last: number
  /**
   * The version up to which tombstones have been purged. Deleting a gossiped entry leaves a tombstone, which the node
   * that owns the entry keeps only for a while.
   */
  purgedVersion: number
  entries: readonly Entry[]
}

/**
 * Sent when two nodes' copies of the gossiped last-writer-wins map differ. The map's keys are hashed into buckets, and
 * this message has a checksum for each bucket, to find those that differ.
 */
export interface HintSums {
  type: 'hint-sums'
  sums: Uint32Array
}

export interface HintPush {
  type: 'hints'
  /**
   * True if the entries are recent writes, which the receiver gossips on to other nodes. False if they were sent to
   * repair a checksum mismatch, in which case the receiver does not forward them.
   */
  isGossip: boolean
  /**
   * True if this message was too small to repair all differences between the two nodes' copies of the gossiped map. The
   * receiver should then compare checksums again.
   */
  more: boolean
  /**
   * Nodes share a last-writer-wins map, which they compare in hash buckets. This message contains all of the sender's
   * entries for the buckets listed here. The receiver replies with any further entries that it has in these buckets.
   */
  buckets: readonly number[]
  hints: readonly Hint[]
}
