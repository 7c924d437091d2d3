import { listed } from '../../base/text/phrases.ts'
import type { ClusterView } from './cluster-view.ts'
import type { RangeView, ReplicaChange } from './contract.ts'
import { ADDED_VOTERS_MAX, crowding, least, leastCrowding, swapped } from './placement.ts'
import { exchangeVoters, type Step } from './replica-balancer.ts'
import { holds, storesOf } from './replica-counts.ts'
import { isEnabled } from './rules.ts'

/** Plans to move a range's voters to the home copyset. The balancer `catch-up` promotes the learners that this adds. */
export function homeStep(view: ClusterView, range: RangeView): Step | null {
  if (!view.isStable(range) || view.mergeTarget(range) !== undefined) return null
  const { service } = range.descriptor
  const now = storesOf(range, 'voter')
  const goal = votersTowardsHome(view, range)
  const added = goal.filter((id) => !now.includes(id))
  if (added.length === 0 || !view.isReported(service)) return null
  const home = listed(view.homeOf(service).toSorted())
  const reason =
    service === 'cluster'
      ? `moving the home copyset to ${home}, for their zones, node roles or disk space`
      : `moving to the home copyset ${home}`
  const fresh = added.filter((id) => !holds(range, id))
  if (fresh.length === 0) {
    const step = added.every((id) => view.caughtUp(range, id)) ? exchangeVoters(view, range, now, goal) : null
    return step === null ? null : { action: step.action, reason: `${reason}: ${step.reason}` }
  }
  const started = fresh.filter((id) => view.copiesOf(range).take(id))
  if (started.length === 0) return null
  return { reason, action: { type: 'change', changes: started.map((store) => ({ store, to: 'learner' })) } }
}

/** Returns the range's voters after its next move towards the home copyset. No move worsens the spread over zones. */
function votersTowardsHome(view: ClusterView, range: RangeView): readonly string[] {
  const now = storesOf(range, 'voter')
  if (!view.belongsHome(range)) return now
  const home = view.homeOf(range.descriptor.service)
  // The home copyset may be about to change while the meta range has no leader, or a voter that is down.
  const meta = view.rangesOf('cluster')[0]!
  if (!view.ready(meta) || !view.isSettled(meta) || !storesOf(meta, 'voter').every((id) => view.alive(id))) return now
  let voters = now
  for (const to of home.filter((id) => !now.includes(id) && view.preferred(id)).slice(0, ADDED_VOTERS_MAX)) {
    const from = least(
      voters.filter((id) => !home.includes(id)),
      (id) => [crowding(view, swapped(voters, id, to)), Number(id === range.leaderStore)],
    )
    if (from !== undefined) voters = swapped(voters, from, to)
  }
  return isEnabled(view.rules, 'zones') && crowding(view, voters) > crowding(view, now) ? now : voters
}

/** Spreads a range's voters evenly over zones, by moving one out of a zone that has too many. */
export function zoneStep(view: ClusterView, range: RangeView): Step | null {
  if (!view.isStable(range) || view.mergeTarget(range) !== undefined) return null
  const { service } = range.descriptor
  const voters = storesOf(range, 'voter')
  const before = crowding(view, voters)
  if (before <= leastCrowding(voters.length, view.zonesOf(service))) return null
  if (view.belongsHome(range))
    return crowding(view, votersTowardsHome(view, range)) < before ? homeStep(view, range) : null
  const better = (from: string, to: string) => crowding(view, swapped(voters, from, to)) < before
  const best = least(swapsOf(view, range, better), ({ from, to }) => [
    crowding(view, swapped(voters, from, to)),
    Number(from === range.leaderStore),
    view.voters.of(to, service) - view.voters.of(from, service),
    view.voters.of(to),
  ])
  if (best === undefined) return null
  const { from, to } = best
  const zone = `zone "${view.zone(from)}" has ${voters.filter((id) => view.zone(id) === view.zone(from)).length}`
  return swapStep(view, range, from, to, `${zone} of ${voters.length} voters: moving a replica from ${from} to ${to}`)
}

