import type * as proto from '../../rpc/generated/node.ts'
import { balance } from './balance.ts'
import { ClusterView } from './cluster-view.ts'
import type { ClusterState, Proposal } from './contract.ts'
import { responsibleBalancer } from './replica-balancer.ts'
import type { Rules } from './rules.ts'

/** Ranges that will only become eligible for a merge later do not count as pending. */
export type BalancingProgress = Omit<proto.BalancingProgress, 'notLeading'>

const LISTED_MAX = 10

/**
 * Reports the progress of balancing, as the ranges that still have to be moved, split or otherwise changed. A range
 * counts even if its next change must first wait for a cool-down period or a storm to end.
 */
export function balancingProgress(state: ClusterState, nowMs: number, rules: Rules): BalancingProgress {
  const pending = new Set(upcomingChanges(state, nowMs, rules).map(({ range }) => range))
  const view = new ClusterView(state, nowMs, rules)
  for (const range of view.ranges) {
    // Right after a range was split, merged or otherwise changed, its load is only an estimate. Count the range as
    // pending until its load is measured, because the measurement may call for another change.
    const measuring = view.weight(range) > 0 && Math.min(range.changedForMs, range.ledForMs) < rules.loadCoolDownMs
    if (measuring || !view.ready(range) || responsibleBalancer(view, range) !== null) pending.add(range.descriptor.id)
  }
  return {
    finished: pending.size === 0 && view.ranges.length > 0 && (state.gaps ?? []).length === 0,
    pendingRanges: pending.size,
    pending: [...pending].sort().slice(0, LISTED_MAX),
  }
}

/** Returns the next change of each range, including those that wait for a cool-down period or a storm to end. */
export function upcomingChanges(state: ClusterState, nowMs: number, rules: Rules): Proposal[] {
  const unlimited: Rules = { ...rules, coolDownMs: 0, loadCoolDownMs: 0, proposalsMax: Number.POSITIVE_INFINITY }
  const stores = state.stores.map((store) => ({ ...store, storm: false }))
  return balance({ ...state, stores, self: null }, nowMs, unlimited)
}
