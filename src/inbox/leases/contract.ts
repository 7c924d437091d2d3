import type { MatchMessage } from '../../kv/lease/index.ts'
import type { RangeDescriptor } from '../../kv/range/coprocessor.ts'

/** The parts of the cluster that a node needs to maintain its leases (time-limited rights to serve sessions). */
export interface LeasePorts {
  /**
   * Returns all ranges (shards) of the session store that this node knows, possibly with several versions of the same
   * range.
   */
  gossipedRanges(): readonly RangeDescriptor[]
  send(store: string, range: string, message: MatchMessage): void
  /** Registers the handler for messages from other nodes about leases, the time-limited rights to serve sessions. */
  attach(receiver: (from: string, range: string, message: MatchMessage) => void): void
  /**
   * True if the cluster has never had another node, so that no node can revoke this node's right to serve its sessions.
   */
  lonely(): boolean
  /**
   * Whether a new connection to the given node's RPC port is refused, which shows that its process is not running. Only
   * an attempt started after this call counts.
   */
  refusesConnections(node: string): Promise<boolean>
}

/**
 * Generates this node's incarnation numbers, which distinguish its current run from earlier ones. Each is higher than
 * all earlier ones, even after a restart or a change of the clock.
 */
export interface Incarnations {
  next(): number
}

/**
 * The state of this node's leases, which are time-limited rights to serve stored sessions. A connection checks it
 * before processing input. Otherwise a node that was stalled could act on a session after its lease has expired.
 */
export interface LeaseWatch {
  /**
   * The monotonic time up to which this node is sure to keep the right to serve its clients, or Infinity if no check is
   * due. After that time, a connection must call {@link check} before it processes input.
   */
  untilMs: number
  /**
   * Whether suspended connections may answer pings. They may while the ranges are reachable but slow to grant a lease.
   * Otherwise the silence sends a client to another node.
   */
  readonly answersPings: boolean
  /**
   * Checks this node's leases (time-limited rights to serve sessions), and suspends the connections whose lease was not
   * renewed in time.
   */
  check(nowMs: number): void
}
