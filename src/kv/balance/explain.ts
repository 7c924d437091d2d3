import { balance } from './balance.ts'
import { ClusterView } from './cluster-view.ts'
import type { ClusterState, RangeView } from './contract.ts'
import { responsibleBalancer, waitsFor } from './replica-balancer.ts'
import { storesOf } from './replica-counts.ts'
import type { Rules } from './rules.ts'

/**
 * Describes a range for operators: its leader, the state of its replicas, and what the balancers do next or wait for.
 */
export function explain(landscape: ClusterState, nowMs: number, rules: Rules, rangeId: string): string[] {
  const survey = new ClusterView(landscape, nowMs, rules)
  const range = survey.ranges.find(({ descriptor }) => descriptor.id === rangeId)
  if (range === undefined) return [`No node reports a range "${rangeId}"`]
  const lines = [range.leaderStore === null ? 'It has no leader' : `Leader: ${range.leaderStore}`]
  for (const { store, role } of range.descriptor.replicas) lines.push(replicaLine(survey, range, store, role))
  const voters = storesOf(range, 'voter').length
  const wanted = survey.voterCount(range)
  if (voters !== wanted) lines.push(`It has ${voters} voters and should have ${wanted}`)
  const next = balance({ ...landscape, self: null }, nowMs, rules).find((proposal) => proposal.range === rangeId)
  if (next !== undefined) lines.push(`Next step (${next.balancer} balancer): ${next.reason}`)
  else if (responsibleBalancer(survey, range) !== null) lines.push(`Waiting for ${waitsFor(survey, range)}`)
  return lines
}

/** True if the rules require a replica of the range on that store, as a voter or a learner. */
export function isWanted(landscape: ClusterState, rules: Rules, where: { range: string; store: string }): boolean {
  const survey = new ClusterView(landscape, 0, rules)
  const range = survey.ranges.find(({ descriptor }) => descriptor.id === where.range)
  return range !== undefined && survey.wanted(range, where.store)
}

function replicaLine(survey: ClusterView, range: RangeView, id: string, role: string): string {
  const store = survey.store(id)
  const state: string[] = []
  if (store === undefined) state.push('unknown store')
  else if (!store.alive) state.push(`dead for ${Math.floor(store.deadForMs / 1_000)} s`)
  else if (id !== range.leaderStore) {
    const lag = range.lag[id]
    state.push(
      lag === undefined ? 'not responding' : survey.caughtUp(range, id) ? 'caught up' : `${lag} entries behind`,
    )
  }
  if (store?.decommissioning) state.push('being decommissioned')
  if (store?.draining) state.push('draining')
  return `${role} on ${id}${state.length > 0 ? `: ${state.join(', ')}` : ''}`
}
