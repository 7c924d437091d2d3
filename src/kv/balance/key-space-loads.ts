import { withLazyKeySpaces } from '../key-spaces.ts'
import type { RangeView } from './contract.ts'
import { isFullyReported } from './neighbours.ts'
import type { Rules } from './rules.ts'

/**
 * The key spaces whose ranges are split and placed according to their write load. The routing table (`dist`) is excluded.
 * Every MQTT node applies every write to that table, so its load cannot be spread.
 */
const SPREAD_KEY_SPACES: readonly string[] = withLazyKeySpaces(['inbox', 'retain'])

/**
 * A range is never split for load while its write rate is below this fraction of `spreadLoad`, however many nodes the
 * cluster has. A node that is short of CPU has other reasons than such a range.
 */
const SPLIT_FRACTION_MIN = 1 / 4
/**
 * A range may be merged if its write rate is below this fraction of `spreadLoad`, the rate at which a key space counts as
 * busy. The threshold for a split is at least eight times as high, so that splits and merges do not undo each other.
 */
const COLD_FRACTION = 1 / 32

/**
 * Classifies key spaces and ranges by their writes per second. The thresholds derive from the balancer setting
 * `spreadLoad`.
 */
export class KeySpaceLoads {
  readonly #spreadLoad: number
  readonly #totals = new Map<string, number>()
  readonly #busy = new Set<string>()

  constructor(ranges: readonly RangeView[], rules: Rules) {
    this.#spreadLoad = rules.spreadLoad
    if (this.#spreadLoad === 0) return
    for (const keySpace of SPREAD_KEY_SPACES) {
      const own = ranges.filter(({ descriptor }) => descriptor.service === keySpace)
      const total = own.reduce((sum, { writeLoad }) => sum + Math.round(writeLoad), 0)
      this.#totals.set(keySpace, total)
      // Mark the key space as busy, so that its ranges are split and placed by load. Do so only once all its ranges have
      // reported their load. Otherwise the total would be too low, and each range would seem to carry too much of it.
      if (total >= this.#spreadLoad && isFullyReported(own)) this.#busy.add(keySpace)
    }
  }

  /**
   * True if the key space is eligible for load-based balancing. While such a key space is busy, its ranges are split and
   * placed according to their write load.
   */
  covers(keySpace: string): boolean {
    return this.#totals.has(keySpace)
  }

  total(keySpace: string): number {
    return this.#totals.get(keySpace) ?? 0
  }

  /** True if the key space has enough writes for its ranges to be split and moved by load. */
  isBusy(keySpace: string): boolean {
    return this.#busy.has(keySpace)
  }

  /**
   * A range with a write load below this value is cold. Balancers ignore a cold range's load when placing it, and may
   * merge it.
   */
  get coldLoad(): number {
    return this.#spreadLoad * COLD_FRACTION
  }

  /**
   * Returns the write load by which the range is balanced across nodes, or 0 to balance it by replica count instead.
   *
   * Balancing by load continues until the key space's total load is below half of `spreadLoad`, the threshold for a busy
   * key space. The margin keeps the balancer from alternating between the two methods.
   */
  weight({ descriptor: { service }, writeLoad }: RangeView): number {
    if (!this.covers(service) || this.total(service) < this.#spreadLoad / 2) return 0
    return writeLoad < this.coldLoad ? 0 : Math.round(writeLoad)
  }

  /** True if the range belongs to a busy key space, and has so many writes that half of them are worth moving. */
  isWorthSplitting(range: RangeView): boolean {
    return this.isBusy(range.descriptor.service) && range.writeLoad >= this.#spreadLoad * SPLIT_FRACTION_MIN
  }
}
