import { ClusterView } from './cluster-view.ts'
import type { BalancerName, ClusterState, Proposal, RangeView } from './contract.ts'
import { drainStep, leaderStep, slowLeaderStep } from './leader-balancer.ts'
import { copysetStep, leaderLoadStep, loadSplitStep, reliefSplitStep } from './load-balancer.ts'
import { rightNeighbours } from './neighbours.ts'
import { membershipStep, responsibleBalancer, type Step } from './replica-balancer.ts'
import { isEnabled, type Rules } from './rules.ts'
import { colocateStep, mergeStep, preSplitStep, sizeSplitStep } from './split-merge-balancer.ts'
import { fullestFirst, homeStep, spreadStep, zoneStep } from './spread-balancer.ts'

/**
 * One policy for placing or balancing ranges. It is a pure function, so all stores with the same view of the cluster
 * propose the same changes.
 */
interface Balancer {
  readonly name: BalancerName
  /**
   * Returns the changes that this balancing policy proposes for `ranges`. The policies run in order of precedence, and
   * each sees only the ranges for which no earlier policy has proposed a change.
   */
  propose(view: ClusterView, ranges: RangeView[]): Proposal[]
}

/**
 * Runs the balancing policies in order of precedence, and returns at most one proposed change per range. If `self`
 * names a store, only the changes that this store must execute are returned. Otherwise those of all stores are
 * returned, for a dry run.
 *
 * Every store plans for the whole cluster, but executes only its own part. Stores with different views of the cluster
 * may therefore propose conflicting changes. A range rejects a change that was planned for an outdated version (epoch)
 * of the range, and the next round plans again.
 */
export function balance(state: ClusterState, nowMs: number, rules: Rules): Proposal[] {
  const view = new ClusterView(state, nowMs, rules)
  const ranges = rotated(view)
  const taken = new Set<string>()
  const plan: Proposal[] = []
  let count = 0
  for (const balancer of view.inStorm ? REQUIRED : [...REQUIRED, ...OPTIONAL]) {
    if (!isEnabled(rules, balancer.name)) continue
    const free = ranges.filter((range) => !taken.has(range.descriptor.id))
    for (const proposal of balancer.propose(view, free)) {
      if (!UNLIMITED.includes(balancer.name) && ++count > rules.proposalsMax) break
      taken.add(proposal.range)
      plan.push(proposal)
    }
  }
  return state.self === null ? plan : plan.filter(({ store }) => store === state.self)
}

/**
 * Returns the ranges in the order in which the balancer considers them. The starting point advances every minute, so
 * that a range whose change keeps failing cannot starve the others.
 */
function rotated(view: ClusterView): RangeView[] {
  const { ranges, nowMs } = view
  const first = ranges.length === 0 ? 0 : Math.floor(nowMs / 60_000) % ranges.length
  return [...ranges.slice(first), ...ranges.slice(0, first)]
}

type StepOf = (view: ClusterView, range: RangeView) => Step | null

function balancer(
  name: BalancerName,
  step: StepOf,
  order?: (view: ClusterView, ranges: RangeView[]) => RangeView[],
): Balancer {
  return {
    name,
    propose: (view, ranges) =>
      (order?.(view, ranges) ?? ranges).flatMap((range) => {
        const found = step(view, range)
        return found === null ? [] : [proposal(name, range, found)]
      }),
  }
}

function membership(name: BalancerName): Balancer {
  const step: StepOf = (view, range) => (responsibleBalancer(view, range) === name ? membershipStep(view, range) : null)
  return balancer(name, step, (_view, ranges) => ranges.toSorted((a, b) => copyRank(a) - copyRank(b)))
}

/** A new node is not ready without the cluster's metadata and the routes, so those ranges are copied first. */
function copyRank({ descriptor: { service } }: RangeView): number {
  return service === 'cluster' || service === 'dist' ? 0 : 1
}

const merge: Balancer = {
  name: 'merge',
  propose: (view, ranges) => {
    const rights = rightNeighbours(ranges)
    const taken = new Set<string>()
    const proposals: Proposal[] = []
    for (const range of ranges) {
      const right = rights.get(range.descriptor.id)
      if (right === undefined || taken.has(range.descriptor.id) || taken.has(right.descriptor.id)) continue
      const step = mergeStep(view, range, right)
      if (step === null) continue
      taken.add(right.descriptor.id).add(range.descriptor.id)
      proposals.push(proposal('merge', range, step))
    }
    return proposals
  },
}

/** These balancers only transfer leaderships that clients wait for, so `proposalsMax` does not apply to them. */
const UNLIMITED: readonly BalancerName[] = ['drain', 'slow-nodes']

const REQUIRED: readonly Balancer[] = [
  balancer('drain', drainStep),
  balancer('slow-nodes', slowLeaderStep),
  membership('replacement'),
  membership('decommission'),
  membership('replica-count'),
  membership('catch-up'),
  balancer('pre-split', preSplitStep),
]

/** These balancers wait during a storm of connections, because each change delays or refuses some commands. */
const OPTIONAL: readonly Balancer[] = [
  balancer('size-split', sizeSplitStep),
  balancer('load-split', loadSplitStep),
  balancer('load-split', reliefSplitStep),
  balancer('zones', zoneStep),
  // Replicas move before leaders, because a move may take the leadership with it.
  balancer('range-spread', copysetStep),
  balancer('range-spread', homeStep),
  balancer('leader-spread', leaderLoadStep),
  balancer('range-spread', spreadStep, (view, ranges) => fullestFirst(view, ranges, false)),
  balancer('leader-spread', leaderStep, (view, ranges) => fullestFirst(view, ranges, true)),
  balancer('merge', colocateStep),
  merge,
]

function proposal(name: BalancerName, range: RangeView, step: Step): Proposal {
  const { id, service, epoch } = range.descriptor
  return { balancer: name, range: id, service, store: range.leaderStore!, epoch, ...step }
}
