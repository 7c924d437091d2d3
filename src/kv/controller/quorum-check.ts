import type { RangeDescriptor } from '../range/coprocessor.ts'

/**
 * True if a majority of the range's voters is reachable.
 * @param near the ids of the reachable nodes, including this one
 */
export function hasMajority({ replicas }: Pick<RangeDescriptor, 'replicas'>, near: ReadonlySet<string>): boolean {
  const voters = replicas.filter(({ role }) => role === 'voter')
  return voters.length === 0 || voters.filter(({ store }) => near.has(store)).length > voters.length / 2
}
