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
   * The version up to which the sender has replicated the node's gossiped entries. Writes that were overwritten later
   * may be missing.
   */
  readonly version: number
  /**
   * Nonzero only while the sender is downloading another node's gossiped entries again from scratch. The partial copy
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
   * This batch of a node's gossiped changes starts after this version, which the receiver must already have. 0 means
   * from the beginning.
   */
  from: number
  /**
   * The last version of the node's gossiped changes that this batch covers. It is lower than `last` if the remaining
   * changes did not fit into the message.
   */
  to: number
  /** The latest version of the node's gossiped entries that the sender has. */
  last: number
  /** The node that owns the entries has purged the tombstones of its deleted entries up to this version. */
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
   * The hash buckets of the shared last-writer-wins map that this message contains in full. If the receiver has further
   * entries in those buckets, it sends them back.
   */
  buckets: readonly number[]
  hints: readonly Hint[]
}
