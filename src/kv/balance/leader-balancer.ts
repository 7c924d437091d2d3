import type { ClusterView } from './cluster-view.ts'
import type { RangeView } from './contract.ts'
import { least } from './placement.ts'
import type { Step } from './replica-balancer.ts'
import { storesOf } from './replica-counts.ts'

/** Transfers leadership away from a store that is draining, being decommissioned or full. */
export function drainStep(view: ClusterView, range: RangeView): Step | null {
  const leader = range.leaderStore
  const store = leader === null ? undefined : view.store(leader)
  if (leader === null || store === undefined || !view.ready(range) || !view.mustShedLeaders(store)) return null
  const successor = leaderSuccessorOf(view, range)
  if (successor === null) return null
  view.leaders.move(leader, successor, range.descriptor.service)
  const why = store.decommissioning ? 'is being decommissioned' : store.draining ? 'is draining' : 'has a full disk'
  return {
    action: { type: 'transfer', to: successor },
    reason: `${leader} ${why}: transferring leadership to ${successor}`,
  }
}

/** Evens out the number of Raft leaders per store (node), first within each service and then across all services. */
export function leaderStep(view: ClusterView, range: RangeView): Step | null {
  const leader = range.leaderStore
  if (leader === null || !view.isStable(range) || range.ledForMs < view.rules.coolDownMs) return null
  const { service } = range.descriptor
  const successor = leaderSuccessorOf(view, range)
  if (successor === null || !view.uneven(view.leaders, service, leader, successor)) return null
  const own = `${leader} leads ${view.leaders.of(leader, service)} ranges of "${service}" and ${view.leaders.of(leader)} in total`
  const reason = `${own}, ${successor} leads ${view.leaders.of(successor, service)} and ${view.leaders.of(successor)}: transferring one`
  view.leaders.move(leader, successor, service)
  return { action: { type: 'transfer', to: successor }, reason }
}

/** Returns the caught-up follower whose store leads the fewest ranges, or null if there is none. */
export function leaderSuccessorOf(view: ClusterView, range: RangeView): string | null {
  const { service } = range.descriptor
  const voters = storesOf(range, 'voter').filter(
    (id) => id !== range.leaderStore && view.usable(id) && view.caughtUp(range, id),
  )
  return least(voters, (id) => [view.leaders.of(id, service), view.leaders.of(id)]) ?? null
}
