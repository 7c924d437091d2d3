import type { Clock } from '../base/time/clock.ts'
import type { TenantId } from '../domain/ids.ts'
import type { RangeObserver } from '../kv/range/coprocessor.ts'
import type { ServeOptions } from '../kv/store/options.ts'
import type { Holder } from '../rpc/access/fair-pool.ts'
import type { Dist, GroupQueues, NearMisses, Receiver, RouteChange, RouteWatch } from './contract.ts'
import { RouteTable, type RouteTableOptions } from './match/table.ts'
import { MatchBarrier, type RouteLeases } from './match-barrier.ts'
import type { RouteCommand } from './store/codec.ts'
import { type RouteCoprocessor, routeCoprocessor } from './store/coprocessor.ts'
import { DistStoreClient, type RouteChanged, type RouteRanges } from './store-client.ts'

export { createDistClient, DIST_SERVICE, type DistClient } from './client.ts'
export type * from './contract.ts'
export { countQueues, countStored } from './match/entry.ts'
export { WAIT_MS as MATCH_WAIT_MS } from './match-barrier.ts'
export { DistServer } from './server.ts'
export { type PickOptions, pickMember } from './shared-selection.ts'
export { type RouteCoprocessor, routeCoprocessor } from './store/coprocessor.ts'
export { deleteRoute, findRoute, restoreRoute, storedRoutes } from './store/reconcile.ts'
export { filterStart } from './store/schema.ts'
export type { RouteChanged, RouteRanges } from './store-client.ts'
export { packOptions, sameOptions, unpackOptions } from './subscription-options.ts'

export interface DistOptions extends RouteTableOptions {
  /**
   * Opens this node's replicas of the routing table. It must report each replica to `observer` before returning, so
   * that the subscriptions can be loaded into memory.
   */
  serve: (
    coprocessor: RouteCoprocessor,
    observer: RangeObserver<RouteChange>,
    options: ServeOptions<RouteCommand>,
  ) => RouteRanges
  /**
   * Provides leases: time-limited guarantees from a range's leader that this node's copy of the subscription routes is
   * up to date.
   */
  leased: { leases: RouteLeases; clock: Clock }
  changed?: RouteChanged
}

export interface DistService extends Dist {
  readonly groupQueues: GroupQueues
  /**
   * True once all ranges that store subscription routes are open and loaded on this node. Until then, looking up a
   * topic may miss subscribers.
   */
  ready(): boolean
  /** Calls `then` as soon as no routes are being loaded. Every publish waits for those, so scans that can wait should. */
  afterLoading(then: () => void): void
  /** Whether a publish of the tenant waits for a match lease. */
  isAwaitingLease(tenant: TenantId): boolean
  /**
   * Starts recording which subscription routes of a tenant change. Throws UNAVAILABLE if the routes are not loaded yet:
   * see {@link ready}.
   */
  watch(tenant: TenantId, holder?: Holder): RouteWatch
  /** Whether this node's route table has a route from the filter to the receiver, with any options and incarnation. */
  hasReceiver(tenant: TenantId, filter: string, receiver: Receiver): boolean
  /** Returns the tenants that have a filter which begins with `level` and a slash. Fails unless all routes are current. */
  tenantsUnder(level: string): Promise<TenantId[]>
  /** Returns some of the routes that almost match a topic. Only with `otherTenants` does it read those of other tenants. */
  nearMisses(tenant: TenantId, topic: string, otherTenants: boolean): NearMisses
  /**
   * Removes the subscription routes that `node` created before `incarnation`, such as before a restart. Resolves with
   * the number removed.
   */
  fence(node: string, incarnation: number): Promise<number>
  /**
   * Suspends the routing of QoS 1 and 2 messages while some of this node's subscription routes are missing. Returns a
   * function that resumes it.
   */
  suspend(): () => void
}

/**
 * Estimated memory of a queued command in addition to its key and value: the route, wrapper objects and the queue slot.
 */
const COMMAND_BYTES = 300
/**
 * Timeout of one attempt to change the subscription routing table. A newly elected leader can delay its response for
 * 1.5 s, until its predecessor's leases have expired. A shorter timeout would only cause useless retries.
 */
export const ATTEMPT_MS = 2_000

/** Creates one node's `dist` service, which routes publishes to subscribers: its ranges, route table and client. */
export function createDist(options: DistOptions): DistService {
  const table = new RouteTable(options)
  const commandBytes = ({ key, value }: RouteCommand) => COMMAND_BYTES + key.length + value.length
  const { serve, leased, scheduler, changed } = options
  const barrier = new MatchBarrier({
    ...leased,
    scheduler,
    isLoaded: (range) => table.isLoaded(range),
    isCutOff: (key): boolean => ranges.isCutOff(key),
  })
  const { watch } = leased.leases
  const ranges = serve(routeCoprocessor, table, { commandBytes, watch, clientLimits: { attemptMs: ATTEMPT_MS } })
  return new DistStoreClient(ranges, table, barrier, changed)
}
