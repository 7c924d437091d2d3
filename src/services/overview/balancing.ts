import type { NodeNames } from '../../cluster/node-names.ts'
import { type BalancingProgress, balancingProgress, type NotLeading, notLeading } from '../../kv/balance/index.ts'
import type { ToleranceSources } from './tolerance.ts'

export interface ClusterBalancing extends BalancingProgress {
  /** Empty if the reporting node runs an older release. */
  notLeading: readonly NotLeading[]
}

/** Reports the progress of balancing, and why nodes lead no range. */
export function clusterBalancing(
  sources: Pick<ToleranceSources, 'balanceController' | 'rules'>,
  names: Pick<NodeNames, 'of'>,
  nowMs: number,
): ClusterBalancing {
  const [state, rules] = [sources.balanceController.clusterState(null), sources.rules()]
  const progress = balancingProgress(state, nowMs, rules)
  return { ...progress, notLeading: notLeading(state, nowMs, rules, (id) => names.of(id)) }
}
