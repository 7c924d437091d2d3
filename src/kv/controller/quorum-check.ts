import type { RangeDescriptor } from '../range/coprocessor.ts'

/** @param near ids of the nodes that are reached, this one among them */
export function hasMajority({ replicas }: Pick<RangeDescriptor, 'replicas'>, near: ReadonlySet<string>): boolean {
  const voters = replicas.filter(({ role }) => role === 'voter')
  return voters.length === 0 || voters.filter(({ store }) => near.has(store)).length > voters.length / 2
}

/** Whether none of the ranges has a quorum among the `near` nodes. */
export function isCutOff(ranges: readonly Pick<RangeDescriptor, 'replicas'>[], near: ReadonlySet<string>): boolean {
  return ranges.length > 0 && !ranges.some((range) => hasMajority(range, near))
}
