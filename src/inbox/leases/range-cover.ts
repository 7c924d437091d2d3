import { compareStarts, FIRST_KEY, overlaps, subtract } from '../../kv/engine/bytes.ts'
import { compareEpochs } from '../../kv/range/boundary.ts'
import type { RangeDescriptor } from '../../kv/range/coprocessor.ts'

/**
 * Returns the newest known ranges that together cover the whole key space, in key order. Returns null if there is a
 * gap, which means that only one side of a range split or merge is known yet.
 */
export function coveringRanges(descriptors: readonly RangeDescriptor[]): RangeDescriptor[] | null {
  const newest = new Map<string, RangeDescriptor>()
  for (const each of descriptors) {
    const known = newest.get(each.id)
    if (known === undefined || compareEpochs(each, known) > 0) newest.set(each.id, each)
  }
  const sorted = [...newest.values()].sort((a, b) => b.epoch.version - a.epoch.version)
  const kept: RangeDescriptor[] = []
  for (const each of sorted) if (!kept.some((other) => overlaps(each, other))) kept.push(each)
  return subtract({ start: FIRST_KEY }, kept).length === 0 ? kept.sort(compareStarts) : null
}
