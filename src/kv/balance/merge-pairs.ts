import { compareBytes, compareStarts } from '../engine/bytes.ts'
import type { RangeView } from './contract.ts'
import type { KeySpaceLoads } from './key-space-loads.ts'
import { rightNeighbours } from './neighbours.ts'
import { crowding, least, type PlacementView } from './placement.ts'
import { holds, storesOf } from './replica-counts.ts'
import { isEnabled, type KeySpaceRules } from './rules.ts'

/** The part of the cluster state that is needed to decide which ranges may merge. */
export interface MergeView extends PlacementView {
  readonly ranges: readonly RangeView[]
  readonly loads: KeySpaceLoads
  service(range: RangeView): KeySpaceRules
  splitsForRelief(range: RangeView): boolean
  evenShare(range: RangeView): { peak: number; now: number }
  isSettled(range: RangeView): boolean
}

/**
 * Two busy ranges merge if together they have less than this fraction of one node's even share of the writes. The halves
 * of a split for load have more, so the merge undoes only splits that balance does not need.
 */
const SURPLUS_PEAK_SHARE = 0.6
/** The same for the current loads, because peaks expire at different times. It is higher, so that noise does not decide. */
const SURPLUS_SHARE = 0.75

/**
 * True if two adjacent ranges are small enough to merge and have had little load for long enough. The location of their
 * replicas is not checked.
 */
export function isMergeable(view: MergeView, left: RangeView, right: RangeView): boolean {
  const { mergeBytes, splitLoad, preSplit } = view.service(left)
  const { start } = right.descriptor
  if (start === undefined || preSplit.some((key) => compareBytes(key, start) === 0)) return false
  const ageMs = (range: RangeView) => range.resizedForMs ?? range.changedForMs
  if (Math.min(ageMs(left), ageMs(right)) < view.rules.mergeCoolDownMs) return false
  if (left.sizeBytes + right.sizeBytes >= mergeBytes) return false
  const writes = peakWrites(left) + peakWrites(right)
  const queries = left.queryLoad + right.queryLoad
  if (!view.splitsForRelief(left) || writes < view.loads.coldLoad) return writes + queries < splitLoad / 4
  return isSurplus(view, left, right) && queries < splitLoad / 4
}

/** True if two neighbours have so small a part of their key space's writes that one range balances as well as two. */
function isSurplus(view: MergeView, left: RangeView, right: RangeView): boolean {
  if (!view.splitsForRelief(left)) return false
  const { peak, now } = view.evenShare(left)
  if (left.writeLoad + right.writeLoad >= now * SURPLUS_SHARE) return false
  return peakWrites(left) + peakWrites(right) < peak * SURPLUS_PEAK_SHARE
}

export function peakWrites({ writeLoad, peakWriteLoad = 0 }: RangeView): number {
  return Math.max(writeLoad, peakWriteLoad)
}

/**
 * Finds pairs of adjacent ranges that can be merged. Returns a map from each right range's id to its left neighbour.
 *
 * A merge needs both ranges on the same stores, so the right range's replicas are moved, and neither range is
 * rebalanced meanwhile. No pairs are returned if automatic replica placement (`range-spread`) is off.
 */
export function mergePairs(view: MergeView): Map<string, RangeView> {
  const pairs = new Map<string, RangeView>()
  const { rules, ranges } = view
  if (!isEnabled(rules, 'merge') || !isEnabled(rules, 'range-spread')) return pairs
  const rights = rightNeighbours(ranges)
  const inKeyOrder = [...ranges].sort((a, b) => compareStarts(a.descriptor, b.descriptor))
  for (const left of inKeyOrder) {
    const right = rights.get(left.descriptor.id)
    if (right === undefined || pairs.has(left.descriptor.id) || pairs.has(right.descriptor.id)) continue
    if (isMergeable(view, left, right) && canFollow(view, left, right)) pairs.set(right.descriptor.id, left)
  }
  return pairs
}

function canFollow(view: MergeView, left: RangeView, right: RangeView): boolean {
  if (left.leaderStore === null || right.leaderStore === null || !view.isSettled(left)) return false
  if (view.weight(left) + view.weight(right) > 0 && !isSurplus(view, left, right)) return false
  const [target, now] = [storesOf(left, 'voter'), storesOf(right, 'voter')]
  if (now.length !== target.length || !now.every((id) => view.alive(id) && view.keeps(id, right))) return false
  // The right range does not follow a left one that is about to move home.
  if (view.belongsHome(left) && !target.every((id) => view.homeOf(left.descriptor.service).includes(id))) return false
  return target.every((id) => view.usable(id))
}

/**
 * Plans to move one replica of the range `right` to a store that holds `left`, because ranges can merge only on the
 * same stores. Returns the stores of the voters of `right` after the move. The leader's replica is moved last.
 */
export function votersTowards(view: MergeView, left: RangeView, right: RangeView): readonly string[] {
  const [target, now] = [storesOf(left, 'voter'), storesOf(right, 'voter')]
  const sources = now.filter((id) => !target.includes(id))
  const swaps = target
    .filter((id) => !now.includes(id))
    .flatMap((to) => sources.map((from) => ({ from, to, voters: now.map((id) => (id === from ? to : id)) })))
  const best = least(swaps, ({ from, to, voters }) => [
    Number(!holds(right, to)),
    crowding(view, voters),
    Number(from === right.leaderStore),
  ])
  return best?.voters ?? now
}