/**
 * Plans to move a voter of a cold range whose key space has outgrown the home copyset, to even out the stores' numbers of
 * voters: first among ranges of the same key space, then in total. No move worsens the spread over zones.
 */
export function spreadStep(view: ClusterView, range: RangeView): Step | null {
  if (!view.spreadsByCount(range) || !view.movesByCount(range)) return null
  const { service } = range.descriptor
  const voters = storesOf(range, 'voter')
  const before = crowding(view, voters)
  const better = (from: string, to: string) =>
    view.uneven(view.voters, service, from, to) && crowding(view, swapped(voters, from, to)) <= before
  const best = least(swapsOf(view, range, better), ({ from, to }) => [
    view.voters.of(to, service) - view.voters.of(from, service),
    view.voters.of(to) - view.voters.of(from),
    Number(from === range.leaderStore),
  ])
  if (best === undefined) return null
  const { from, to } = best
  const counts = `${from} has ${view.voters.of(from, service)} voters of "${service}" and ${view.voters.of(from)} in total`
  const others = `${to} has ${view.voters.of(to, service)} and ${view.voters.of(to)}`
  return swapStep(view, range, from, to, `${counts}, ${others}: moving one replica`)
}

/**
 * Lists the ways to move one of the range's voters to another store, keeping only the moves that `better` accepts. A
 * voter on a store that is down is not moved, because that store may return soon.
 */
function swapsOf(
  view: ClusterView,
  range: RangeView,
  better: (from: string, to: string) => boolean,
): { from: string; to: string }[] {
  const voters = storesOf(range, 'voter')
  const swaps: { from: string; to: string }[] = []
  for (const from of voters) {
    if (!view.alive(from)) continue
    for (const to of view.targets(range.descriptor.service)) {
      if (!voters.includes(to) && better(from, to)) swaps.push({ from, to })
    }
  }
  return swaps
}

/**
 * Returns the next step in moving a voter between stores. The target store first gets a learner, which is promoted once
 * it has caught up.
 */
export function swapStep(view: ClusterView, range: RangeView, from: string, to: string, reason: string): Step | null {
  const { service } = range.descriptor
  if (!holds(range, to)) {
    if (!view.copiesOf(range).take(to)) return null
    view.moveVoter(range, from, to)
    return { reason, action: { type: 'change', changes: [{ store: to, to: 'learner' }] } }
  }
  if (!view.caughtUp(range, to)) return null
  const voters = storesOf(range, 'voter')
  const rest = voters.filter((id) => id !== from)
  if (from === range.leaderStore) {
    const successor = least(
      rest.filter((id) => view.preferred(id) && view.caughtUp(range, id)),
      (id) => [view.leaders.of(id, service)],
    )
    if (successor !== undefined) return { reason, action: { type: 'transfer', to: successor } }
  }
  view.moveVoter(range, from, to)
  const changes: ReplicaChange[] = [
    { store: to, to: 'voter' },
    { store: from, to: view.wanted(range, from) ? 'learner' : 'none' },
  ]
  return { reason, action: { type: 'change', changes } }
}

/**
 * Sorts ranges so that those on the most crowded nodes come first. A node's crowding is its number of Raft leaders if
 * `leaders` is true, and otherwise its number of voters.
 */
export function fullestFirst(view: ClusterView, ranges: readonly RangeView[], leaders: boolean): RangeView[] {
  const fullness = (range: RangeView) => {
    const { service } = range.descriptor
    if (leaders) return range.leaderStore === null ? 0 : view.leaders.of(range.leaderStore, service)
    return Math.max(...storesOf(range, 'voter').map((id) => view.voters.of(id, service)))
  }
  return ranges
    .map((range) => ({ range, full: fullness(range) }))
    .sort((a, b) => b.full - a.full)
    .map(({ range }) => range)
}
