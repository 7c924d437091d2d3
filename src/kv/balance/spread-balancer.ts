import type { ClusterView } from './cluster-view.ts'
import type { RangeView, ReplicaChange } from './contract.ts'
import { crowding, least, leastCrowding } from './placement.ts'
import type { Step } from './replica-balancer.ts'
import { holds, storesOf } from './replica-counts.ts'

/** Spreads a range's voters over zones, by moving one out of a zone that has more than its share. */
export function zoneStep(survey: ClusterView, range: RangeView): Step | null {
  if (!survey.isStable(range)) return null
  const { service } = range.descriptor
  const voters = storesOf(range, 'voter')
  const before = crowding(survey, voters)
  if (before <= leastCrowding(voters.length, survey.zonesOf(service))) return null
  const better = (from: string, to: string) => crowding(survey, swapped(voters, from, to)) < before
  const best = least(swapsOf(survey, range, better), ({ from, to }) => [
    crowding(survey, swapped(voters, from, to)),
    Number(from === range.leaderStore),
    survey.voters.of(to, service) - survey.voters.of(from, service),
    survey.voters.of(to),
  ])
  if (best === undefined) return null
  const { from, to } = best
  const zone = `zone "${survey.zone(from)}" has ${voters.filter((id) => survey.zone(id) === survey.zone(from)).length}`
  return swapStep(survey, range, from, to, `${zone} of ${voters.length} voters: moving one from ${from} to ${to}`)
}

/**
 * Evens out the number of voters per store, first per service and then in total. It never worsens the spread over
 * zones.
 */
export function spreadStep(survey: ClusterView, range: RangeView): Step | null {
  if (!survey.isStable(range)) return null
  const { service } = range.descriptor
  const voters = storesOf(range, 'voter')
  const before = crowding(survey, voters)
  const better = (from: string, to: string) =>
    survey.uneven(survey.voters, service, from, to) && crowding(survey, swapped(voters, from, to)) <= before
  const best = least(swapsOf(survey, range, better), ({ from, to }) => [
    survey.voters.of(to, service) - survey.voters.of(from, service),
    survey.voters.of(to) - survey.voters.of(from),
    Number(from === range.leaderStore),
  ])
  if (best === undefined) return null
  const { from, to } = best
  const counts = `${from} has ${survey.voters.of(from, service)} voters of "${service}" and ${survey.voters.of(from)} in total`
  const others = `${to} has ${survey.voters.of(to, service)} and ${survey.voters.of(to)}`
  return swapStep(survey, range, from, to, `${counts}, ${others}: moving one`)
}

/**
 * Returns all voter moves that `better` accepts. A voter on a dead store is not moved for balance, since it may return
 * soon.
 */
function swapsOf(
  survey: ClusterView,
  range: RangeView,
  better: (from: string, to: string) => boolean,
): { from: string; to: string }[] {
  const voters = storesOf(range, 'voter')
  const swaps: { from: string; to: string }[] = []
  for (const from of voters) {
    if (!survey.alive(from)) continue
    for (const to of survey.targets(range.descriptor.service)) {
      if (!voters.includes(to) && better(from, to)) swaps.push({ from, to })
    }
  }
  return swaps
}

/**
 * Returns the next step of a voter move. The target is first added as a learner, and promoted once it has caught up.
 */
function swapStep(survey: ClusterView, range: RangeView, from: string, to: string, reason: string): Step | null {
  const { service } = range.descriptor
  if (!holds(range, to)) {
    if (!survey.copies.take(to)) return null
    survey.voters.move(from, to, service)
    return { reason, action: { type: 'change', changes: [{ store: to, to: 'learner' }] } }
  }
  if (!survey.caughtUp(range, to)) return null
  const voters = storesOf(range, 'voter')
  const rest = voters.filter((id) => id !== from)
  if (from === range.leaderStore) {
    const successor = least(
      rest.filter((id) => survey.usable(id) && survey.caughtUp(range, id)),
      (id) => [survey.leaders.of(id, service)],
    )
    if (successor !== undefined) return { reason, action: { type: 'transfer', to: successor } }
  }
  survey.voters.move(from, to, service)
  const changes: ReplicaChange[] = [
    { store: to, to: 'voter' },
    { store: from, to: survey.wanted(range, from) ? 'learner' : 'none' },
  ]
  return { reason, action: { type: 'change', changes } }
}

function swapped(voters: readonly string[], from: string, to: string): string[] {
  return voters.map((id) => (id === from ? to : id))
}

/** Sorts ranges so that those on the stores with the most voters, or the most leaders, come first. */
export function fullestFirst(survey: ClusterView, ranges: readonly RangeView[], leaders: boolean): RangeView[] {
  const fullness = (range: RangeView) => {
    const { service } = range.descriptor
    if (leaders) return range.leaderStore === null ? 0 : survey.leaders.of(range.leaderStore, service)
    return Math.max(...storesOf(range, 'voter').map((id) => survey.voters.of(id, service)))
  }
  return ranges
    .map((range) => ({ range, full: fullness(range) }))
    .sort((a, b) => b.full - a.full)
    .map(({ range }) => range)
}
