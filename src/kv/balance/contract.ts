import type { Epoch, KeySpaceName, RangeDescriptor } from '../range/coprocessor.ts'

/**
 * The cluster state from which the balancers plan changes to ranges. It may be stale. That is safe, because each plan
 * names the range's version (epoch), and the range rejects the plan if its version has changed since.
 */
export interface ClusterState {
  /**
   * The id of the store on which the balancers are running. They propose changes only for the ranges that this store
   * leads. With null, they propose changes for all ranges, as a dry run.
   */
  self: string | null
  stores: readonly StoreView[]
  ranges: readonly RangeView[]
  /**
   * The key spaces for which `ranges` is incomplete. A range is missing there if none of its replicas is reachable.
   * Default: none.
   */
  gaps?: readonly KeySpaceName[]
  /** The split keys that the nodes supply, by key space. They act like those of the rule `preSplit`. Default: none. */
  supplied?: ReadonlyMap<string, SuppliedSplits> | undefined
}

export interface SuppliedSplits {
  keys: readonly Uint8Array[]
  /** True if a node has yet to supply its keys. Any boundary may be among them, so no ranges are merged. */
  pending: boolean
}

/**
 * The state of one node's store, as the balancers see it. The balancers replace a store's replicas only if the store is
 * listed as dead. A store that is missing from the list counts as not alive, but keeps its replicas.
 */
export interface StoreView {
  id: string
  /** The store's failure domain. Stores without a configured zone share the zone ''. */
  zone: string
  alive: boolean
  /** How long the store has been dead, in ms; 0 while it is alive. */
  deadForMs: number
  /** True while gossip suspects the node. It still counts as alive. */
  suspect?: boolean
  /** True if the node is being removed from the cluster permanently. Its replicas must first move to other nodes. */
  decommissioning: boolean
  /**
   * The node is about to stop, for example after SIGTERM. It transfers its leaderships and keeps its replicas, but
   * takes on no new ones.
   */
  draining: boolean
  /** The node has reserved a stop, which was checked against its present votes. It therefore gets no new ones. */
  mayStop?: boolean
  /**
   * The node is much slower than its peers, or reaches fewer of the nodes that serve clients. It keeps its replicas and
   * gets those that a range needs, but leads only if no other voter can.
   */
  slow?: boolean
  /**
   * The node's roles. `mqtt` means that it accepts clients. Any other role names a key space, and lets the node
   * hold voting replicas of that key space's ranges.
   */
  roles: readonly string[]
  freeBytes: number
  /** The size of the store's disk in bytes; 0 if not reported. */
  diskBytes: number
  /**
   * Whether the store reports that its disk is nearly full, so that its leaderships are moved away. The store applies
   * hysteresis to this flag.
   */
  full: boolean
  /** The node's CPU pressure: the percentage of the last seconds for which its event loop was busy. Default: 0. */
  cpuPercent?: number
  /** True while many clients connect to the node or leave it. The balancers then start no optional change. */
  storm?: boolean
}

/** The state of a range, as its leader reports it for balancing. */
export interface RangeView {
  descriptor: RangeDescriptor
  /** The store that leads the range. Null while the range has no leader, in which case no change is proposed for it. */
  leaderStore: string | null
  sizeBytes: number
  /** The range's write rate in commands per second, averaged over a few seconds. */
  writeLoad: number
  queryLoad: number
  /**
   * The range's highest write rate during the cool-down period for merges (`mergeCoolDownMs`). If omitted, the current
   * rate (`writeLoad`) is used.
   */
  peakWriteLoad?: number
  /** The same for `queryLoad`. */
  peakQueryLoad?: number
  /** The split key that would divide the range's load in half; null if there is none or it is not known yet. */
  splitHint: Uint8Array | null
  /** The split key that would divide the range's data roughly in half; null if unknown. */
  middleKey: Uint8Array | null
  /**
   * How many log entries each store's replica lags behind the leader. Unresponsive replicas are not listed, and the
   * leader may be omitted too.
   */
  lag: Readonly<Record<string, number>>
  /**
   * Whether a joint configuration, split or merge is in progress. No other change is proposed for the range until it
   * completes.
   */
  busy: boolean
  /** Time since the range's boundaries or replica set last changed, in ms. */
  changedForMs: number
  /**
   * Time in ms since the range's key boundaries last changed. If omitted, the time since any change of its boundaries
   * or replicas (`changedForMs`) is used.
   */
  resizedForMs?: number
  /** Time since this leader was elected, in ms. */
  ledForMs: number
}

/** Makes a store's replica a voter or a learner, or removes it. */
export interface ReplicaChange {
  store: string
  to: 'voter' | 'learner' | 'none'
}

export type Action =
  | { type: 'change'; changes: readonly ReplicaChange[] }
  | { type: 'transfer'; to: string }
  | { type: 'split'; key: Uint8Array }
  /** A proposal to merge the range that follows in key order into this range. */
  | { type: 'merge'; right: string }

export interface Proposal {
  balancer: BalancerName
  range: string
  service: KeySpaceName
  /** The id of the store that executes the proposed change. It is the store on which the range's leader runs. */
  store: string
  /**
   * The range's epoch (the version of its boundaries and replica set) when the change was planned. The change is
   * rejected if the epoch differs by then.
   */
  epoch: Epoch
  action: Action
  /** The reason for the proposed change to a range, as text for operators. */
  reason: string
}

/**
 * The balancers (policies that propose changes to ranges) in order of precedence. The first one that has a proposal for
 * a range wins.
 */
export const BALANCERS = [
  'drain',
  'slow-nodes',
  'replacement',
  'decommission',
  'replica-count',
  'catch-up',
  'pre-split',
  'size-split',
  'load-split',
  'zones',
  'range-spread',
  'leader-spread',
  'merge',
] as const
export type BalancerName = (typeof BALANCERS)[number]
