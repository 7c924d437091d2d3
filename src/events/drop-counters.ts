import type { TenantId } from '../base/ids.ts'
import type { MetricSink, MetricSource } from '../base/metrics.ts'
import { DROP_REASONS, type DropReason } from './catalogue.ts'

/** The metric label shared by all tenants beyond the maximum number of labels. It is not a valid tenant name. */
export const OTHER_TENANTS = '(other)'

/**
 * Counts dropped messages by tenant and reason, whether or not anything listens to events.
 *
 * The first `tenantsMax` tenants with a drop get their own label and the rest share one, so that clients cannot make
 * the metrics grow without bound.
 */
export class DropCounters implements MetricSource {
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
    this.#lastCounts[DROP_REASONS.indexOf(reason)]! += count
  }

  /** Calls `callback` for every tenant and drop reason that has at least one dropped message. */
  forEach(callback: (tenant: string, reason: DropReason, count: number) => void): void {
    for (const [tenant, counts] of this.#byTenant) {
      for (const [index, reason] of DROP_REASONS.entries()) {
        if (counts[index]! > 0) callback(tenant, reason, counts[index]!)
      }
    }
  }

  collect(sink: MetricSink): void {
    const help = 'Dropped messages, by tenant and reason.'
    this.forEach((tenant, reason, count) => {
      sink.counter('flockmq_messages_dropped_total', help, count, { tenant, reason })
    })
  }

  #countsOf(tenant: string): Float64Array {
    const name = this.#byTenant.has(tenant) || this.#byTenant.size < this.#tenantsMax ? tenant : OTHER_TENANTS
    let counts = this.#byTenant.get(name)
    if (counts === undefined) this.#byTenant.set(name, (counts = new Float64Array(DROP_REASONS.length)))
    return counts
  }
}
