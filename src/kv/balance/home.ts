/**
 * Chooses the home copyset: the stores on which the voters of all ranges stay, until load or size needs more nodes.
 * Only if all ranges have the same voters does every split of the cluster leave all quorums on one side.
 *
 * The home copyset is not stored. It is the voters of the meta range, which Raft commits and every node replicates.
 */

import { STATEFUL_ROLES } from '../../cluster/roles.ts'
import { LAZY_KEY_SPACE_NAMES } from '../key-spaces.ts'
import type { RangeView, StoreView } from './contract.ts'
import { crowding, least, type PlacementView } from './placement.ts'
import { holds, ReplicaCounts, storesOf } from './replica-counts.ts'
import { isEnabled } from './rules.ts'

/** The part of the cluster state that is needed to choose the home copyset. */
export interface HomeView extends PlacementView {
  readonly ranges: readonly RangeView[]
  preferred(id: string): boolean
  isSettled(range: RangeView): boolean
  targetVoterCount(keySpace: string): number
  freeBytesMin(store: StoreView): number
}

/**
 * A store replaces one that is low on disk space only if it has this many times the space for the data and the reserve.
 * The copy then cannot make it low on space too, which would move the data again.
 */
const SPACE_MARGIN = 2

/** Returns the home of each key space. Key spaces have different homes only if their roles or voter counts require it. */
export function chooseHomes(view: HomeView, meta: RangeView): Map<string, readonly string[]> {
  const votes = new ReplicaCounts()
  for (const range of view.ranges) {
    for (const id of storesOf(range, 'voter')) votes.add(id, range.descriptor.service, 1)
  }
  const planned = metaHome(view, meta, votes)
  // An optional move counts once it is committed. A required one counts immediately, so no repair waits for the meta range.
  const anchor = meta.leaderStore === null || view.isSettled(meta) ? storesOf(meta, 'voter') : planned
  const homes = new Map([['cluster', anchor]])
  for (const keySpace of [...STATEFUL_ROLES, ...LAZY_KEY_SPACE_NAMES]) {
    const fits = anchor.length === view.targetVoterCount(keySpace) && anchor.every((id) => view.hasRole(id, keySpace))
    const closeness = ({ id, zone }: StoreView) => [
      -anchor.filter((other) => view.zone(other) === zone).length,
      -[...homes.values()].filter((home) => home.includes(id)).length,
      -votes.of(id, keySpace),
    ]
    homes.set(keySpace, fits ? anchor : choose(view, keySpace, votes, closeness))
  }
  return homes.set('cluster', planned)
}

/** Chooses the meta range's voters. A present voter gives way only for zones, roles or disk space. */
function metaHome(view: HomeView, meta: RangeView, votes: ReplicaCounts): readonly string[] {
  const voters = storesOf(meta, 'voter')
  const bytes = view.ranges.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0)
  const lacksSpace = (store: StoreView) => {
    const reserve = view.freeBytesMin(store)
    return (
      reportsDisk(store) && store.freeBytes < (voters.includes(store.id) ? reserve : SPACE_MARGIN * (reserve + bytes))
    )
  }
  return choose(view, 'cluster', votes, (store) => [
    // A node without a zone could be in any.
    Number(store.zone === '' && isEnabled(view.rules, 'zones')),
    STATEFUL_ROLES.filter((role) => !store.roles.includes(role)).length,
    Number(lacksSpace(store)),
    Number(!voters.includes(store.id)),
    Number(!view.caughtUp(meta, store.id)),
    // This copies the fewest ranges, and adopts the replacement that another range has already chosen.
    -votes.of(store.id),
    Number(!holds(meta, store.id)),
    Number(store.id !== meta.leaderStore),
  ])
}

/** Chooses a key space's home: spread over the zones, and otherwise the stores with the lowest `rank`. */
function choose(
  view: HomeView,
  keySpace: string,
  votes: ReplicaCounts,
  rank: (store: StoreView) => number[],
): readonly string[] {
  const isVoter = (id: string) => votes.of(id, keySpace) > 0
  const pool = view.stores.filter(
    ({ id }) => view.hasRole(id, keySpace) && view.stays(id) && (isVoter(id) || view.usable(id)),
  )
  const chosen: string[] = []
  while (chosen.length < Math.min(pool.length, view.targetVoterCount(keySpace))) {
    const free = pool.filter(({ id }) => !chosen.includes(id))
    const next = least(free, (store) => [
      Number(!isVoter(store.id) && !view.preferred(store.id)),
      isEnabled(view.rules, 'zones') ? crowding(view, [...chosen, store.id]) : 0,
      ...rank(store),
    ])
    chosen.push(next!.id)
  }
  return chosen
}

export function reportsDisk({ alive, freeBytes, diskBytes }: StoreView): boolean {
  return alive && freeBytes + diskBytes > 0
}
