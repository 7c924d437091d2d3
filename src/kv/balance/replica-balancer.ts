import type { ClusterView } from './cluster-view.ts'
import type { Action, BalancerName, RangeView, ReplicaChange } from './contract.ts'
import { counted, listed } from './format.ts'
import { holds, storesOf } from './replica-counts.ts'

/** The next action for a range, with an explanation for operators. */
export interface Step {
  action: Action
  reason: string
}

/** Maximum number of learners that one range catches up concurrently. */
const CONCURRENT_LEARNERS_MAX = 3

/** Returns the balancer that is responsible for the range's next membership change, or null if none is needed. */
export function responsibleBalancer(survey: ClusterView, range: RangeView): BalancerName | null {
  const stores = range.descriptor.replicas.map(({ store }) => store)
  if (stores.some((id) => survey.gone(id))) return 'replacement'
  if (stores.some((id) => survey.leaving(id))) return 'decommission'
  const voters = storesOf(range, 'voter')
  if (survey.voterCount(range) !== voters.length) return 'replica-count'
  if (voters.some((id) => survey.misplaced(id, range.descriptor.service))) return 'replica-count'
  if (!survey.hasTargetReplicas(range)) return 'catch-up'
  return survey.missing(range).length > 0 ? 'replica-count' : null
}

/**
 * Returns the next step from a range's current replicas towards its target, or null if there is none now.
 *
 * A new voter joins as a learner first. When all new voters have caught up, one joint configuration change promotes
 * them and removes the old ones. The number of voters is thus odd before and after, and never lower than necessary.
 */
export function membershipStep(survey: ClusterView, range: RangeView): Step | null {
  if (!survey.ready(range)) return null
  const goal = survey.goal(range)
  const fresh = goal.voters.filter((id) => !holds(range, id))
  if (fresh.length > 0) return setLearners(survey, range, goal.voters, fresh)
  const now = storesOf(range, 'voter')
  const changed = now.some((id) => !goal.voters.includes(id)) || goal.voters.some((id) => !now.includes(id))
  if (!changed) return setLearners(survey, range, goal.voters, [])
  const late = goal.voters.filter((id) => !now.includes(id) && !survey.caughtUp(range, id))
  return late.length > 0 ? setLearners(survey, range, goal.voters, []) : exchangeVoters(survey, range, now, goal.voters)
}

/** Adds learners on `fresh` and wherever a rule requires one, and removes learners that are no longer needed. */
function setLearners(
  survey: ClusterView,
  range: RangeView,
  goal: readonly string[],
  fresh: readonly string[],
): Step | null {
  const learners = storesOf(range, 'learner')
  const needless = learners.filter((id) => !goal.includes(id) && survey.isTransitionalLearner(range, id))
  const copying = learners.filter((id) => !needless.includes(id) && !survey.caughtUp(range, id) && survey.alive(id))
  const added: string[] = []
  for (const id of [...fresh, ...survey.missing(range).filter((store) => !fresh.includes(store))]) {
    if (copying.length + added.length < CONCURRENT_LEARNERS_MAX && survey.copies.take(id)) added.push(id)
  }
  const changes: ReplicaChange[] = [
    ...added.map((store) => ({ store, to: 'learner' as const })),
    ...needless.map((store) => ({ store, to: 'none' as const })),
  ]
  if (changes.length === 0) return null
  return { action: { type: 'change', changes }, reason: describe(survey, range, changes, goal) }
}

/** Switches to the voter set `goal`, whose new members have all caught up. */
function exchangeVoters(
  survey: ClusterView,
  range: RangeView,
  now: readonly string[],
  goal: readonly string[],
): Step | null {
  const leader = range.leaderStore!
  if (!goal.includes(leader)) {
    const successor = goal.find((id) => now.includes(id) && survey.usable(id) && survey.caughtUp(range, id))
    const reason = `${leader} is about to lose its replica: transferring leadership to ${successor}`
    if (successor !== undefined) return { action: { type: 'transfer', to: successor }, reason }
  }
  if (!isMajority(now.filter((id) => survey.alive(id)).length, now.length)) return null
  if (!isMajority(goal.filter((id) => survey.caughtUp(range, id)).length, goal.length)) return null
  const changes: ReplicaChange[] = goal.filter((id) => !now.includes(id)).map((store) => ({ store, to: 'voter' }))
  for (const store of now) {
    if (goal.includes(store)) continue
    changes.push({ store, to: survey.isTransitionalLearner(range, store) ? 'none' : 'learner' })
  }
  for (const store of storesOf(range, 'learner')) {
    if (!goal.includes(store) && survey.isTransitionalLearner(range, store)) changes.push({ store, to: 'none' })
  }
  return { action: { type: 'change', changes }, reason: describe(survey, range, changes, goal) }
}

/**
 * Describes what a range with a pending membership change is waiting for; 'its turn' if only the balancers' limits
 * delay it.
 */
export function waitsFor(survey: ClusterView, range: RangeView): string {
  if (range.leaderStore === null) return 'a leader'
  if (range.busy) return 'the change in progress'
  const goal = survey.goal(range)
  if (goal.waits !== null) return goal.waits
  const late = goal.voters.filter((id) => holds(range, id) && !survey.caughtUp(range, id) && survey.alive(id))
  if (late.length > 0) return `${listed(late)} to catch up`
  return goal.voters.includes(range.leaderStore) ? 'its turn' : 'a leadership transfer'
}

export function isMajority(count: number, of: number): boolean {
  return count > of / 2
}

function describe(
  survey: ClusterView,
  range: RangeView,
  changes: readonly ReplicaChange[],
  goal: readonly string[],
): string {
  const parts: string[] = []
  const addPart = (stores: readonly string[], one: string, many: string) => {
    if (stores.length > 0) parts.push(`${listed(stores)} ${stores.length === 1 ? one : many}`)
  }
  const replicas = range.descriptor.replicas.map(({ store }) => store)
  const gone = replicas.filter((id) => survey.gone(id))
  if (gone.length > 0) {
    const minutes = Math.floor(Math.min(...gone.map((id) => survey.store(id)!.deadForMs)) / 60_000)
    addPart(gone, `has been dead for ${minutes} min`, `have been dead for ${minutes} min`)
  }
  addPart(
    replicas.filter((id) => survey.leaving(id)),
    'is being decommissioned',
    'are being decommissioned',
  )
  const misplaced = storesOf(range, 'voter').filter((id) => survey.misplaced(id, range.descriptor.service))
  addPart(misplaced, 'lacks the required role', 'lack the required role')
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
  addPart(required, 'gets a replica as the rules require', 'get replicas as the rules require')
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
