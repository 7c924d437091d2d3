import { counted, listed } from '../../base/text/phrases.ts'
import type { ClusterView } from './cluster-view.ts'
import type { Action, BalancerName, RangeView, ReplicaChange } from './contract.ts'
import { holds, storesOf } from './replica-counts.ts'

/** The next action for a range, with an explanation for operators. */
export interface Step {
  action: Action
  reason: string
}

/** Maximum number of learners of one range that may be catching up at the same time. */
const CONCURRENT_LEARNERS_MAX = 3

/**
 * Returns which balancing policy must change the range's replicas next, or null if no change is needed. For example,
 * `replacement` replaces a replica on a dead node.
 */
export function responsibleBalancer(view: ClusterView, range: RangeView): BalancerName | null {
  const stores = range.descriptor.replicas.map(({ store }) => store)
  if (stores.some((id) => view.gone(id))) return 'replacement'
  if (stores.some((id) => view.leaving(id))) return 'decommission'
  const voters = storesOf(range, 'voter')
  if (view.voterCount(range) !== voters.length) return 'replica-count'
  if (voters.some((id) => view.misplaced(id, range.descriptor.service))) return 'replica-count'
  if (!view.hasTargetReplicas(range)) return view.mergeTarget(range) === undefined ? 'catch-up' : 'merge'
  return view.missing(range).length > 0 ? 'replica-count' : null
}

/**
 * Returns the next step from a range's current replicas towards its target, or null if there is none now.
 *
 * A new voter joins as a learner first. When all new voters have caught up, one joint configuration change promotes
 * them and removes the old ones. The number of voters is thus odd before and after, and never lower than necessary.
 */
export function membershipStep(view: ClusterView, range: RangeView): Step | null {
  if (!view.ready(range)) return null
  const goal = view.goal(range)
  const fresh = goal.voters.filter((id) => !holds(range, id))
  if (fresh.length > 0) return setLearners(view, range, goal.voters, fresh)
  const now = storesOf(range, 'voter')
  const changed = now.some((id) => !goal.voters.includes(id)) || goal.voters.some((id) => !now.includes(id))
  if (!changed) return setLearners(view, range, goal.voters, [])
  const late = goal.voters.filter((id) => !now.includes(id) && !view.caughtUp(range, id))
  return late.length > 0 ? setLearners(view, range, goal.voters, []) : exchangeVoters(view, range, now, goal.voters)
}

/**
 * Returns the Raft membership change that gives a range the learners it needs and removes the others. A learner is
 * needed on each node that is to become a voter, and wherever a placement rule requires one.
 * @param fresh the stores that will become voters and have no replica yet
 */
function setLearners(
  view: ClusterView,
  range: RangeView,
  goal: readonly string[],
  fresh: readonly string[],
): Step | null {
  const learners = storesOf(range, 'learner')
  const needless = learners.filter((id) => !goal.includes(id) && view.isTransitionalLearner(range, id))
  const copying = learners.filter((id) => !needless.includes(id) && !view.caughtUp(range, id) && view.alive(id))
  const added: string[] = []
  for (const id of [...fresh, ...view.missing(range).filter((store) => !fresh.includes(store))]) {
    if (copying.length + added.length < CONCURRENT_LEARNERS_MAX && view.copiesOf(range).take(id)) added.push(id)
  }
  const changes: ReplicaChange[] = [
    ...added.map((store) => ({ store, to: 'learner' as const })),
    ...needless.map((store) => ({ store, to: 'none' as const })),
  ]
  if (changes.length === 0) return null
  return { action: { type: 'change', changes }, reason: describe(view, range, changes, goal) }
}

/**
 * Returns the Raft membership change that makes the stores in `goal` the range's voters. Those that are not voters yet
 * must already have caught up as learners.
 */
