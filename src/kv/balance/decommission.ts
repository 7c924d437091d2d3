import { ClusterView } from './cluster-view.ts'
import type { ClusterState, RangeView } from './contract.ts'
import { counted } from './format.ts'
import { isMajority, waitsFor } from './replica-balancer.ts'
import { holds, storesOf } from './replica-counts.ts'
import type { Rules } from './rules.ts'

export interface DecommissionPlan {
  store: string
  /** The reasons why the store cannot be decommissioned, one sentence each. Empty if it can. */
  refused: readonly string[]
  /** Dead stores that a range needs to regain its quorum. Restarting them lifts the refusal. */
  restart: readonly string[]
  /** Ways in which fault tolerance will be lower afterwards. */
  warnings: readonly string[]
  /** The number of replicas still on the store, and how many of them are leaders. */
  replicas: number
  leaders: number
  /** True once the store has no replicas left, so that the node can be removed. */
  done: boolean
  /** The remaining replicas, and what each is waiting for. */
  remaining: readonly { range: string; role: 'voter' | 'learner'; leads: boolean; waits: string }[]
}

/**
 * Plans the permanent removal of all replicas from a store. It is used both to check a request and to report progress.
 *
 * The removal is refused if one of the store's ranges has no leader or no quorum, or if no other store can take its
 * data. A dead store is also refused while any range lacks a leader: only a leader knows a range's current replicas, so
 * the store may hold one of the copies that the range needs.
 */
export function decommissionPlan(
  landscape: ClusterState,
  nowMs: number,
  rules: Rules,
  store: string,
): DecommissionPlan {
  const stores = landscape.stores.map((view) => (view.id === store ? { ...view, decommissioning: true } : view))
  const enabled = { ...rules.enabled, decommission: true }
  const survey = new ClusterView({ ...landscape, stores }, nowMs, { ...rules, enabled })
  const held = survey.ranges.filter((range) => holds(range, store))
  const refused = held.flatMap((range) => objection(survey, range, store) ?? [])
  const leaderless = survey.ranges.filter((range) => range.leaderStore === null && !holds(range, store))
  const unverified = survey.alive(store) ? [] : leaderless
  const gaps = survey.alive(store) ? [] : (landscape.gaps ?? [])
  for (const { descriptor } of unverified) {
    refused.push(`range "${descriptor.id}" has no leader to confirm that it does not need ${store}`)
  }
  for (const service of gaps) {
    refused.push(`a range of the ${service} service has no reachable replica, and ${store} may hold one`)
  }
  const stuck = [...held, ...unverified].filter((range) => !hasQuorum(survey, range))
  const needed =
    gaps.length > 0 ? survey.stores.map(({ id }) => id) : stuck.flatMap((range) => storesOf(range, 'voter'))
  if (survey.store(store) === undefined) refused.push(`"${store}" is not known`)
  const leaders = held.filter((range) => range.leaderStore === store).length
  return {
    store,
    refused,
    restart: [...new Set(needed)].filter((id) => !survey.alive(id)),
    warnings: held.flatMap((range) => warning(survey, range, store) ?? []),
    replicas: held.length,
    leaders,
    done: held.length === 0 && refused.length === 0,
    remaining: held.map((range) => ({
      range: range.descriptor.id,
      role: storesOf(range, 'voter').includes(store) ? 'voter' : 'learner',
      leads: range.leaderStore === store,
      waits: waitsFor(survey, range),
    })),
  }
}

function hasQuorum(survey: ClusterView, range: RangeView): boolean {
  const voters = storesOf(range, 'voter')
  return isMajority(voters.filter((id) => survey.alive(id)).length, voters.length)
}

function objection(survey: ClusterView, range: RangeView, store: string): string | null {
  const { id, service } = range.descriptor
  const voters = storesOf(range, 'voter')
  if (range.leaderStore === null) return `range "${id}" has no leader, so its replicas cannot be changed`
  const alive = voters.filter((voter) => survey.alive(voter)).length
  if (!isMajority(alive, voters.length)) {
    return `range "${id}" has no quorum: ${alive} of ${voters.length} voters alive`
  }
  if (!voters.includes(store)) return null
  const others = survey.stores.filter((view) => view.alive && survey.stays(view.id) && view.roles.includes(service))
  if (others.length === 0) return `range "${id}": no other live node has the role "${service}"`
  const size = survey.voterCount(range)
  if (!isMajority(others.length, size)) {
    return `range "${id}" needs ${counted(size, 'voter')} without "${store}", but has only ${counted(others.length, 'live node')}`
  }
  return null
}

function warning(survey: ClusterView, range: RangeView, store: string): string | null {
  const voters = storesOf(range, 'voter').length
  const after = survey.voterCount(range)
  if (!storesOf(range, 'voter').includes(store) || after >= voters) return null
  const loss = Math.floor(after / 2)
  return `range "${range.descriptor.id}" goes from ${voters} voters to ${after}, and will tolerate ${counted(loss, 'node failure')}`
}
