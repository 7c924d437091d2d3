import { balance } from './balance.ts'
import { ClusterView } from './cluster-view.ts'
import type { ClusterState } from './contract.ts'
import { responsibleBalancer } from './replica-balancer.ts'
import type { Rules } from './rules.ts'

export interface BalancingProgress {
  /** True if no range is being changed or waiting for a change. A range merge that is not due yet is ignored. */
  finished: boolean
  /** How many ranges are being changed or wait for a change. */
  pendingRanges: number
  /** The ids of up to 10 ranges that are being changed or wait for a change. */
  pending: string[]
}

const LISTED_MAX = 10

/**
 * Reports which ranges the balancers still have to change. This includes ranges whose change is only delayed by the
 * cool-down after an earlier change.
 */
export function balancingProgress(state: ClusterState, nowMs: number, rules: Rules): BalancingProgress {
  const unlimited: Rules = { ...rules, coolDownMs: 0, loadCoolDownMs: 0, proposalsMax: Number.POSITIVE_INFINITY }
  const pending = new Set(balance({ ...state, self: null }, nowMs, unlimited).map(({ range }) => range))
  const view = new ClusterView(state, nowMs, rules)
  for (const range of view.ranges) {
    // A range's load is only an estimate right after a split, a merge or another change. Report its balancing as
    // unfinished until the load is measured, because the result may make a balancer change the range again.
    const measuring = view.weight(range) > 0 && Math.min(range.changedForMs, range.ledForMs) < rules.loadCoolDownMs
    if (measuring || !view.ready(range) || responsibleBalancer(view, range) !== null) pending.add(range.descriptor.id)
  }
  return {
    finished: pending.size === 0 && view.ranges.length > 0 && (state.gaps ?? []).length === 0,
    pendingRanges: pending.size,
    pending: [...pending].sort().slice(0, LISTED_MAX),
  }
}