export function exchangeVoters(
  view: ClusterView,
  range: RangeView,
  now: readonly string[],
  target: readonly string[],
): Step | null {
  const leader = range.leaderStore!
  // A range that replaces all its voters keeps its leader for one more change. The leader then has a successor,
  // and the range needs no election.
  const keepsLeader =
    view.keeps(leader, range) &&
    now.length === target.length &&
    target.length > 1 &&
    !target.some((id) => now.includes(id))
  const goal = keepsLeader ? [leader, ...target.slice(1)] : target
  if (!goal.includes(leader)) {
    const successor = goal.find((id) => now.includes(id) && view.preferred(id) && view.caughtUp(range, id))
    const reason = `${leader} is about to lose its replica: transferring leadership to ${successor}`
    if (successor !== undefined) return { action: { type: 'transfer', to: successor }, reason }
  }
  if (!isMajority(now.filter((id) => view.alive(id)).length, now.length)) return null
  if (!isMajority(goal.filter((id) => view.caughtUp(range, id)).length, goal.length)) return null
  const changes: ReplicaChange[] = goal.filter((id) => !now.includes(id)).map((store) => ({ store, to: 'voter' }))
  for (const store of now) {
    if (goal.includes(store)) continue
    changes.push({ store, to: view.isTransitionalLearner(range, store) ? 'none' : 'learner' })
  }
  for (const store of storesOf(range, 'learner')) {
    if (!target.includes(store) && view.isTransitionalLearner(range, store)) changes.push({ store, to: 'none' })
  }
  return { action: { type: 'change', changes }, reason: describe(view, range, changes, goal) }
}

/**
 * Returns what a range's pending membership change is waiting for, as a phrase for operators, such as "a leader". The
 * phrase is "other replica changes to finish" if only the balancers' concurrency limits delay the change.
 */
export function waitsFor(view: ClusterView, range: RangeView): string {
  if (range.leaderStore === null) return 'a leader'
  if (range.busy) return 'the current change of the range to finish'
  const goal = view.goal(range)
  if (goal.waits !== null) return goal.waits
  const late = goal.voters.filter((id) => holds(range, id) && !view.caughtUp(range, id) && view.alive(id))
  if (late.length > 0) return `${listed(late)} to catch up`
  return goal.voters.includes(range.leaderStore) ? 'other replica changes to finish' : 'a leadership transfer'
}

export function isMajority(count: number, of: number): boolean {
  return count > of / 2
}

function describe(
  view: ClusterView,
  range: RangeView,
  changes: readonly ReplicaChange[],
  goal: readonly string[],
): string {
  const parts: string[] = []
  const addPart = (stores: readonly string[], one: string, many: string) => {
    if (stores.length > 0) parts.push(`${listed(stores)} ${stores.length === 1 ? one : many}`)
  }
  const replicas = range.descriptor.replicas.map(({ store }) => store)
  const gone = replicas.filter((id) => view.gone(id))
  if (gone.length > 0) {
    const minutes = Math.floor(Math.min(...gone.map((id) => view.store(id)!.deadForMs)) / 60_000)
    addPart(gone, `has been dead for ${minutes} min`, `have been dead for ${minutes} min`)
  }
  addPart(
    replicas.filter((id) => view.leaving(id)),
    'is being decommissioned',
    'are being decommissioned',
  )
  const misplaced = storesOf(range, 'voter').filter((id) => view.misplaced(id, range.descriptor.service))
  addPart(misplaced, 'lacks the required node role', 'lack the required node role')
  const to = (kind: ReplicaChange['to']) => changes.filter((change) => change.to === kind).map(({ store }) => store)
  const learners = to('learner')
  const coming = learners.filter((id) => goal.includes(id))
  const count = storesOf(range, 'voter').length
  if (coming.length > 0)
    addPart(
      coming,
      goal.length === 1 ? 'will become the only voter' : `will become one of ${goal.length} voters`,
      `will be among ${goal.length} voters`,
    )
  const required = learners.filter((id) => !coming.includes(id) && !holds(range, id))
  addPart(required, 'gets a replica to satisfy the balancer policies', 'get replicas to satisfy the balancer policies')
  const promoted = to('voter')
  addPart(promoted, 'has caught up and becomes a voter', 'have caught up and become voters')
  const retired = learners.filter((id) => holds(range, id))
  addPart(retired, 'becomes a learner', 'become learners')
  addPart(to('none'), 'is removed', 'are removed')
  const voters = promoted.length === 0 && retired.length === 0 && count === goal.length
  if (!voters && coming.length === 0 && count !== goal.length)
    parts.push(`${counted(goal.length, 'voter')} instead of ${count}`)
  return parts.join('; ')
}
