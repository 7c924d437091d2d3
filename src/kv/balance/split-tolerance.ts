import { ClusterView } from './cluster-view.ts'
import type { ClusterState, RangeView } from './contract.ts'
import { isMajority } from './replica-balancer.ts'
import { storesOf } from './replica-counts.ts'
import { isEnabled, type Rules } from './rules.ts'

/** The reasons why ranges have different voters. The first one that applies to any range is reported. */
const CAUSES = ['replica-counts', 'roles', 'size', 'load', 'disabled', 'moving'] as const
type Cause = (typeof CAUSES)[number]

export interface SplitTolerance {
  /** Which splits of the cluster in two leave the quorums of all ranges on one side. */
  tolerates: 'any-split' | 'zone-splits' | 'not-every-split'
  /** Why not every split does, or null. `disabled` means that the balancer `range-spread` is off. */
  cause: Cause | null
  /** The ids of up to 10 ranges that have other voters than the meta range. */
  apart: string[]
}

const LISTED_MAX = 10
/** Splits between zones are enumerated. With voters in more zones than this, they count as not tolerated. */
const ZONES_MAX = 10

/** Reports which network partitions the ranges' present voters tolerate. Failed nodes are not considered. */
export function splitTolerance(state: ClusterState, rules: Rules): SplitTolerance {
  const view = new ClusterView(state, 0, rules)
  const anchor = view.rangesOf('cluster')[0] ?? view.ranges[0]
  const copysetOf = (range: RangeView) => storesOf(range, 'voter').toSorted().join()
  const apart = view.ranges.filter((range) => copysetOf(range) !== copysetOf(anchor!))
  if (apart.length === 0) return { tolerates: 'any-split', cause: null, apart: [] }
  const causes = new Set(apart.map((range) => causeOf(view, range, anchor!)))
  return {
    tolerates: toleratesZoneSplits(view) ? 'zone-splits' : 'not-every-split',
    cause: CAUSES.find((cause) => causes.has(cause))!,
    apart: apart.slice(0, LISTED_MAX).map(({ descriptor }) => descriptor.id),
  }
}

function causeOf(view: ClusterView, range: RangeView, anchor: RangeView): Cause {
  const { service } = range.descriptor
  const countsDiffer = view.voterCount(range) !== view.voterCount(anchor)
  if (countsDiffer && view.service(range).voters !== view.service(anchor).voters) return 'replica-counts'
  if (view.homeOf('cluster').some((id) => view.alive(id) && !view.hasRole(id, service))) return 'roles'
  if (countsDiffer) return 'replica-counts'
  return view.spreadCause(service)?.cause ?? (isEnabled(view.rules, 'range-spread') ? 'moving' : 'disabled')
}

/** True if the cluster has zones, and every split between them leaves all quorums on one side. */
function toleratesZoneSplits(view: ClusterView): boolean {
  if (new Set(view.stores.map(({ zone }) => zone).filter((zone) => zone !== '')).size < 2) return false
  // A node without a zone could be on either side, so it counts as a zone of its own.
  const zoned = view.ranges.map((range) => storesOf(range, 'voter').map((id) => view.zone(id) || `\0${id}`))
  const zones = [...new Set(zoned.flat())]
  if (zones.length > ZONES_MAX) return false
  const bits = zoned.map((voters) => voters.map((zone) => 1 << zones.indexOf(zone)).sort((a, b) => a - b))
  const layouts = [...new Map(bits.map((voters) => [voters.join(), voters])).values()]
  const isComplete = (side: number) =>
    layouts.every((voters) => isMajority(voters.filter((zone) => (side & zone) !== 0).length, voters.length))
  for (let side = 0; side < 2 ** (zones.length - 1); side++) if (!isComplete(side) && !isComplete(~side)) return false
  return true
}
