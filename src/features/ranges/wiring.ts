import { isWanted } from '../../kv/balance/index.ts'
import { soleValues } from '../config/agreed/in-force.ts'
import { inForceParts } from '../config/agreed/wiring.ts'
import type { NodeParts } from '../node-parts.ts'
import { BalancerAdmin } from './balancer-admin.ts'
import { Decommissioner } from './decommission.ts'
import { FeatureGateAdmin } from './feature-gates.ts'
import { RangeAdmin } from './range-admin.ts'
import { RangeCollector } from './range-collector.ts'
import type { RangeAdmins } from './routes.ts'
import { rangeRoutes } from './routes.ts'
import { storesOf } from './stores.ts'

/** Creates the classes with which operators manage ranges, balancers, the removal of nodes, and feature gates. */
export function createRangeAdmins({
  cluster,
  ranges,
  nodeClient: nodes,
  plugins,
  retiredWorkers,
  clock,
  log,
}: NodeParts): RangeAdmins {
  const { members, names } = cluster
  const isWorker = (id: string) => cluster.isWorker(id)
  const collector = new RangeCollector({
    nodes,
    members,
    isWorker,
    names,
    clock,
    ranges: () => ranges.store.ranges(),
    gossiped: () => ranges.storeReports.ranges(),
    clusterState: () => ranges.balanceController.clusterState(null),
    rules: () => ranges.rules(),
  })
  const unreachable = async () => {
    const { nodes } = await collector.list({ service: 'cluster', id: null, after: '', limit: 1 })
    return nodes.filter(({ error }) => error !== null).map(({ id }) => id)
  }
  const balancerAdmin = new BalancerAdmin({
    meta: ranges.metaRanges,
    replication: () => ranges.replication,
    names,
    state: () => ranges.meta.state,
    rules: () => ranges.rules(),
    clusterState: () => ranges.balanceController.clusterState(null),
    now: () => clock.now(),
  })
  const byHand = new RangeAdmin({
    nodes,
    collector,
    names,
    store: ranges.store,
    self: cluster.underlay.self.id,
    clock,
    log,
    splitKeyNear: ({ service }, key) => ranges.splitKeyNear(service, key),
    middleOf: (range) => ranges.middleOf(range),
    needsCopy: ({ id }, store) =>
      isWanted(ranges.balanceController.clusterState(null), ranges.rules(), { range: id, store }),
    unreachable,
    isLeaving: (host) => ranges.meta.state.members.get(host)?.leaving === true,
    hold: (range) => ranges.balanceController.hold(range),
  })
  const departure = new Decommissioner({
    meta: ranges.metaRanges,
    self: cluster.underlay.self.id,
    names,
    clock,
    log,
    depart: () => cluster.leave(),
    retiredWorkers,
    isWorker,
    soleValues: (host) => soleValues(host, inForceParts({ cluster, ranges, plugins })),
    state: () => ranges.meta.state,
    isRegistered: () => ranges.registered,
    hasMetaReplica: () => ranges.meta.records.loaded,
    clusterState: () => ranges.balanceController.clusterState(null),
    rules: () => ranges.rules(),
    unreachable,
    held: () => ranges.store.ranges().length,
    leadsMeta: () => ranges.store.led('cluster').length > 0,
  })
  const isStopped = (store: string) => members().some(({ id, stopped }) => id === store && stopped)
  const stores = () =>
    storesOf(ranges.balanceController.clusterState(null), (store) => names.of(store), isStopped).filter(
      ({ id }) => !isWorker(id),
    )
  const gates = new FeatureGateAdmin({ meta: ranges.metaRanges, local: ranges.meta, clock, names })
  return {
    collector,
    balancerAdmin,
    rangeAdmin: byHand,
    decommissioner: departure,
    gates,
    names,
    stores,
  }
}

export function wireRanges({ rangeAdmin }: { rangeAdmin: RangeAdmins }) {
  return rangeRoutes(rangeAdmin)
}
