/**
 * Splits and places the ranges that have many writes.
 *
 * Only splits depend on CPU pressure. Moves and leadership transfers depend on the write loads alone, so they continue
 * when the pressure is gone, and the relief that they bring cannot reverse them.
 */

import { listed } from '../../base/text/phrases.ts'
import type { ClusterView } from './cluster-view.ts'
import type { RangeView } from './contract.ts'
import { leaderSuccessorOf } from './leader-balancer.ts'
import { ADDED_VOTERS_MAX, crowding, least, swapped } from './placement.ts'
import type { Step } from './replica-balancer.ts'
import { holds, storesOf } from './replica-counts.ts'
import { maySplit } from './split-merge-balancer.ts'
import { swapStep } from './spread-balancer.ts'

/** A node is short of CPU from this pressure on. */
export const SHORT_PERCENT = 70
/** A leader alone is saturated if it has at least the first pressure, and its followers at most the second. */
const SATURATED_PERCENT = 90
const SPARE_PERCENT = 40
/**
 * A range is too large to place evenly if it has this many times the writes that the average node applies. Six nodes
 * thus get two ranges with three voters each, and three nodes keep one.
 */
const UNEVEN_SHARE = 1.25
/** A range is split for its leader alone only if it has this fraction of the writes that the average node applies. */
const LEADER_SHARE = 0.8
/** A move creates a new copyset only if that gains this many times as much as the best move to an existing one. */
const NEW_COPYSET_GAIN = 1.5

interface Swap {
  from: string
  to: string
}

interface Move {
  swaps: Swap[]
  voters: readonly string[]
  /** Proportional to the decrease in the sum of the stores' squared loads. */
  gain: number
}

/**
 * Splits a range whose load exceeds the rule `splitLoad`, so that each half gets half of the requests. Unless an operator
 * has set the rule, the range's leader alone must be saturated. The routes are not split then, because every node that
 * serves clients replicates each of their ranges.
 */
export function loadSplitStep(view: ClusterView, range: RangeView): Step | null {
  const { splitLoad } = view.service(range)
  const { service } = range.descriptor
  const key = range.splitHint
  const load = range.writeLoad + range.queryLoad
  if (load <= splitLoad) return null
  if (!view.hasSplitLoad(range) && (service === 'dist' || !isOnlyLeaderSaturated(view, range))) return null
  // Splitting a range because of its load gains nothing if only one node can lead the resulting ranges.
  const leaders = view.stores.filter(({ id, roles }) => view.alive(id) && roles.includes(service))
  if (leaders.length < 2 || !maySplit(view, range, key)) return null
  const reason = `splitting because its load of ${Math.round(load)} requests per second exceeds ${splitLoad}`
  return { action: { type: 'split', key }, reason }
}

function isOnlyLeaderSaturated(view: ClusterView, range: RangeView): boolean {
  const { leaderStore } = range
  if (leaderStore === null || view.cpuPercent(leaderStore) < SATURATED_PERCENT) return false
  const followers = storesOf(range, 'voter').filter((id) => id !== leaderStore)
  return followers.length > 0 && followers.every((id) => view.preferred(id) && view.cpuPercent(id) <= SPARE_PERCENT)
}

/** Plans to split a range if that relieves a node which is short of CPU. Every split makes the batches smaller. */
export function reliefSplitStep(view: ClusterView, range: RangeView): Step | null {
  if (!view.splitsForRelief(range) || !view.loads.isWorthSplitting(range)) return null
  const why = unevenShare(view, range) ?? saturatedLeader(view, range)
  const key = range.splitHint
  if (why === null || !view.busyRangesRest || !maySplit(view, range, key, view.rules.loadCoolDownMs)) return null
  return { action: { type: 'split', key }, reason: `splitting because ${why}` }
}

/** Returns the reason to split the range so that other nodes can apply half of its writes, or null. */
function unevenShare(view: ClusterView, range: RangeView): string | null {
  const { service } = range.descriptor
  const voters = storesOf(range, 'voter')
  const mean = meanLoad(view, service)
  if (view.targets(service).length <= voters.length || view.weight(range) <= mean * UNEVEN_SHARE) return null
  const share = `this range has ${view.weight(range)} writes per second, and the average node applies ${Math.round(mean)}`
  if (view.rules.spreadsWithoutPressure) return share
  const short = voters.find((id) => view.cpuPercent(id) >= SHORT_PERCENT && view.store(id)!.slow !== true)
  return short === undefined ? null : `${short} is short of CPU (${view.cpuPercent(short)} % busy): ${share}`
}

/** Returns the reason to split the range so that a follower can lead half of it, or null. */
function saturatedLeader(view: ClusterView, range: RangeView): string | null {
  const leader = range.leaderStore!
  const leadsMuch = (id: string) => id !== leader && view.leaderLoads.of(id) >= view.weight(range) / 4
  if (!isOnlyLeaderSaturated(view, range) || storesOf(range, 'voter').some(leadsMuch)) return null
  if (view.weight(range) < meanLoad(view, range.descriptor.service) * LEADER_SHARE) return null
  return `its leader ${leader} is short of CPU (${view.cpuPercent(leader)} % busy), and its followers are not`
}

