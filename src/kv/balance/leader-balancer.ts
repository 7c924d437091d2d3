import type { ClusterView } from './cluster-view.ts'
import type { RangeView } from './contract.ts'
import { least } from './placement.ts'
import type { Step } from './replica-balancer.ts'
import { storesOf } from './replica-counts.ts'

/**
 * Plans a transfer of the range's leadership if the leader's node is draining, is being decommissioned or has a full
 * disk.
 */
export function drainStep(view: ClusterView, range: RangeView): Step | null {
  const leader = range.leaderStore
  const store = leader === null ? undefined : view.store(leader)
  if (leader === null || store === undefined || !view.ready(range) || !view.mustShedLeaders(store)) return null
  const successor = leaderSuccessorOf(view, range)
  if (successor === null) return null
  view.moveLeader(range, successor)
  const why = store.decommissioning
    ? 'is being decommissioned'
    : store.draining
      ? 'is draining'
      : 'has a full or stalled disk'
  return {
    action: { type: 'transfer', to: successor },
    reason: `${leader} ${why}: transferring leadership to ${successor}`,
  }
}

/**
 * Plans a transfer of the range's Raft leadership, if that makes the stores more even. For ranges that are balanced by
 * load, each store should lead a similar total of writes per second. For the others, each store should lead a similar
 * number of ranges: first within each service, then across all services.
 */
export function leaderStep(view: ClusterView, range: RangeView): Step | null {
  const leader = range.leaderStore
  const coolDownMs = view.moveCoolDownMs(range)
  if (leader === null || coolDownMs === null) return null
  if (!view.isStable(range, coolDownMs) || range.ledForMs < coolDownMs) return null
  const { service } = range.descriptor
  const successor = leaderSuccessorOf(view, range)
  if (successor === null) return null
  if (view.weight(range) > 0) return leaderLoadStep(view, range, leader, successor)
  if (!view.uneven(view.leaders, service, leader, successor)) return null
  const own = `${leader} leads ${view.leaders.of(leader, service)} ranges of "${service}" and ${view.leaders.of(leader)} in total`
  const reason = `${own}, ${successor} leads ${view.leaders.of(successor, service)} and ${view.leaders.of(successor)}: transferring one leadership`
  view.moveLeader(range, successor)
  return { action: { type: 'transfer', to: successor }, reason }
}

function leaderLoadStep(view: ClusterView, range: RangeView, from: string, to: string): Step | null {
  if (!view.unevenLoad(view.leaderLoads, range, from, to)) return null
  const { service } = range.descriptor
  const loads = `${from} is the leader for ${view.leaderLoads.of(from, service)} writes per second of "${service}", ${to} for only ${view.leaderLoads.of(to, service)}`
  view.moveLeader(range, to)
  return {
    action: { type: 'transfer', to },
    reason: `${loads}: transferring the leadership of this range (${view.weight(range)} writes per second)`,
  }
}

/**
 * Picks the range's next leader among its caught-up followers, or returns null if none qualifies. It prefers the store
 * whose led ranges have the fewest writes per second, and then the store that leads the fewest ranges.
 */
export function leaderSuccessorOf(view: ClusterView, range: RangeView): string | null {
  const { service } = range.descriptor
  const voters = storesOf(range, 'voter').filter(
    (id) => id !== range.leaderStore && view.usable(id) && view.caughtUp(range, id),
  )
  const load = (id: string) => (view.weight(range) > 0 ? view.leaderLoads.of(id, service) : 0)
  return least(voters, (id) => [load(id), view.leaders.of(id, service), view.leaders.of(id)]) ?? null
}
