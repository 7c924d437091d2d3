import { assert } from '../../../base/assert.ts'

/** Parameters of the overlay, the layer that replicates node state by gossip. All times are in milliseconds. */
export interface OverlayOptions {
  /** Interval at which a digest of all gossiped state is sent to one random node, for anti-entropy. */
  syncIntervalMs: number
  /** Interval at which recent changes are gossiped to `gossipNodes` nodes. */
  gossipIntervalMs: number
  gossipNodes: number
  /**
   * The retransmit multiplier, as in SWIM: a change is sent about `multiplier * ceil(log10(nodes + 1))` times in total.
   */
  retransmitMultiplier: number
  /** Delay before gossiping a change, so that changes made together are sent together. */
  batchMs: number
  /**
   * Timeout of a request to a peer for missing gossip entries. Until it expires, the same entries are not requested
   * from another node.
   */
  requestTimeoutMs: number
  /** Maximum requests to peers for missing gossip entries, per gossip interval and including retries. */
  requestsMax: number
  /**
   * How long the tombstones of deleted gossip entries are kept. A peer that misses a tombstone must fetch all entries
   * of the node that wrote it again.
   */
  tombstoneKeepMs: number
  /**
   * Maximum size in bytes of a gossip digest or update, so that it fits into a datagram together with the SWIM packet
   * header.
   */
  packetBytesMax: number
  /**
   * Maximum size in bytes of a reply with gossip entries. Replies that do not fit into a datagram are sent over TCP.
   */
  replyBytesMax: number
  /** Interval between scans for expired entries in the key-value map that all nodes share by gossip. */
  hintSweepMs: number
  /**
   * Maximum time by which the timestamp of a gossiped write to the shared key-value map may lie in the future. A write
   * beyond that is rejected, because its writer's clock must be wrong.
   */
  clockDriftMsMax: number
}

export const LAN: Readonly<OverlayOptions> = {
  syncIntervalMs: 1_000,
  gossipIntervalMs: 200,
  gossipNodes: 3,
  retransmitMultiplier: 4,
  batchMs: 10,
  requestTimeoutMs: 200,
  requestsMax: 16,
  tombstoneKeepMs: 60_000,
  packetBytesMax: 1_150,
  replyBytesMax: 60_000,
  hintSweepMs: 1_000,
  clockDriftMsMax: 300_000,
}

/** Maximum length in UTF-8 bytes of a key in the gossiped state, or of the name of a service discovery group. */
export const KEY_BYTES_MAX = 256
/** Maximum size in bytes of a gossiped value, or of a member's metadata. */
export const VALUE_BYTES_MAX = 16_384
/** Limits on the gossiped key-value entries of one node, including tombstones. */
export const NODE_ENTRIES_MAX = 8_192
export const NODE_BYTES_MAX = 1_048_576
/** Maximum tombstones in the gossiped state of one node. Above it, the oldest is purged early. */
export const TOMBSTONES_MAX = 1_024
/** Maximum number of other nodes whose gossiped state this node stores. Further nodes are ignored and counted. */
export const NODES_MAX = 1_024
/**
 * Maximum number of entries, including tombstones, in the key-value map that all nodes share by gossip. Above it, the
 * oldest are evicted.
 */
export const HINTS_MAX = 4_096
export const HINT_VALUE_BYTES_MAX = 1_024
/**
 * Maximum time to live of an entry in the key-value map that all nodes share by gossip. To keep an entry for longer, a
 * node must write it again.
 */
export const HINT_TTL_MS_MAX = 3_600_000
/**
 * The highest version number of a node's gossiped state that is accepted in a packet. The version starts at 0 and grows
 * by 1 with each write.
 */
export const VERSION_MAX = 2 ** 48
/**
 * Each write to a node's gossiped state raises its version by 1. A received update that raises the version by more than
 * this is rejected as corrupt.
 */
export const VERSION_LEAP_MAX = 2 ** 40

export function checkOverlayOptions(options: OverlayOptions): void {
  assert(options.gossipIntervalMs <= options.syncIntervalMs, 'gossipIntervalMs must not exceed syncIntervalMs')
  assert(options.gossipNodes >= 1, 'gossipNodes must be at least 1')
  // To compare their copies of the shared key-value map, nodes exchange a list of 256 checksums of its contents. The
  // list takes 1,024 bytes and must fit into one gossip packet.
  assert(options.packetBytesMax >= 1_100, 'packetBytesMax must be at least 1,100 to hold the hint checksums')
  const largest = KEY_BYTES_MAX + VALUE_BYTES_MAX + 256
  assert(
    options.replyBytesMax >= largest && options.replyBytesMax <= 65_000,
    'replyBytesMax must hold the largest entry and be at most 65,000',
  )
}

/**
 * Returns the number of rounds for which a change is gossiped. The total number of transmissions matches SWIM's
 * retransmit limit, `multiplier * ceil(log10(hosts + 1))`, with `gossipNodes` of them per round.
 */
export function gossipRounds(hosts: number, options: OverlayOptions): number {
  return Math.ceil((options.retransmitMultiplier * Math.ceil(Math.log10(hosts + 1))) / options.gossipNodes)
}
