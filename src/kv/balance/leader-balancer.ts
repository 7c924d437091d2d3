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
  const successor = leaderSuccessorOf(view, range) ?? leaderSuccessorOf(view, range, (id) => view.usable(id))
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

/** Plans a transfer of the range's leadership if the leader's node is slow, and another voter's is not. */
export function slowLeaderStep(view: ClusterView, range: RangeView): Step | null {
  const leader = range.leaderStore
  if (leader === null || view.store(leader)?.slow !== true || !view.ready(range)) return null
  const successor = leaderSuccessorOf(view, range)
  if (successor === null) return null
  view.moveLeader(range, successor)
  return {
    action: { type: 'transfer', to: successor },
    reason: `${leader} is slow or has a failed link: transferring leadership to ${successor}`,
  }
}

/**
 * Plans to transfer the leadership of a range without significant write load, so that each store leads a similar number
 * of ranges: first within each key space, then across all key spaces.
 */
export function leaderStep(view: ClusterView, range: RangeView): Step | null {
  const leader = range.leaderStore
  if (leader === null || view.hasNewLeader || !view.movesByCount(range) || range.ledForMs < view.rules.coolDownMs)
    return null
  const { service, replicas } = range.descriptor
  // A new leader starts the wait for a failed node's lease again, which would delay that node's clients.
  if (replicas.some(({ store }) => view.store(store)?.suspect)) return null
  const successor = leaderSuccessorOf(view, range)
  if (successor === null || !view.uneven(view.leaders, service, leader, successor)) return null
  const own = `${leader} leads ${view.leaders.of(leader, service)} ranges of "${service}" and ${view.leaders.of(leader)} in total`
  const reason = `${own}, ${successor} leads ${view.leaders.of(successor, service)} and ${view.leaders.of(successor)}: transferring one leadership`
  view.moveLeader(range, successor)
  return { action: { type: 'transfer', to: successor }, reason }
}

/**
 * Picks the range's next leader among its caught-up followers, or returns null if none qualifies. It prefers the store
 * with the least work if the range is busy, and then the store that leads the fewest ranges, and then the one with the fewest voters.
 */
export function leaderSuccessorOf(
  view: ClusterView,
  range: RangeView,
  mayLead: (id: string) => boolean = (id) => view.preferred(id),
): string | null {
  const { service } = range.descriptor
  const voters = storesOf(range, 'voter').filter(
    (id) => id !== range.leaderStore && mayLead(id) && view.caughtUp(range, id),
  )
  const load = (id: string) => (view.weight(range) > 0 ? view.work(id) : 0)
  return (
    least(voters, (id) => [load(id), view.leaders.of(id, service), view.leaders.of(id), view.voters.of(id)]) ?? null
  )
}
