/**
 * Decides which key spaces need more nodes than the home copyset. A key space returns only at half of the load or size at
 * which it left. No rule depends on where its ranges are, so a move cannot cause its own reversal.
 */
import type { RangeView, StoreView } from './contract.ts'
import { reportsDisk } from './home.ts'
import { type MergeView, peakWrites } from './merge-pairs.ts'
import { holds } from './replica-counts.ts'

/** Why a key space's ranges do not return to the home copyset. */
export interface SpreadCause {
  cause: 'load' | 'size'
  /** True if its cold ranges are spread by their number. Otherwise they stay where they are. */
  byCount: boolean
}

interface SpreadView extends MergeView {
  store(id: string): StoreView | undefined
  rangesOf(keySpace: string): readonly RangeView[]
}

/** A key space is spread from this multiple of its `splitBytes`. That limits what one replacement node must copy. */
const SPLIT_SIZES_MAX = 16
/** It is also spread from this fraction of the disk space that the smallest home store has for ranges. */
const DISK_FRACTION_MAX = 1 / 4
const RETURN_FRACTION = 1 / 2

/** Returns those of the key spaces that load or size keeps from their homes. */
export function spreadCauses(view: SpreadView, keySpaces: readonly string[]): Map<string, SpreadCause> {
  const { loads, rules } = view
  const loaded = keySpaces.filter(
    (keySpace) =>
      loads.covers(keySpace) && sum(view.rangesOf(keySpace), peakWrites) >= rules.spreadLoad * RETURN_FRACTION,
  )
  // A single busy range costs any copyset the same.
  const warm = loaded
    .flatMap((keySpace) => view.rangesOf(keySpace))
    .filter((range) => peakWrites(range) >= loads.coldLoad)
  const causes = new Map<string, SpreadCause>()
  for (const keySpace of keySpaces) {
    const ranges = view.rangesOf(keySpace)
    if (keySpace === 'cluster') continue
    // Every node that serves clients holds all routes, wherever their voters are.
    const size = keySpace === 'dist' ? 0 : sizeRatio(view, ranges, view.homeOf(keySpace))
    // Split keys announce a load, so the ranges are spread before it arrives.
    const isPreSplit = view.service(ranges[0]!).preSplit.length > 0
    const requests = isPreSplit ? Number.POSITIVE_INFINITY : requestRatio(view, ranges)
    const ratio = Math.max(size, requests)
    if (ratio >= RETURN_FRACTION) causes.set(keySpace, { cause: size > requests ? 'size' : 'load', byCount: ratio > 1 })
    else if (warm.length > 1 && loaded.includes(keySpace)) causes.set(keySpace, { cause: 'load', byCount: false })
  }
  return causes
}

/** Returns a key space's size, divided by the size from which it is spread. */
function sizeRatio(view: SpreadView, ranges: readonly RangeView[], home: readonly string[]): number {
  return sum(ranges, ({ sizeBytes }) => sizeBytes) / Math.max(1, spreadBytes(view, ranges, home))
}

/** Returns the size from which the key space with these ranges is spread. */
export function spreadBytes(view: SpreadView, ranges: readonly RangeView[], home: readonly string[]): number {
  let bytesMax = SPLIT_SIZES_MAX * view.service(ranges[0]!).splitBytes
  for (const id of home) {
    const store = view.store(id)
    if (store === undefined || !reportsDisk(store)) continue
    const held = sum(view.ranges, (range) => (holds(range, id) ? range.sizeBytes : 0))
    bytesMax = Math.min(bytesMax, (store.freeBytes + held) * DISK_FRACTION_MAX)
  }
  return bytesMax
}

/** Returns the peak request rate of a key space with several ranges, divided by what one range may have (`splitLoad`). */
function requestRatio(view: SpreadView, ranges: readonly RangeView[]): number {
  if (ranges.length < 2) return 0
  const requests = sum(ranges, (range) => peakWrites(range) + Math.max(range.queryLoad, range.peakQueryLoad ?? 0))
  return requests / view.service(ranges[0]!).splitLoad
}

function sum(ranges: readonly RangeView[], amount: (range: RangeView) => number): number {
  return ranges.reduce((total, range) => total + amount(range), 0)
}
