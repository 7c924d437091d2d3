/** The overlay's counters, as plain fields. The driver exports them as metrics. */
export class OverlayCounters {
  payloadsSent = 0
  payloadBytesSent = 0
  payloadsReceived = 0
  payloadBytesReceived = 0

  digestsSent = 0
  deltasSent = 0
  /** Entries sent to peers in anti-entropy deltas, including tombstones. */
  entriesSent = 0
  /** Entries received from peers that were new to this node, including tombstones. */
  entriesApplied = 0
  hintsSent = 0
  hintsApplied = 0
  /** Full resynchronizations of a node's entries, needed after missing a tombstone that has been purged. */
  resets = 0

  /** Payloads dropped because they could not be decoded. */
  malformed = 0
  /** Payloads dropped because their sender is not a cluster member. */
  fromNonMembers = 0
  unknownMessages = 0
  /** Anti-entropy deltas ignored because they belong to an unknown node or to another run of a node. */
  foreignDeltas = 0
  /** Anti-entropy deltas ignored because they had already been applied. */
  staleDeltas = 0
  /** Anti-entropy deltas ignored because applying them would skip versions. */
  gaps = 0
  /** Deltas refused because they exceed a size limit or jump too far in version. */
  refusedDeltas = 0
  /** Times that a peer claimed a version of our entries that we never wrote, which forces a full resynchronization. */
  refutations = 0
  membersRefused = 0
  /** Writes to the shared last-writer-wins map that were ignored because their timestamp is too far in the future. */
  hintsAhead = 0
  /** Writes to the shared last-writer-wins map that were ignored because they had already expired. */
  hintsLate = 0
  /** Entries of the shared last-writer-wins map that were evicted before their expiry because the map was full. */
  hintsEvicted = 0
}
