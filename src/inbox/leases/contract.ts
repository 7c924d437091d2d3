import type { MatchMessage } from '../../kv/lease/index.ts'
import type { RangeDescriptor } from '../../kv/range/coprocessor.ts'

/**
 * The cluster services that a node needs to maintain its leases (time-limited rights to serve sessions). A standalone
 * node does not need them.
 */
export interface LeasePorts {
  /**
   * Returns all ranges (shards) of the session store that this node knows, possibly with several versions of the same
   * range.
   */
  gossipedRanges(): readonly RangeDescriptor[]
  send(store: string, range: string, message: MatchMessage): void
  /** Registers the receiver of lease messages from other nodes. */
  attach(receiver: (from: string, range: string, message: MatchMessage) => void): void
  /**
   * True if this node is the only one that the cluster has ever had. In that case no other node can revoke its lease
   * (its right to serve sessions).
   */
  lonely(): boolean
  /**
   * Whether the feature gate `fast-takeover` is enabled. A crashed node keeps the right to serve its sessions until its
   * lease expires. With this feature, a client with a clean session can reconnect to another node without waiting for
   * that.
   */
  fastTakeover(): boolean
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
   * The monotonic time until which a connection can process input without calling {@link check}, or Infinity if no
   * check is due. After this time, one of the node's leases (its time-limited rights to serve sessions) may be overdue
   * for renewal.
   */
  untilMs: number
  /**
   * Checks this node's leases (time-limited rights to serve sessions). Suspends the connections whose lease was not
   * renewed in time, and closes those whose lease has ended.
   */
  check(nowMs: number): void
}
