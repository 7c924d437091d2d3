import { counted } from '../../base/text/phrases.ts'
import type { RangeView, StoreView } from './contract.ts'
import { holds, type ReplicaCounts, storesOf } from './replica-counts.ts'
import type { Rules } from './rules.ts'

/** The information about stores and ranges that is needed to choose the stores for a range's voters. */
export interface PlacementView {
  readonly rules: Rules
  readonly stores: readonly StoreView[]
  readonly voters: ReplicaCounts
  readonly voterLoads: ReplicaCounts
  homeOf(keySpace: string): readonly string[]
  belongsHome(range: RangeView): boolean
  prefersHome(range: RangeView): boolean
  weight(range: RangeView): number
  zone(id: string): string
  alive(id: string): boolean
  stays(id: string): boolean
  usable(id: string): boolean
  hasRole(id: string, role: string): boolean
  keeps(id: string, range: RangeView): boolean
  wanted(range: RangeView, id: string): boolean
  caughtUp(range: RangeView, id: string): boolean
  voterCount(range: RangeView): number
}

/** The target voter set of a range. */
export interface VoterTarget {
  /** The ids of the stores that should hold the range's voters. Some of these stores may have no replica yet. */
  voters: readonly string[]
  /**
   * Why the placement rules cannot be met yet, as text for operators, such as a lack of nodes. Null if nothing is
   * lacking.
   */
  waits: string | null
}

/** The most by which a range's number of voters may grow or shrink in one Raft configuration change. */
const SIZE_STEP_MAX = 2
/** The maximum number of new voters in one configuration change. */
export const ADDED_VOTERS_MAX = 3

/**
 * Measures how concentrated a range's voters are, as the sum of the squared voter counts per zone. Lower is better,
 * because the loss of one zone then costs fewer voters.
 */
export function crowding(view: PlacementView, voters: readonly string[]): number {
  const counts = new Map<string, number>()
  for (const id of voters) counts.set(view.zone(id), (counts.get(view.zone(id)) ?? 0) + 1)
  let sum = 0
  for (const count of counts.values()) sum += count * count
  return sum
}

/**
 * Returns the best possible score for a spread of voters over zones. The score is the sum of the squared voter counts
 * per zone, and is lowest for an even spread.
 */
export function leastCrowding(voters: number, zones: number): number {
  const each = Math.floor(voters / Math.max(1, zones))
  const more = voters - each * zones
  return more * (each + 1) ** 2 + (zones - more) * each ** 2
}

/**
 * Chooses a range's next set of Raft voters. Current voters stay if the placement rules allow them and they are not
 * surplus. Vacancies go to the home copyset first, then to learners, then to other nodes. When a replica is being moved,
 * its learner replaces a voter.
 */
export function chooseVoters(view: PlacementView, range: RangeView): VoterTarget {
  const now = storesOf(range, 'voter')
  const wanted = view.voterCount(range)
  const size = nextCount(now.length, wanted)
  let chosen = fill(view, range, keepable(view, range, now, size), size)
  // The number of voters is normally reduced in steps, such as 7, 5, 3. If there are too few nodes for the intermediate
  // number, go straight to the final one.
  if (chosen.length < size && wanted < size) chosen = fill(view, range, keepable(view, range, now, wanted), wanted)
  if (chosen.length < Math.min(size, wanted)) {
    return { voters: now, waits: `more nodes: ${counted(size, 'voter')} needed, ${chosen.length} possible` }
  }
  return { voters: exchange(view, range, chosen), waits: null }
}

/**
 * A range's number of voters is changed from `now` to `wanted` in small steps. Returns the number of voters after the
 * next step. Intermediate numbers are always odd.
 */
function nextCount(now: number, wanted: number): number {
  const size = Math.min(Math.max(wanted, now - SIZE_STEP_MAX), now + SIZE_STEP_MAX)
  if (size === wanted || size % 2 === 1) return size
  return now > wanted ? size + 1 : size - 1
}

/**
 * Chooses which of the range's current voters stay in its next Raft configuration, which has `size` voters. One
 * configuration change can add at most {@link ADDED_VOTERS_MAX} voters. If more than that need replacing, the rest stay
 * until a later change.
 */
function keepable(view: PlacementView, range: RangeView, now: readonly string[], size: number): string[] {
  const kept = now.filter((id) => view.keeps(id, range))
  while (kept.length > size) kept.splice(kept.indexOf(mostDispensable(view, range, kept)), 1)
  // More voters may need replacing than one configuration change allows. In that case, replace the dead ones first. The
  // live ones keep the range available until the next change.
  const rest = now.filter((id) => !view.keeps(id, range)).sort((a, b) => Number(view.alive(b)) - Number(view.alive(a)))
  while (size - kept.length > ADDED_VOTERS_MAX) kept.push(rest.shift()!)
  return kept
}

/**
 * Picks the surplus voter to remove: preferably a dead one, then one outside the home copyset, then one on an unusable
 * store, then one in a zone with many voters. A follower is picked before the leader.
 */
