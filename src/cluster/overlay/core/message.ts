import type { NodeId } from '../../../base/ids.ts'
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
   * The sender has a copy of one node's gossiped entries, and this is the version that the copy has reached. The copy
   * may lack writes that were overwritten by later versions.
   */
  readonly version: number
  /**
   * Normally 0. Nonzero while the sender is fetching all of a node's gossiped entries again. The sender's partial copy
   * then already reflects all deletions up to this version.
   */
  readonly resetTo: number
}

/**
 * An anti-entropy digest, which lists the version that the sender has of each node's entries. The receiver sends
 * entries where it has a newer version, and requests them where it has an older one.
 */
export interface Digest {
  type: 'digest'
  /** True if the receiver may reply with its own digest, to request the entries that it lacks. */
  wantsReply: boolean
  positions: readonly Position[]
  /** Checksum of the sender's copy of the shared last-writer-wins map, or null to skip the comparison. */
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
   * This batch holds a node's gossiped changes with versions above this one. The receiver must already have all changes
   * up to this version. 0 means that the batch starts at the beginning.
   */
  from: number
  /**
   * The last version of the node's gossiped changes that this batch covers. It is lower than `last` if the remaining
   * changes did not fit into the message.
   */
  to: number
  /** The latest version of the node's gossiped entries that the sender has. */
  last: number
  /**
   * A deleted entry leaves a tombstone, which the node that owns the entry eventually purges. All tombstones up to this
   * version have been purged.
   */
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
   * True if the entries are recent writes, which the receiver gossips on to other nodes. False if they were sent to
   * repair a checksum mismatch, in which case the receiver does not forward them.
   */
  isGossip: boolean
  /**
   * True if the message could not hold all hash buckets that differ, so the receiver should start another checksum
   * comparison.
   */
  more: boolean
  /**
   * Nodes share a last-writer-wins map, which they compare in hash buckets. This message contains all of the sender's
   * entries for the buckets listed here. The receiver replies with any further entries that it has in these buckets.
   */
  buckets: readonly number[]
  hints: readonly Hint[]
}
