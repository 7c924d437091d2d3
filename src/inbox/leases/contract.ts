import type { MatchMessage } from '../../kv/lease/index.ts'
import type { RangeDescriptor } from '../../kv/range/coprocessor.ts'

/** The cluster services that node leases depend on. A standalone node does not need them. */
export interface LeasePorts {
  /**
   * Returns all ranges (shards) of the session store that this node knows, possibly with several versions of the same
   * range.
   */
  gossipedRanges(): readonly RangeDescriptor[]
  send(store: string, range: string, message: MatchMessage): void
  /** Registers the receiver of lease messages from other nodes. */
  attach(receiver: (from: string, range: string, message: MatchMessage) => void): void
  /** True if the cluster has never had another node, so that no other node can revoke this node's leases. */
  lonely(): boolean
  /**
   * Whether the feature gate `fast-takeover` is enabled. It lets a client with a clean session reconnect to another
   * node before the lease of its crashed node expires.
   */
  fastTakeover(): boolean
  /**
   * Whether a new connection to the given node's RPC port is refused, which shows that its process is not running. Only
   * an attempt started after this call counts.
   */
  refusesConnections(node: string): Promise<boolean>
}

/**
 * Generates this node's incarnations. Each is higher than all earlier ones, across restarts and regardless of the
 * clock.
 */
export interface Incarnations {
  next(): number
}

/**
 * The state of this node's leases on stored sessions. A connection checks it before processing input. This keeps a node
 * that was stalled from acting on sessions whose lease has expired meanwhile.
 */
export interface LeaseWatch {
  /**
   * The earliest monotonic time at which one of this node's leases may be overdue for renewal. From then on, a
   * connection must call {@link check} before it processes input. Infinity if no check is due.
   */
  untilMs: number
  /** Suspends connections whose leases were not renewed in time, and closes those whose leases have ended. */
  check(nowMs: number): void
}
