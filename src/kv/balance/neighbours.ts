import type { RangeView } from './contract.ts'

/** Maps each range's id to its right-hand neighbour: the range whose start key equals the first range's end key. */
export function rightNeighbours(ranges: readonly RangeView[]): Map<string, RangeView> {
  const begins = new Map<string, RangeView>()
  const name = (keySpace: string, key: Uint8Array) => `${keySpace}\0${key.join()}`
  for (const range of ranges) {
    const { service, start } = range.descriptor
    if (start !== undefined) begins.set(name(service, start), range)
  }
  const result = new Map<string, RangeView>()
  for (const { descriptor } of ranges) {
    const right = descriptor.end === undefined ? undefined : begins.get(name(descriptor.service, descriptor.end))
    if (right !== undefined) result.set(descriptor.id, right)
  }
  return result
}

/** True if the ranges cover their key space exactly once, and each has a leader. */
export function isFullyReported(ranges: readonly RangeView[]): boolean {
  const rights = rightNeighbours(ranges)
  let range = ranges.find(({ descriptor }) => descriptor.start === undefined)
  for (let count = 1; range !== undefined && range.leaderStore !== null && count <= ranges.length; count++) {
    if (range.descriptor.end === undefined) return count === ranges.length
    range = rights.get(range.descriptor.id)
  }
  return false
}