/** Returns the writes per second, of all key spaces, that the average store of `keySpace` applies. */
function meanLoad(view: ClusterView, keySpace: string): number {
  const stores = view.targets(keySpace)
  return stores.reduce((sum, id) => sum + view.voterLoads.of(id), 0) / Math.max(1, stores.length)
}

/**
 * Plans to move a busy range to stores that apply fewer writes. A copyset is the set of voters of a busy range. The
 * range joins an existing copyset if it can, because ranges with the same voters share their frames and syncs.
 */
export function copysetStep(view: ClusterView, range: RangeView): Step | null {
  if (!mayMove(view, range)) return null
  const targets = view.targets(range.descriptor.service)
  const free = bestMove(view, range, targets)
  // A change in progress may be a move that the reports do not show yet.
  if (free.swaps.length === 0 || view.weighted.some(({ busy }) => busy)) return null
  const joining = view.copysets().flatMap((copyset) => {
    if (!copyset.every((id) => targets.includes(id))) return []
    const move = bestMove(view, range, copyset)
    return move.gain * NEW_COPYSET_GAIN >= free.gain && move.voters.every((id) => copyset.includes(id)) ? [move] : []
  })
  const { swaps } = least(joining, ({ gain }) => [-gain]) ?? free
  const direct = swaps.find(({ to }) => holds(range, to))
  if (direct !== undefined) return swapStep(view, range, direct.from, direct.to, describe(view, range, [direct]))
  const started = swaps.filter(({ to }) => view.copiesOf(range).take(to))
  if (started.length === 0) return null
  const reason = describe(view, range, started)
  for (const { from, to } of started) view.moveVoter(range, from, to)
  return { reason, action: { type: 'change', changes: started.map(({ to }) => ({ store: to, to: 'learner' })) } }
}

/** Replaces the range's busiest voters with stores of `pool`, while each swap evens out the load and suits the zones. */
function bestMove(view: ClusterView, range: RangeView, pool: readonly string[]): Move {
  const now = storesOf(range, 'voter')
  const load = (id: string) => view.voterLoads.of(id)
  const move: Move = { swaps: [], voters: now, gain: 0 }
  while (move.swaps.length < ADDED_VOTERS_MAX) {
    const { voters } = move
    const swaps: Swap[] = []
    for (const from of voters) {
      if (!now.includes(from) || !view.alive(from)) continue
      for (const to of pool) {
        if (!view.unevenLoad(range, load(from), load(to)) || voters.includes(to) || now.includes(to)) continue
        if (crowding(view, swapped(voters, from, to)) <= crowding(view, voters)) swaps.push({ from, to })
      }
    }
    const best = least(swaps, ({ from, to }) => [
      load(to) - load(from),
      Number(view.zone(from) !== view.zone(to)),
      Number(from === range.leaderStore),
      view.voters.of(to),
    ])
    if (best === undefined) break
    move.swaps.push(best)
    move.voters = swapped(voters, best.from, best.to)
    move.gain += load(best.from) - view.weight(range) - load(best.to)
  }
  return move
}

function describe(view: ClusterView, range: RangeView, swaps: readonly Swap[]): string {
  const { from, to } = swaps[0]!
  const loads = `${from} applies ${view.voterLoads.of(from)} writes per second, ${to} only ${view.voterLoads.of(to)}`
  const stores = listed(swaps.map((swap) => swap.to))
  return `${loads}: moving this range (${view.weight(range)} writes per second) to ${stores}`
}

/** Plans to transfer the leadership of a busy range to a follower that has much less work. */
export function leaderLoadStep(view: ClusterView, range: RangeView): Step | null {
  if (view.hasNewLeader || !mayMove(view, range) || range.ledForMs < view.rules.loadCoolDownMs) return null
  const [from, to] = [range.leaderStore!, leaderSuccessorOf(view, range)]
  if (to === null || !view.unevenLoad(range, view.work(from), view.work(to))) return null
  if (view.weighted.some(({ busy }) => busy)) return null
  const loadsOf = (id: string) => `${id} leads ${view.leaderLoads.of(id)} and applies ${view.voterLoads.of(id)}`
  const loads = `${loadsOf(from)} writes per second, ${loadsOf(to)}`
  view.moveLeader(range, to)
  return {
    action: { type: 'transfer', to },
    reason: `${loads}: transferring the leadership of this range (${view.weight(range)} writes per second)`,
  }
}

function mayMove(view: ClusterView, range: RangeView): boolean {
  if (view.weight(range) === 0 || view.isMerging(range)) return false
  return view.loads.isBusy(range.descriptor.service) && view.isStable(range, view.rules.loadCoolDownMs)
}
