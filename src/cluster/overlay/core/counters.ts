/** The overlay's counters, as plain fields. The driver exports them as metrics. */
export class OverlayCounters {
  payloadsSent = 0
  payloadBytesSent = 0
  payloadsReceived = 0
  payloadBytesReceived = 0

  digestsSent = 0
  deltasSent = 0
  /** Entries sent in deltas, and received entries that were new. Both include tombstones. */
  entriesSent = 0
  entriesApplied = 0
  hintsSent = 0
  hintsApplied = 0
  /** Full resynchronizations of a node's entries, needed after missing a tombstone that has been purged. */
  resets = 0

  /** Payloads dropped because they could not be decoded. */
  malformed = 0
  /** Payloads from nodes that are not members, and messages of unknown types. */
  fromNonMembers = 0
  unknownMessages = 0
  /** Deltas ignored because they are for an unknown process, are already applied, or would leave a gap. */
  foreignDeltas = 0
  staleDeltas = 0
  gaps = 0
  /** Deltas refused because they exceed a size limit or jump too far in version. */
  refusedDeltas = 0
  /** Times that a peer claimed a version of our entries that we never wrote, which forces a full resynchronization. */
  refutations = 0
  hostsRefused = 0
  /** Hints ignored because their timestamp is too far in the future, or because they have already expired. */
  hintsAhead = 0
  hintsLate = 0
  /** Hints evicted before their expiry because the map was full. */
  hintsEvicted = 0
}
