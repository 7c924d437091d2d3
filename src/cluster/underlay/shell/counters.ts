/** Counters of the I/O layer. The core has its own. */
export class ShellCounters {
  /** Packets rejected before decoding, by reason. See EnvelopeFault. */
  plain = 0
  encrypted = 0
  undecryptable = 0
  replayed = 0
  /** Datagrams and TCP frames longer than allowed. */
  oversized = 0
  /** Incoming TCP connections: in total, refused at a limit, timed out, and closed before a complete frame. */
  connections = 0
  connectionsRefused = 0
  connectionsOverdue = 0
  connectionsBroken = 0
  /** Datagrams that could not be sent, and TCP exchanges refused at the concurrency limit. */
  sendFailures = 0
  exchangesRefused = 0
  /** Failed lookups of seed names. */
  lookupsFailed = 0
}
