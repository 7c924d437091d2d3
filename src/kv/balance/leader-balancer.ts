import type { ClusterView } from './cluster-view.ts'
import type { RangeView } from './contract.ts'
import { least } from './placement.ts'
import type { Step } from './replica-balancer.ts'
import { storesOf } from './replica-counts.ts'

/** Transfers leadership away from a store that is draining, being decommissioned or full. */
export function drainStep(survey: ClusterView, range: RangeView): Step | null {
  const leader = range.leaderStore
  const store = leader === null ? undefined : survey.store(leader)
  if (leader === null || store === undefined || !survey.ready(range) || !survey.mustShedLeaders(store)) return null
  const successor = leaderSuccessorOf(survey, range)
  if (successor === null) return null
  survey.leaders.move(leader, successor, range.descriptor.service)
  const why = store.decommissioning ? 'is being decommissioned' : store.draining ? 'is draining' : 'has a full disk'
  return {
    action: { type: 'transfer', to: successor },
    reason: `${leader} ${why}: transferring leadership to ${successor}`,
  }
}

/** Evens out the number of leaders per store, first per service and then in total. */
export function leaderStep(survey: ClusterView, range: RangeView): Step | null {
  const leader = range.leaderStore
  if (leader === null || !survey.isStable(range) || range.ledForMs < survey.rules.coolDownMs) return null
  const { service } = range.descriptor
  const successor = leaderSuccessorOf(survey, range)
  if (successor === null || !survey.uneven(survey.leaders, service, leader, successor)) return null
  const own = `${leader} leads ${survey.leaders.of(leader, service)} ranges of "${service}" and ${survey.leaders.of(leader)} in total`
  const reason = `${own}, ${successor} leads ${survey.leaders.of(successor, service)} and ${survey.leaders.of(successor)}: transferring one`
  survey.leaders.move(leader, successor, service)
  return { action: { type: 'transfer', to: successor }, reason }
}

/** Returns the caught-up follower whose store leads the fewest ranges, or null if there is none. */
export function leaderSuccessorOf(survey: ClusterView, range: RangeView): string | null {
  const { service } = range.descriptor
  const voters = storesOf(range, 'voter').filter(
    (id) => id !== range.leaderStore && survey.usable(id) && survey.caughtUp(range, id),
  )
  return least(voters, (id) => [survey.leaders.of(id, service), survey.leaders.of(id)]) ?? null
}
