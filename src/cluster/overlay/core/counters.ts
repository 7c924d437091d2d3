/**
 * Counters of the layer that replicates node state by gossip (the overlay), as plain fields. Its driver exports them as
 * metrics.
 */
export class OverlayCounters {
  payloadsSent = 0
  payloadBytesSent = 0
  payloadsReceived = 0
  payloadBytesReceived = 0

  digestsSent = 0
  deltasSent = 0
  /** Entries sent to peers in anti-entropy deltas, including tombstones. */
  entriesSent = 0
  /** Number of gossiped entries, including tombstones, that this node has received and did not have before. */
  entriesApplied = 0
  hintsSent = 0
  hintsApplied = 0
  /**
   * How often this node had to fetch all of a peer's overlay entries again, because it missed a deletion whose
   * tombstone was already purged.
   */
  resets = 0

  /** Gossip payloads dropped because they could not be decoded. */
  malformed = 0
  /** Gossip payloads dropped because their sender is not a cluster member. */
  fromNonMembers = 0
  unknownMessages = 0
  /**
   * Gossip state updates (anti-entropy deltas) that were ignored because they describe an unknown node, or a different
   * run of a known node.
   */
  foreignDeltas = 0
  /** Gossip state updates (anti-entropy deltas) that were ignored because they had already been applied. */
  staleDeltas = 0
  /** Gossip state updates (anti-entropy deltas) that were ignored because earlier versions are missing on this node. */
  gaps = 0
  /** Anti-entropy deltas refused because they exceed a size limit or their version is too far ahead. */
  refusedDeltas = 0
  /**
   * How often a peer claimed to have a version of this node's gossiped entries that this node never wrote. Each such
   * claim forces a full resynchronization.
   */
  refutations = 0
  membersRefused = 0
  /** Writes to the shared last-writer-wins map that were ignored because their timestamp is too far in the future. */
  hintsAhead = 0
  /** Writes to the shared last-writer-wins map that were ignored because they had already expired. */
  hintsLate = 0
  /** Entries of the shared last-writer-wins map that were evicted before their expiry because the map was full. */
  hintsEvicted = 0
}