function mostDispensable(view: PlacementView, range: RangeView, voters: readonly string[]): string {
  const { service } = range.descriptor
  const rank = (id: string) => [
    Number(view.alive(id)),
    Number(isHome(view, range, id)),
    Number(id === range.leaderStore),
    Number(view.usable(id)),
    crowding(
      view,
      voters.filter((other) => other !== id),
    ),
    -view.voters.of(id, service),
    -view.voters.of(id),
  ]
  return least(voters, rank)!
}

function isHome(view: PlacementView, range: RangeView, id: string): boolean {
  return view.prefersHome(range) && view.homeOf(range.descriptor.service).includes(id)
}

function fill(view: PlacementView, range: RangeView, kept: readonly string[], size: number): string[] {
  const { service } = range.descriptor
  const chosen = [...kept]
  while (chosen.length < size) {
    const pool = view.stores
      .filter(({ mayStop }) => mayStop !== true)
      .map(({ id }) => id)
      .filter((id) => !chosen.includes(id) && view.hasRole(id, service) && view.alive(id) && view.stays(id))
      .filter((id) => holds(range, id) || view.usable(id))
    const next = least(pool, (id) => [
      Number(!isHome(view, range, id)),
      Number(!holds(range, id)),
      Number(!view.caughtUp(range, id)),
      Number(!view.usable(id)),
      crowding(view, [...chosen, id]),
      competingLoad(view, range, id),
      view.voters.of(id, service),
      view.voters.of(id),
    ])
    if (next === undefined) break
    chosen.push(next)
  }
  return chosen
}

/**
 * A replica is moved to another store by first adding a learner there. This function takes the second step: it picks
 * the voter that the learner replaces. The swap happens only if that voter is dead or the balance improves. Unused
 * learners are removed later. A range that moves home or by load can move several replicas in one step.
 */
function exchange(view: PlacementView, range: RangeView, kept: readonly string[]): readonly string[] {
  const { service } = range.descriptor
  const now = storesOf(range, 'voter')
  const home = view.belongsHome(range) ? view.homeOf(service) : null
  let chosen = kept
  for (const learner of storesOf(range, 'learner')) {
    if (chosen.filter((id) => !now.includes(id)).length >= ADDED_VOTERS_MAX) break
    if (chosen.includes(learner) || view.wanted(range, learner)) continue
    if (!view.hasRole(learner, service) || !view.usable(learner)) continue
    const leaving = chosen.filter((id) => home === null || (home.includes(learner) && !home.includes(id)))
    if (leaving.length === 0) continue
    const swaps = leaving.map((voter) => ({ voter, voters: swapped(chosen, voter, learner) }))
    const { voter, voters } = least(swaps, (swap) => [
      crowding(view, swap.voters),
      Number(view.alive(swap.voter)),
      -competingLoad(view, range, swap.voter),
      -view.voters.of(swap.voter, service),
      -view.voters.of(swap.voter),
      Number(swap.voter === range.leaderStore),
    ])!
    const gain = crowding(view, chosen) - crowding(view, voters)
    const improves = gain > 0 || (gain === 0 && (!view.alive(voter) || isFuller(view, range, voter, learner)))
    if (home === null && !improves) continue
    chosen = voters
    if (home === null && view.weight(range) === 0) break
  }
  return chosen
}

export function swapped(voters: readonly string[], from: string, to: string): string[] {
  return voters.map((id) => (id === from ? to : id))
}

/**
 * Returns the write load that other ranges put on `store`, for deciding whether to place `range`
 * there. Returns 0 if `range` is placed by voter counts instead of by load.
 */
function competingLoad(view: PlacementView, range: RangeView, store: string): number {
  return view.weight(range) > 0 ? view.voterLoads.of(store) : 0
}

/**
 * True if `store` is more loaded than `other`, not counting `range` itself. For a range that is balanced by write load,
 * only the load counts. Otherwise the store with more voters is fuller: first within that key space,
 * then in total.
 */
function isFuller(view: PlacementView, range: RangeView, store: string, other: string): boolean {
  if (view.weight(range) > 0) return competingLoad(view, range, store) > competingLoad(view, range, other)
  const { service } = range.descriptor
  const replicaCounts = view.voters
  const difference = replicaCounts.of(store, service) - replicaCounts.of(other, service)
  return difference > 0 || (difference === 0 && replicaCounts.of(store) > replicaCounts.of(other))
}

/**
 * Returns the item for which `rank` gives the lowest array of numbers, compared element by element. On a tie, returns
 * the first such item.
 */
export function least<T>(items: readonly T[], rank: (item: T) => readonly number[]): T | undefined {
  let best: { item: T; rank: readonly number[] } | undefined
  for (const item of items) {
    const own = rank(item)
    if (best === undefined || isLess(own, best.rank)) best = { item, rank: own }
  }
  return best?.item
}

function isLess(a: readonly number[], b: readonly number[]): boolean {
  const at = a.findIndex((value, i) => value !== b[i])
  return at >= 0 && a[at]! < b[at]!
}
