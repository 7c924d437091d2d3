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
   * The version up to which the sender has copied one node's gossiped entries. An older write can be missing from the
   * copy if a later version has overwritten it.
   */
  readonly version: number
  /**
   * Set while the sender is fetching all of one node's gossiped entries again from the start, and otherwise 0. The
   * sender's partial copy already reflects all deletions up to this version.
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
  /**
   * All nodes replicate one last-writer-wins map by gossip. This is the checksum of the sender's copy, for the receiver
   * to compare with its own. Null skips the comparison.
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
   * One node's gossiped changes are numbered by version, and this batch holds those above `from`. The receiver must
   * already have all changes up to `from`. 0 means that the batch starts with the first change.
   */
  from: number
  /**
   * The highest version that this batch of gossiped changes covers. It is lower than `last` if the sender had more
   * changes than fit into the message.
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
   * Two nodes repair their copies of a shared map by exchanging the hash buckets that differ. True if not all such
   * buckets fit into this message, so the receiver should start another checksum comparison.
   */
  more: boolean
  /**
   * Nodes share a last-writer-wins map, which they compare in hash buckets. This message contains all of the sender's
   * entries for the buckets listed here. The receiver replies with any further entries that it has in these buckets.
   */
  buckets: readonly number[]
  hints: readonly Hint[]
}
