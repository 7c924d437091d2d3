import type { RangeView } from './contract.ts'
import { isFullyReported } from './neighbours.ts'
import type { Rules } from './rules.ts'

/**
 * The services whose ranges are split and placed according to their write load. The routing table (`dist`) is excluded.
 * Every MQTT node applies every write to that table, so its load cannot be spread.
 */
const SPREAD_SERVICES: readonly string[] = ['inbox', 'retain']

/**
 * Maximum write load of one range, as a fraction of the average load per node. A busier range is split. With 0.85, a
 * node that leads two such ranges has 1.7 times the average load.
 */
const RANGE_SHARE_MAX = 0.85
/**
 * A range is split because of its write load only if that load exceeds this fraction of the `spreadLoad` setting. This
 * minimum does not depend on the number of nodes.
 */
const SPLIT_FRACTION_MIN = 1 / 8
/**
 * A range may be merged if it is cold, which means that its load is below this fraction of the `spreadLoad` setting.
 * Splitting a range takes at least four times that load, so splits and merges do not undo each other.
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
    this.#spreadLoad = rules.loadAware ? rules.spreadLoad : 0
    if (this.#spreadLoad === 0) return
    for (const service of SPREAD_SERVICES) {
      const own = ranges.filter(({ descriptor }) => descriptor.service === service)
      const total = own.reduce((sum, { writeLoad }) => sum + Math.round(writeLoad), 0)
      this.#totals.set(service, total)
      // The ranges of a busy service are split and placed by their load. Treat a service as busy only once all its
      // ranges have reported their load. A missing report would make the other ranges' shares of the total look too
      // large.
      if (total >= this.#spreadLoad && isFullyReported(own)) this.#busy.add(service)
    }
  }

  /**
   * True if load-based balancing applies to this service. Its ranges are then split and placed by write load whenever
   * the service is busy.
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
   * Returns the write load that the balancer uses to place a range. 0 means that the range is placed by replica count
   * instead.
   * A service is placed by load until its total load falls below half of `spreadLoad`. This hysteresis keeps the
   * balancer from alternating between the two methods.
   */
  weight({ descriptor: { service }, writeLoad }: RangeView): number {
    if (!this.covers(service) || this.total(service) < this.#spreadLoad / 2) return 0
    return writeLoad < this.coldLoad ? 0 : Math.round(writeLoad)
  }

  /**
   * Returns the write load above which a range should be split, so that the service's writes can be spread over `nodes`
   * nodes.
   */
  rangeLoadMax(service: string, nodes: number): number {
    return Math.max((this.total(service) * RANGE_SHARE_MAX) / nodes, this.#spreadLoad * SPLIT_FRACTION_MIN)
  }
}
