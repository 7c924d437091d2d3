import { compareStarts, overlaps, spanAt, subtract } from '../engine/bytes.ts'
import { compareEpochs } from '../range/boundary.ts'
import type { RangeDescriptor } from '../range/coprocessor.ts'

/**
 * A client's cache of one key space's range descriptors. Updates may arrive out of date. Every split or merge increases
 * the version of the ranges involved, so of two overlapping descriptors, the one with the higher version is kept.
 *
 * If a new descriptor covers only part of an old one, the rest of the old one stays cached. A request sent to that old
 * range can still be redirected to the right one.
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
    return spanAt(this.#ranges, key)
  }

  list(): readonly RangeDescriptor[] {
    return this.#ranges
  }

  #learn(next: RangeDescriptor): boolean {
    const overlapping = this.#ranges.filter((each) => overlaps(each, next))
    for (const each of overlapping) {
      const newer = compareEpochs(next, each)
      // Ignore the new range descriptor if the cache already has it, or has a newer descriptor for any of its keys.
      if (newer < 0 || (newer === 0 && overlapping.length === 1)) return false
    }
    const rest = overlapping.flatMap((each) => subtract(each, [next]).map((bounds) => ({ ...each, ...bounds })))
    const kept = this.#ranges.filter((each) => !overlapping.includes(each))
    this.#ranges = [...kept, next, ...rest].sort(compareStarts)
    return true
  }
}
