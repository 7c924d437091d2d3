/** Counters of the gossip sockets and encryption. The SWIM state machine keeps separate counters. */
export class ShellCounters {
  /** Gossip packets rejected during decryption, with one counter for each `DecryptFault` reason. */
  plain = 0
  encrypted = 0
  undecryptable = 0
  replayed = 0
  /** The number of received gossip datagrams and TCP frames that exceeded the size limit. */
  oversized = 0
  /** The total number of incoming TCP connections. */
  connections = 0
  /** Incoming TCP connections that were refused at a limit. */
  connectionsRefused = 0
  /** Incoming TCP connections that timed out. */
  connectionsOverdue = 0
  /** Incoming TCP connections that closed before a complete frame arrived. */
  connectionsBroken = 0
  /** UDP datagrams that could not be sent. */
  sendFailures = 0
  /** Outgoing TCP exchanges that were refused because too many were in flight. */
  exchangesRefused = 0
  /** The number of failed DNS lookups of seed nodes. */
  lookupsFailed = 0
}
