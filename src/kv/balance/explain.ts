import { balance } from './balance.ts'
import { ClusterView } from './cluster-view.ts'
import type { ClusterState, RangeView } from './contract.ts'
import { responsibleBalancer, waitsFor } from './replica-balancer.ts'
import { storesOf } from './replica-counts.ts'
import type { Rules } from './rules.ts'

/**
 * Describes a range for operators: its leader, the state of its replicas, and what the balancers do next or wait for.
 */
export function explain(clusterState: ClusterState, nowMs: number, rules: Rules, rangeId: string): string[] {
  const view = new ClusterView(clusterState, nowMs, rules)
  const range = view.ranges.find(({ descriptor }) => descriptor.id === rangeId)
  if (range === undefined) return [`No node reports a range "${rangeId}"`]
  const lines = [range.leaderStore === null ? 'It has no leader' : `Leader: ${range.leaderStore}`]
  for (const { store, role } of range.descriptor.replicas) lines.push(replicaLine(view, range, store, role))
  const voters = storesOf(range, 'voter').length
  const wanted = view.voterCount(range)
  if (voters !== wanted) lines.push(`It has ${voters} voters and should have ${wanted}`)
  const next = balance({ ...clusterState, self: null }, nowMs, rules).find((proposal) => proposal.range === rangeId)
  if (next !== undefined) lines.push(`Next step (${next.balancer} balancer): ${next.reason}`)
  else if (responsibleBalancer(view, range) !== null) lines.push(`Waiting for ${waitsFor(view, range)}`)
  return lines
}

/**
 * True if the replica placement rules call for a replica of `where.range` on `where.store`, as a voter or a learner.
 */
export function isWanted(clusterState: ClusterState, rules: Rules, where: { range: string; store: string }): boolean {
  const view = new ClusterView(clusterState, 0, rules)
  const range = view.ranges.find(({ descriptor }) => descriptor.id === where.range)
  return range !== undefined && view.wanted(range, where.store)
}

function replicaLine(view: ClusterView, range: RangeView, id: string, role: string): string {
  const store = view.store(id)
  const state: string[] = []
  if (store === undefined) state.push('unknown store')
  else if (!store.alive) state.push(`dead for ${Math.floor(store.deadForMs / 1_000)} s`)
  else if (id !== range.leaderStore) {
    const lag = range.lag[id]
    state.push(lag === undefined ? 'not responding' : view.caughtUp(range, id) ? 'caught up' : `${lag} entries behind`)
  }
  if (store?.decommissioning) state.push('being decommissioned')
  if (store?.draining) state.push('draining')
  return `${role} on ${id}${state.length > 0 ? `: ${state.join(', ')}` : ''}`
}
