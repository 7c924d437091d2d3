import { compareBytes, overlaps, subtract, within } from '../engine/bytes.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'

/**
 * A client's cache of one service's range descriptors. Updates may be stale. The boundary version at any key only
 * increases, so the descriptor with the higher version wins.
 *
 * If a new descriptor covers only part of an old one, the remainder stays cached, because the old range can redirect to
 * the current owner.
 */
export class RangeCache {
  /** Non-overlapping descriptors, sorted by start key. */
  #ranges: RangeDescriptor[] = []

  /** Adds range descriptors to the cache. Returns true if the cache changed. */
  update(descriptors: readonly RangeDescriptor[]): boolean {
    let changed = false
    for (const descriptor of descriptors) if (this.#learn(descriptor)) changed = true
    return changed
  }

  /** Returns the range that contains `key`, or undefined if none is cached. */
  locate(key: Uint8Array): RangeDescriptor | undefined {
    const ranges = this.#ranges
    let low = 0
    let high = ranges.length
    while (low < high) {
      const middle = (low + high) >>> 1
      const { start } = ranges[middle]!
      if (start === undefined || compareBytes(start, key) <= 0) low = middle + 1
      else high = middle
    }
    const found = ranges[low - 1]
    return found !== undefined && within(key, found) ? found : undefined
  }

  list(): readonly RangeDescriptor[] {
    return this.#ranges
  }

  #learn(next: RangeDescriptor): boolean {
    const overlapping = this.#ranges.filter((each) => overlaps(each, next))
    for (const each of overlapping) {
      const newer = next.epoch.version - each.epoch.version || next.epoch.confVersion - each.epoch.confVersion
      // Ignore a descriptor that is older than one it overlaps, or that is already cached.
      if (newer < 0 || (newer === 0 && overlapping.length === 1)) return false
    }
    const rest = overlapping.flatMap((each) => subtract(each, [next]).map((bounds) => ({ ...each, ...bounds })))
    const kept = this.#ranges.filter((each) => !overlapping.includes(each))
    this.#ranges = [...kept, next, ...rest].sort(byStart)
    return true
  }
}

function byStart(a: RangeDescriptor, b: RangeDescriptor): number {
  if (a.start === undefined || b.start === undefined) return a.start === b.start ? 0 : a.start === undefined ? -1 : 1
  return compareBytes(a.start, b.start)
}
