import type { KeySpaceName } from '../range/coprocessor.ts'
import { ClusterView } from './cluster-view.ts'
import type { ClusterState } from './contract.ts'
import { crowding, least } from './placement.ts'
import type { Rules } from './rules.ts'

/**
 * Chooses the voters of a key space's first range, best first: as many as the balancers would give it. Stores that are
 * down are chosen if the count needs them. Returns none if no live store can host the key space.
 */
export function firstVoters(state: ClusterState, rules: Rules, keySpace: KeySpaceName): string[] {
  const view = new ClusterView(state, 0, rules)
  const pool = view.stores.filter(({ id, roles }) => roles.includes(keySpace) && !view.leaving(id)).map(({ id }) => id)
  if (!pool.some((id) => view.alive(id))) return []
  const chosen: string[] = []
  while (chosen.length < view.targetVoterCount(keySpace)) {
    const rank = (id: string) => [
      Number(!view.alive(id)),
      Number(!view.stays(id)),
      Number(!view.usable(id)),
      Number(!view.homeOf(keySpace).includes(id)),
      Number(!view.preferred(id)),
      crowding(view, [...chosen, id]),
      view.voters.of(id),
    ]
    const free = pool.filter((id) => !chosen.includes(id))
    chosen.push(least(free, rank)!)
  }
  return chosen
}
