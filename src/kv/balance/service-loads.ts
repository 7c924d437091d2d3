import { withKeySpaces } from '../key-spaces.ts'
import type { RangeView } from './contract.ts'
import { isFullyReported } from './neighbours.ts'
import type { Rules } from './rules.ts'

/**
 * The services whose ranges are split and placed according to their write load. The routing table (`dist`) is excluded.
 * Every MQTT node applies every write to that table, so its load cannot be spread.
 */
const SPREAD_SERVICES: readonly string[] = withKeySpaces(['inbox', 'retain'])

/**
 * A range is never split for load while its write rate is below this fraction of `spreadLoad`, however many nodes the
 * cluster has. A node that is short of CPU has other reasons than such a range.
 */
const SPLIT_FRACTION_MIN = 1 / 4
/**
 * A range may be merged if its write rate is below this fraction of `spreadLoad`, the rate at which a service counts as
 * busy. The threshold for a split is at least eight times as high, so that splits and merges do not undo each other.
 */
const COLD_FRACTION = 1 / 32

/**
 * Classifies services and ranges by their writes per second. The thresholds derive from the balancer setting
 * `spreadLoad`.
 */
export class ServiceLoads {
  readonly #spreadLoad: number
  readonly #totals = new Map<string, number>()
  readonly #busy = new Set<string>()

  constructor(ranges: readonly RangeView[], rules: Rules) {
    this.#spreadLoad = rules.spreadLoad
    if (this.#spreadLoad === 0) return
    for (const service of SPREAD_SERVICES) {
      const own = ranges.filter(({ descriptor }) => descriptor.service === service)
      const total = own.reduce((sum, { writeLoad }) => sum + Math.round(writeLoad), 0)
      this.#totals.set(service, total)
      // Mark the service as busy, so that its ranges are split and placed by load. Do so only once all its ranges have
      // reported their load. Otherwise the total would be too low, and each range would seem to carry too much of it.
      if (total >= this.#spreadLoad && isFullyReported(own)) this.#busy.add(service)
    }
  }

  /**
   * True if the service is eligible for load-based balancing. While such a service is busy, its ranges are split and
   * placed according to their write load.
   */
  covers(service: string): boolean {
    return this.#totals.has(service)
  }

  total(service: string): number {
    return this.#totals.get(service) ?? 0
  }

  /** True if the service has enough writes for its ranges to be split and moved by load. */
  isBusy(service: string): boolean {
    return this.#busy.has(service)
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
   * Balancing by load continues until the service's total load is below half of `spreadLoad`, the threshold for a busy
   * service. The margin keeps the balancer from alternating between the two methods.
   */
  weight({ descriptor: { service }, writeLoad }: RangeView): number {
    if (!this.covers(service) || this.total(service) < this.#spreadLoad / 2) return 0
    return writeLoad < this.coldLoad ? 0 : Math.round(writeLoad)
  }

  /** True if the range belongs to a busy service, and has so many writes that half of them are worth moving. */
  isWorthSplitting(range: RangeView): boolean {
    return this.isBusy(range.descriptor.service) && range.writeLoad >= this.#spreadLoad * SPLIT_FRACTION_MIN
  }
}
