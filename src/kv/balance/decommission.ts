import { counted } from '../../base/text/phrases.ts'
import { roleOf } from '../key-spaces.ts'
import { ClusterView } from './cluster-view.ts'
import type { ClusterState, RangeView } from './contract.ts'
import { isMajority, waitsFor } from './replica-balancer.ts'
import { holds, storesOf } from './replica-counts.ts'
import type { Rules } from './rules.ts'

export interface DecommissionPlan {
  store: string
  /** The reasons why the store cannot be decommissioned, one sentence each. Empty if it can. */
  refused: readonly string[]
  /**
   * Dead stores that must be restarted before this store can be decommissioned, because some range has no quorum
   * without them.
   */
  restart: readonly string[]
  /** Warnings about how fault tolerance will be lower after the store is decommissioned. */
  warnings: readonly string[]
  /** The number of replicas still on the store, and how many of them are leaders. */
  replicas: number
  leaders: number
  /**
   * True once all replicas have been moved off the store that is being decommissioned. Its node can then be removed.
   */
  done: boolean
  /** The replicas still on the store, each with the reason why it has not moved yet. */
  remaining: readonly { range: string; role: 'voter' | 'learner'; leads: boolean; waits: string }[]
}

/**
 * Plans the permanent removal of all replicas from a store. The plan is used to check a decommission request and to
 * report its progress.
 *
 * The removal is refused if one of the store's ranges has no leader or no quorum. It is also refused if no other store
 * can take the data.
 *
 * Removing a dead store also requires that every range in the cluster has a leader. Only a leader knows its range's
 * current replicas, so a leaderless range might need a replica on the dead store.
 */
export function decommissionPlan(state: ClusterState, nowMs: number, rules: Rules, store: string): DecommissionPlan {
  const enabled = { ...rules.enabled, decommission: true }
  const viewIf = (decommissioning: boolean) => {
    const stores = state.stores.map((view) => (view.id === store ? { ...view, decommissioning } : view))
    return new ClusterView({ ...state, stores }, nowMs, { ...rules, enabled })
  }
  const [before, cluster] = [viewIf(false), viewIf(true)]
  // A store without a vote matters too, if it is the only replacement for a voter that is leaving.
  const relying = cluster.ranges.filter(
    (range) => storesOf(range, 'voter').includes(store) || cluster.voterCount(range) < before.voterCount(range),
  )
  const held = cluster.ranges.filter((range) => holds(range, store))
  const refused = held.flatMap((range) => objection(cluster, range, store) ?? [])
  const leaderless = cluster.ranges.filter((range) => range.leaderStore === null && !holds(range, store))
  const unverified = cluster.alive(store) ? [] : leaderless
  const gaps = cluster.alive(store) ? [] : (state.gaps ?? [])
  for (const { descriptor } of unverified) {
    refused.push(`range "${descriptor.id}" has no leader, so it is unknown whether the range still depends on ${store}`)
  }
  for (const keySpace of gaps) {
    refused.push(`a range of the ${keySpace} service has no reachable replica, and ${store} may hold one`)
  }
  const stuck = [...held, ...unverified].filter((range) => !hasQuorum(cluster, range))
  const needed =
    gaps.length > 0 ? cluster.stores.map(({ id }) => id) : stuck.flatMap((range) => storesOf(range, 'voter'))
  if (cluster.store(store) === undefined) refused.push(`"${store}" is not known`)
  const leaders = held.filter((range) => range.leaderStore === store).length
  return {
    store,
    refused,
    restart: [...new Set(needed)].filter((id) => !cluster.alive(id)),
    warnings: relying.flatMap((range) => warning(cluster, range) ?? []),
    replicas: held.length,
    leaders,
    done: held.length === 0 && refused.length === 0,
    remaining: held.map((range) => ({
      range: range.descriptor.id,
      role: storesOf(range, 'voter').includes(store) ? 'voter' : 'learner',
      leads: range.leaderStore === store,
      waits: waitsFor(cluster, range),
    })),
  }
}

function hasQuorum(cluster: ClusterView, range: RangeView): boolean {
  const voters = storesOf(range, 'voter')
  return isMajority(voters.filter((id) => cluster.alive(id)).length, voters.length)
}

function objection(cluster: ClusterView, range: RangeView, store: string): string | null {
  const { id, service } = range.descriptor
  const voters = storesOf(range, 'voter')
  if (range.leaderStore === null) return `range "${id}" has no leader, so its replicas cannot be changed`
  const alive = voters.filter((voter) => cluster.alive(voter)).length
  if (!isMajority(alive, voters.length)) {
    return `range "${id}" has no quorum: ${alive} of ${voters.length} voters alive`
  }
  if (!voters.includes(store)) return null
  const others = cluster.stores.filter((view) => view.alive && cluster.stays(view.id) && view.roles.includes(service))
  if (others.length === 0) return `range "${id}": no other live node has the node role "${roleOf(service)}"`
  const size = cluster.voterCount(range)
  if (!isMajority(others.length, size)) {
    return `range "${id}" needs ${counted(size, 'voter')} without "${store}", but has only ${counted(others.length, 'live node')}`
  }
  return null
}

function warning(cluster: ClusterView, range: RangeView): string | null {
  const voters = storesOf(range, 'voter').length
  const after = cluster.voterCount(range)
  if (after >= voters) return null
  // With three voters, the meta range is as safe as the data by default. Data with more voters has its own warning.
  if (range.descriptor.service === 'cluster' && after >= 3) return null
  const loss = Math.floor(after / 2)
  return `range "${range.descriptor.id}" goes from ${voters} voters to ${after}, and will tolerate ${counted(loss, 'node failure')}`
}
