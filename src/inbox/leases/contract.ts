import type { MatchMessage } from '../../kv/lease/index.ts'
import type { RangeDescriptor } from '../../kv/range/coprocessor.ts'

/** The cluster services that node leases depend on. A standalone node does not need them. */
export interface LeasePorts {
  /** Returns all `inbox` ranges known to this node, possibly with several versions of the same range. */
  gossipedRanges(): readonly RangeDescriptor[]
  send(store: string, range: string, message: MatchMessage): void
  /** Registers the receiver of lease messages from other nodes. */
  attach(receiver: (from: string, range: string, message: MatchMessage) => void): void
  /** True if the cluster has never had another node, so that nothing can fence this one. */
  lonely(): boolean
  /**
   * Whether the feature gate `fast-takeover` is enabled. It lets the clean sessions of a crashed node be taken over
   * before that node's lease expires.
   */
  fastTakeover(): boolean
  /** Whether the node's host refuses a connection to its RPC port that is opened after this call. */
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
 * The state of the node's leases, which a connection checks before it processes input, so that a paused node cannot act
 * on sessions that it has lost.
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
