import type { Epoch, RangeDescriptor, ServiceName } from '../range/coprocessor.ts'

/**
 * The cluster state that the balancers plan from. It may be stale, which is safe because a range rejects any proposal
 * whose epoch is out of date.
 */
export interface ClusterState {
  /** The planning store. Only proposals for the ranges that it leads are returned. Null returns all, for a dry run. */
  self: string | null
  stores: readonly StoreView[]
  ranges: readonly RangeView[]
  /** Services with a range that is missing from `ranges`, because none of its replicas is reachable. Default: none. */
  gaps?: readonly ServiceName[]
}

/** The state of one node's store. A store that is not listed counts as dead, but its replicas are not replaced. */
export interface StoreView {
  id: string
  /** The failure domain. Stores without one share the zone ''. */
  zone: string
  alive: boolean
  /** 0 while alive. */
  deadForMs: number
  /** The node is leaving permanently, after its replicas have moved away. */
  decommissioning: boolean
  /**
   * The node is about to stop, as after SIGTERM. It transfers its leaderships, keeps its replicas and accepts no new
   * ones.
   */
  draining: boolean
  /** The node's roles: `mqtt`, and the services for which it may hold voters. */
  roles: readonly string[]
  freeBytes: number
  /** The size of its disk; 0 if not reported. */
  diskBytes: number
  /**
   * The store reports that its disk is nearly full, so its leaderships are moved away. The store applies hysteresis to
   * this.
   */
  full: boolean
}

/** The state of a range, as reported by its leader. */
export interface RangeView {
  descriptor: RangeDescriptor
  /** Null while the range has no leader. Nothing is then proposed for it. */
  leaderStore: string | null
  sizeBytes: number
  /** Commands per second, averaged over a few seconds. */
  writeLoad: number
  queryLoad: number
  /** The key that divides the load in half, according to the service; null if there is none or it is not known yet. */
  splitHint: Uint8Array | null
  /** The key that divides the bytes roughly in half; null if unknown. */
  middleKey: Uint8Array | null
  /** How many entries each store's replica lags behind. Unresponsive replicas are absent, and the leader may be. */
  lag: Readonly<Record<string, number>>
  /** A joint configuration, split or merge is in progress. Nothing else is proposed until it completes. */
  busy: boolean
  /** Time since the descriptor last changed, in ms. */
  changedForMs: number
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
  /** The range absorbs its right neighbour. */
  | { type: 'merge'; right: string }

export interface Proposal {
  balancer: BalancerName
  range: string
  service: ServiceName
  /** The store that executes the proposal, which is the range's leader. */
  store: string
  /** The range's epoch at planning time. The proposal is rejected if it has changed since. */
  epoch: Epoch
  action: Action
  /** An explanation for operators. */
  reason: string
}

/** The balancers in order of precedence. The first one that has a proposal for a range wins. */
export const BALANCERS = [
  'drain',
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
