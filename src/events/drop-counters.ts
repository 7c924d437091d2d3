import type { MetricSink, MetricSource } from '../base/metrics.ts'
import type { TenantId } from '../domain/ids.ts'
import { DROP_REASONS, type DropReason } from './catalogue.ts'
import { RecentOverflows } from './recent-overflows.ts'

/** The metric label shared by all tenants beyond the maximum number of labels. It is not a valid tenant name. */
export const OTHER_TENANTS = '(other)'

/** This many tenants have a series for every reason from the start, and further ones only for `queue-full`. */
const FULLY_ZEROED_MAX = 100

/**
 * Counts dropped messages by tenant and reason, whether or not anything listens to events.
 *
 * The first `tenantsMax` tenants with a drop get their own label and the rest share one, so that clients cannot make
 * the metrics grow without bound.
 */
export class DropCounters implements MetricSource {
  readonly overflows = new RecentOverflows()
  /** Returns the tenants in use. Their series start at 0, because `rate()` misses the first value of a series. */
  expected: () => Iterable<string> = () => []
  /** The drops of all tenants, including deleted ones, in the order of `DROP_REASONS`. */
  readonly totals = new Float64Array(DROP_REASONS.length)
  readonly #tenantsMax: number
  readonly #byTenant = new Map<string, Float64Array>()
  /** The tenant of the last dropped message, cached to save a lookup because drops come in bursts. */
  #lastTenant: string | null = null
  #lastCounts: Float64Array = new Float64Array(DROP_REASONS.length)

  constructor(tenantsMax = 1_000) {
    this.#tenantsMax = tenantsMax
  }

  add(tenant: TenantId, reason: DropReason, count: number): void {
    if (tenant !== this.#lastTenant) {
      this.#lastCounts = this.#countsOf(tenant)
      this.#lastTenant = tenant
    }
    const index = DROP_REASONS.indexOf(reason)
    this.#lastCounts[index]! += count
    this.totals[index]! += count
  }

  get total(): number {
    return this.totals.reduce((sum, count) => sum + count, 0)
  }

  /** The drops by label, in the order of `DROP_REASONS`. */
  tenants(): ReadonlyMap<string, Float64Array> {
    return this.#byTenant
  }

  /** Calls `callback` for every tenant and drop reason that has at least one dropped message. */
  forEach(callback: (tenant: string, reason: DropReason, count: number) => void): void {
    for (const [tenant, counts] of this.#byTenant) {
      for (const [index, reason] of DROP_REASONS.entries()) {
        if (counts[index]! > 0) callback(tenant, reason, counts[index]!)
      }
    }
  }

  /** Drops the counters of a deleted tenant. */
  forget(tenant: string): void {
    this.#byTenant.delete(tenant)
    this.#lastTenant = null
  }

  collect(sink: MetricSink): void {
    const help = 'Dropped messages, by tenant and reason.'
    const tenants = new Set([...this.expected()].slice(0, this.#tenantsMax))
    for (const [position, tenant] of [...new Set([...tenants, ...this.#byTenant.keys()])].entries()) {
      const counts = this.#byTenant.get(tenant)
      // A tenant that came too late for a label is counted under another, so its own series would stay at 0.
      if (counts === undefined && this.#byTenant.size >= this.#tenantsMax) continue
      for (const [index, reason] of DROP_REASONS.entries()) {
        const count = counts?.[index] ?? 0
        const startsAtZero = tenants.has(tenant) && (position < FULLY_ZEROED_MAX || reason === 'queue-full')
        if (count > 0 || startsAtZero) sink.counter('flockmq_messages_dropped_total', help, count, { tenant, reason })
      }
    }
  }

  #countsOf(tenant: string): Float64Array {
    const name = this.#byTenant.has(tenant) || this.#byTenant.size < this.#tenantsMax ? tenant : OTHER_TENANTS
    let counts = this.#byTenant.get(name)
    if (counts === undefined) this.#byTenant.set(name, (counts = new Float64Array(DROP_REASONS.length)))
    return counts
  }
}
