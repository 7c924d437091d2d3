/** Explains to operators why nodes lead no range, and when that changes. It only reports what the balancers decide. */

import { counted, listed } from '../../base/text/phrases.ts'
import { STATEFUL_ROLES } from '../../cluster/roles.ts'
import type { NotLeading } from '../../rpc/generated/node.ts'
import { ClusterView } from './cluster-view.ts'
import type { ClusterState, Proposal, RangeView } from './contract.ts'
import { SHORT_PERCENT } from './load-balancer.ts'
import { upcomingChanges } from './progress.ts'
import { storesOf } from './replica-counts.ts'
import { isEnabled, type Rules } from './rules.ts'
import { spreadBytes } from './spread-causes.ts'

type Cause = 'planned' | 'unfit' | 'follower' | 'learner' | 'spare'
type NameOf = (store: string) => string

const LISTED_MAX = 10

/** Describes the live nodes with a storage role that lead no range. Returns nothing while a leader is unknown. */
export function notLeading(state: ClusterState, nowMs: number, rules: Rules, nameOf: NameOf): NotLeading[] {
  const leaders = new Set(state.ranges.map(({ leaderStore }) => leaderStore))
  if (leaders.size === 0 || leaders.has(null) || (state.gaps ?? []).length > 0) return []
  const stores = state.stores.filter(
    ({ id, alive, decommissioning, roles }) =>
      alive && !decommissioning && !leaders.has(id) && STATEFUL_ROLES.some((role) => roles.includes(role)),
  )
  if (stores.length === 0) return []
  const view = new ClusterView(state, nowMs, rules)
  const targets = new Set(upcomingChanges(state, nowMs, rules).flatMap((change) => targetsOf(view, change)))
  const groups = new Map<string, { cause: Cause; names: string[] }>()
  for (const { id } of stores) {
    const ranges = view.ranges.filter(({ descriptor }) => view.hasRole(id, descriptor.service))
    const cause = targets.has(id) ? 'planned' : causeOf(view, id, ranges)
    const text = cause === 'spare' ? describeSpare(view, ranges, nameOf) : describe(view, cause)
    groups.getOrInsert(text, { cause, names: [] }).names.push(nameOf(id))
  }
  return [...groups].map(([text, { cause, names }]) => {
    const nodes = names.sort().slice(0, LISTED_MAX)
    const more = names.length > nodes.length ? [`${names.length - nodes.length} more`] : []
    const subject = `${listed([...nodes, ...more])} ${names.length === 1 ? 'leads' : 'lead'}`
    return { nodes, cause, message: `${subject} no range. ${text}` }
  })
}

/** Returns the stores to which a change gives a leadership, a vote, or a replica that is meant to vote. */
function targetsOf(view: ClusterView, { action, range }: Proposal): string[] {
  if (action.type === 'transfer') return [action.to]
  if (action.type !== 'change') return []
  const changed = view.ranges.find(({ descriptor }) => descriptor.id === range)!
  return action.changes
    .filter(({ store, to }) => to === 'voter' || (to === 'learner' && view.isTransitionalLearner(changed, store)))
    .map(({ store }) => store)
}

/** @param ranges the ranges for which the store has the role */
function causeOf(view: ClusterView, id: string, ranges: readonly RangeView[]): Cause {
  if (!view.preferred(id)) return 'unfit'
  const votes = (range: RangeView) => storesOf(range, 'voter').includes(id)
  const awaitsVote = (range: RangeView) =>
    view.goal(range).voters.includes(id) ||
    (storesOf(range, 'learner').includes(id) && view.isTransitionalLearner(range, id))
  if (ranges.some((range) => !votes(range) && awaitsVote(range))) return 'planned'
  if (ranges.some(votes)) return 'follower'
  return ranges.some((range) => view.voterCount(range) < view.service(range).voters && view.wanted(range, id))
    ? 'learner'
    : 'spare'
}

function describe({ rules, inStorm }: ClusterView, cause: Exclude<Cause, 'spare'>): string {
  switch (cause) {
    case 'planned': {
      const storm = inStorm ? ', and for the storm of connections to end' : ''
      return `Replicas or leaderships are about to move there. A move for balance waits ${duration(rules.coolDownMs)} after a range's last change (coolDownMs)${storm}`
    }
    case 'unfit':
      return 'A node gets none while it is draining, about to stop, demoted or short of disk space (freeBytesMin)'
    case 'follower':
      return isEnabled(rules, 'leader-spread')
        ? 'A follower has the data, and takes over when a leader fails or leads too many ranges'
        : 'A follower has the data, but the balancer leader-spread is off'
    case 'learner':
      return 'A range needs an odd number of voters, so a learner keeps a copy, and votes once another node joins'
  }
}

function describeSpare(view: ClusterView, ranges: readonly RangeView[], nameOf: NameOf): string {
  const { rules } = view
  const isHome = ranges.length > 0 && ranges.every((range) => view.belongsHome(range))
  const home = new Set(ranges.flatMap((range) => storesOf(range, 'voter')))
  let why = isHome
    ? `The data stays on ${listed([...home].map(nameOf).sort())} until it needs more nodes`
    : 'The present ranges need no more nodes'
  const conditions: string[] = []
  if (!isEnabled(rules, 'range-spread')) why = 'The balancer range-spread is off'
  else if (isHome) conditions.push(...spreadConditions(view, ranges))
  else conditions.push('when load or size splits more ranges')
  if (isEnabled(rules, 'replacement'))
    conditions.push(`when a voter has been dead for ${duration(rules.replaceDeadAfterMs)} (replaceDeadAfterMs)`)
  if (conditions.length === 0) return why
  const last = conditions.pop()
  return `${why}. A spare node gets data ${[...conditions, conditions.length > 0 ? `or ${last}` : last].join(', ')}`
}

/** Returns the thresholds at which a key space leaves the home copyset. The sessions stand for all key spaces. */
function spreadConditions(view: ClusterView, ranges: readonly RangeView[]): string[] {
  const first = (keySpace: string) => ranges.find(({ descriptor }) => descriptor.service === keySpace)
  const range = first('inbox') ?? first('retain')
  if (range === undefined) return []
  const { rules } = view
  const { service } = range.descriptor
  const bytes = spreadBytes(view, view.rangesOf(service), view.homeOf(service))
  const size = bytes < 2 ** 30 ? `${Math.round(bytes / 2 ** 20)} MiB` : `${Number((bytes / 2 ** 30).toFixed(1))} GiB`
  const bySize = `when a service such as ${service} holds more than ${size}`
  if (!isEnabled(rules, 'load-split')) return [bySize]
  if (!view.splitsForRelief(range))
    return [bySize, `when it has more than ${view.service(range).splitLoad} requests a second (splitLoad)`]
  const pressure = rules.spreadsWithoutPressure ? '' : ` and a voter is ${SHORT_PERCENT} % busy`
  return [bySize, `when it has ${rules.spreadLoad} writes a second (spreadLoad)${pressure}`]
}

function duration(ms: number): string {
  return ms >= 60_000 && ms % 60_000 === 0 ? counted(ms / 60_000, 'minute') : `${ms / 1_000} s`
}
