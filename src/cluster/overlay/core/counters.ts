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
  /**
   * The number of new entries of other nodes' state that this node has received through gossip. Deletions (tombstones)
   * count too.
   */
  entriesApplied = 0
  hintsSent = 0
  hintsApplied = 0
  /**
   * How often this node had to fetch a peer's whole gossiped state again. That is necessary if it missed the deletion
   * of an entry, and the tombstone for that deletion has since been purged.
   */
  resets = 0

  /** Gossip payloads dropped because they could not be decoded. */
  malformed = 0
  /** Gossip payloads dropped because their sender is not a cluster member. */
  fromNonMembers = 0
  unknownMessages = 0
  /**
   * Gossip state updates that were ignored because the node that they describe is unknown, or because they come from
   * another run of that node's process than the known one.
   */
  foreignDeltas = 0
  /** Gossip state updates (anti-entropy deltas) that were ignored because they had already been applied. */
  staleDeltas = 0
  /** Incremental gossip updates that were ignored because this node has missed an earlier update that they build on. */
  gaps = 0
  /**
   * Gossip state updates that were refused because they exceed a size limit, or because their version number is
   * implausibly far ahead.
   */
  refusedDeltas = 0
  /**
   * This node numbers the versions of the state that it gossips. This counts how often a peer claimed to have a version
   * that this node never wrote. Each such claim forces a full resynchronization.
   */
  refutations = 0
  membersRefused = 0
  /**
   * The nodes gossip a shared map of short-lived entries (hints). This counts the received entries that were ignored
   * because their timestamp is too far in the future.
   */
  hintsAhead = 0
  /**
   * The nodes gossip a shared map of short-lived entries (hints). This counts the received entries that were ignored
   * because they had already expired.
   */
  hintsLate = 0
  /** Entries of the shared last-writer-wins map that were evicted before their expiry because the map was full. */
  hintsEvicted = 0
}
