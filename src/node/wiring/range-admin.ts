import { Names } from '../../admin/node-names.ts'
import { Steering } from '../../admin/ranges/balancer-admin.ts'
import { Departure } from '../../admin/ranges/decommission.ts'
import { Gates } from '../../admin/ranges/feature-gates.ts'
import { ByHand } from '../../admin/ranges/range-admin.ts'
import { Gather } from '../../admin/ranges/range-collector.ts'
import { storesOf } from '../../admin/ranges/stores.ts'
import type { Desk } from '../../api/v1/ranges.ts'
import type { Clock } from '../../base/clock.ts'
import type { Logger } from '../../base/logging.ts'
import { isWanted } from '../../kv/balance/index.ts'
import type { ClusterNode } from '../cluster-node.ts'
import type { RangeNode } from '../range-node.ts'

export interface DeskOptions {
  clock: Clock
  log: Logger
  /** Called when this node has been decommissioned. It then stops permanently. */
  depart(): void
}

/** Wires the admin services for ranges, balancers, decommissioning and feature gates. */
export function openDesk(cluster: ClusterNode, ranges: RangeNode, { clock, log, depart }: DeskOptions): Desk {
  const members = () => cluster.roster.list().members
  const names = new Names(members)
  const gather = new Gather({
    ...{ control: cluster.control, members, names, clock },
    ranges: () => ranges.store.ranges(),
    heard: () => ranges.tidings.ranges(),
    landscape: () => ranges.keeper.landscape(null),
    rules: () => ranges.rules(),
  })
  const unreachable = async () => {
    const { nodes } = await gather.list({ service: 'cluster', id: null, after: '', limit: 1 })
    return nodes.filter(({ error }) => error !== null).map(({ id }) => id)
  }
  const steering = new Steering({
    ...{ meta: ranges.metaRanges, replication: ranges.replication, names },
    state: () => ranges.meta.state,
    rules: () => ranges.rules(),
    landscape: () => ranges.keeper.landscape(null),
    now: () => clock.now(),
  })
  const byHand = new ByHand({
    ...{ control: cluster.control, gather, names, store: ranges.store, self: cluster.underlay.self.id, clock, log },
    cutNear: ({ service }, key) => ranges.cutNear(service, key),
    middleOf: (range) => ranges.middleOf(range),
    needsCopy: ({ id }, store) => isWanted(ranges.keeper.landscape(null), ranges.rules(), { range: id, store }),
    unreachable,
    isLeaving: (host) => ranges.meta.state.members.get(host)?.leaving === true,
    hold: (range) => ranges.keeper.hold(range),
  })
  const departure = new Departure({
    ...{ meta: ranges.metaRanges, self: cluster.underlay.self.id, names, clock, log, depart },
    state: () => ranges.meta.state,
    landscape: () => ranges.keeper.landscape(null),
    rules: () => ranges.rules(),
    unreachable,
    held: () => ranges.store.ranges().length,
    leadsMeta: () => ranges.store.led('cluster').length > 0,
  })
  const isStopped = (store: string) => cluster.roster.list().members.some(({ id, stopped }) => id === store && stopped)
  const stores = () => storesOf(ranges.keeper.landscape(null), (store) => names.of(store), isStopped)
  const gates = new Gates({ meta: ranges.metaRanges, state: () => ranges.meta.state, names })
  return { gather, steering, byHand, departure, gates, names, stores }
}
