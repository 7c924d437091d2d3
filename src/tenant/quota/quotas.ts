import { atMonotonic } from '../../base/aligned-timer.ts'
import type { Clock } from '../../base/clock.ts'
import type { TenantId } from '../../base/ids.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { nextMultiple } from '../../base/next-multiple.ts'
import { OTHER_TENANTS } from '../../events/drop-counters.ts'
import type { EventBus } from '../../events/event-bus.ts'
import { type ThrottlePlugin, unlimited } from '../plugins.ts'
import type { SettingsSource } from '../settings-source.ts'
import { QuotaAllocator, type Report, TICK_MS, WAITING_REFILL_MS } from './allocator.ts'
import { RATES, type Resource, type StoredUsage, TOTALS } from './resources.ts'
import type { QuotaIndex, TenantQuotaUsage } from './tenant-usage.ts'

export interface QuotasOptions {
  clock: Clock
  settings: SettingsSource
  events: EventBus
  throttle?: ThrottlePlugin
}

/** Sends usage reports to the other nodes. */
export interface QuotaExchange {
  /**
   * Sends this node's tenant usage to the other nodes.
   * @param whole false for a partial report, with only the tenants whose usage changed sharply
   */
  send(report: Report, whole: boolean): void
}

/** Provides each tenant's usage in the ranges that this node leads. */
export interface StoredSource {
  /** Returns the tenants whose usage has changed since the last call. */
  changes(): Iterable<TenantId>
  of(tenant: TenantId): StoredUsage
}

/** Minimum interval between `tenant.quota` events for the same tenant and resource. */
const EVENT_PERIOD_MS = 60_000
/** Interval at which an empty usage report is repeated, so that the other nodes do not consider it stale. */
const EMPTY_REPORT_MS = 1_000
const NOTHING_STORED: StoredUsage = {
  persistentSessions: 0,
  persistentSessionBytes: 0,
  persistentSubscriptions: 0,
  sharedSubscriptions: 0,
  streamBytes: 0,
}

/** Maximum number of tenants with their own metric label. */
const TENANTS_MAX = 1_000

/**
 * Shares each tenant's quotas among the nodes. It runs the timers, exchanges usage reports with other nodes and emits
 * `tenant.quota` events, while {@link QuotaAllocator} makes the decisions.
 */
export class Quotas implements QuotaIndex, MetricSource {
  readonly #options: QuotasOptions
  readonly #allocator: QuotaAllocator
  readonly #reported = new Set<string>()
  #reportedSinceMs = 0
  /** The number of seconds during which a quota was exceeded, by tenant and resource. */
  readonly #exceeded = new Map<string, Map<Resource, number>>()
  #exchange: QuotaExchange | null = null
  #stored: StoredSource | null = null
  #urgent = new Set<TenantId>()
  /** While the other nodes know that this node has no usage to report, the time at which to repeat that. Otherwise 0. */
  #repeatEmptyAtMs = 0
  /** Whether the pending tick was scheduled at the longer interval, because no tenant had a quota. */
  #isIdle = false
  #endTicks: () => void = () => {}

  constructor(options: QuotasOptions) {
    this.#options = options
    const { settings, throttle = unlimited } = options
    this.#allocator = new QuotaAllocator({
      limitsOf: (tenant) => settings.of(tenant),
      allows: throttle === unlimited ? null : (tenant, resource) => throttle.hasResource(tenant, resource),
      exceeded: (tenant, resource, limit) => this.#noteExceeded(tenant, resource, limit),
      reportNow: (tenant) => this.#reportNow(tenant),
      storedOf: (tenant) => this.#stored?.of(tenant) ?? NOTHING_STORED,
    })
    settings.onChange((tenant) => this.#allocator.storedChanged(tenant))
  }

  start(): void {
    this.#scheduleTick()
  }

  stop(): void {
    this.#isIdle = false
    this.#endTicks()
  }

  of(tenant: TenantId): TenantQuotaUsage {
    const use = this.#allocator.of(tenant)
    if (this.#isIdle && use.hasQuota) {
      this.#allocator.resume(this.#options.clock.monotonic())
      this.#endTicks()
      this.#scheduleTick()
    }
    return use
  }

  /**
   * Returns the tenant's quota usage on this node. For a quota on a total, such as connections, the value is the
   * current amount. For a quota on a rate, it is the amount per second.
   */
  usage(tenant: TenantId): Record<Resource, number> {
    const { totals, rates } = this.#allocator.of(tenant)
    const entries = [
      ...TOTALS.map((name) => [name, totals[name].own]),
      ...RATES.map((name) => [name, rates[name].perSecond]),
    ]
    return Object.fromEntries(entries) as Record<Resource, number>
  }

  /**
   * Starts exchanging the tenants' quota usage with the other nodes.
   * @param stored measures each tenant's stored data in the ranges that this node leads. Only a range's leader reports
   * its data.
   */
  connect(exchange: QuotaExchange, stored: StoredSource): void {
    this.#exchange = exchange
    this.#stored = stored
  }

  /** Recounts a tenant's stored data now, instead of at the next tick. */
  storedChanged(tenant: TenantId): void {
    this.#allocator.storedChanged(tenant)
  }

  setOthers(nodes: readonly string[]): void {
    this.#allocator.setOthers(nodes)
  }

  receiveReport(node: string, report: Report, whole: boolean): void {
    this.#allocator.receiveReport(node, report, whole, this.#options.clock.monotonic())
  }

  collect(sink: MetricSink): void {
    const help =
      'Number of seconds during which requests of a tenant were refused or delayed because a quota was exhausted.'
    for (const [tenant, resources] of this.#exceeded) {
      for (const [resource, seconds] of resources) {
        sink.counter('flockmq_quota_exceeded_seconds_total', help, seconds, { tenant, resource })
      }
    }
    // A limited resource starts at 0, because `rate()` misses the first value of a series.
    let labels = this.#exceeded.size
    for (const [tenant, use] of this.#allocator.uses) {
      const exceeded = this.#exceeded.get(tenant)
      if (!use.hasQuota || (exceeded === undefined && labels++ >= TENANTS_MAX)) continue
      for (const resource of [...use.limitedTotals, ...use.limitedRates]) {
        if (!exceeded?.has(resource))
          sink.counter('flockmq_quota_exceeded_seconds_total', help, 0, { tenant, resource })
      }
    }
  }

  #scheduleTick(): void {
    const { clock } = this.#options
    const { tickMs } = this.#allocator
    this.#isIdle = tickMs > TICK_MS
    this.#tickAt(nextMultiple(clock.monotonic(), tickMs))
  }

  #tickAt(tickAtMs: number): void {
    const { clock } = this.#options
    const run = (): void => {
      const nowMs = clock.monotonic()
      if (nowMs < tickAtMs) {
        this.#allocator.refillWaiting(nowMs)
        return this.#tickAt(tickAtMs)
      }
      this.#isIdle = false
      for (const tenant of this.#stored?.changes() ?? []) this.#allocator.storedChanged(tenant)
      if (this.#allocator.tick(nowMs)) this.#sendReport(nowMs)
      this.#scheduleTick()
    }
    // A refill resumes waiting clients. On an aligned timer, their work would run back to back with the node's periodic
    // work, and delay other tenants for longer (benchmark: `isolation tls-storm`).
    this.#endTicks = this.#allocator.hasWaiters
      ? clock.after(WAITING_REFILL_MS, run)
      : atMonotonic(clock, tickAtMs, run)
  }

  #sendReport(nowMs: number): void {
    if (this.#exchange === null) return
    const report = this.#allocator.report()
    const isEmpty = Object.keys(report).length === 0
    if (isEmpty && nowMs < this.#repeatEmptyAtMs) return
    this.#repeatEmptyAtMs = isEmpty ? nextMultiple(nowMs, EMPTY_REPORT_MS) : 0
    this.#exchange.send(report, true)
  }

  /**
   * Sends a tenant's quota usage to the other nodes ahead of the periodic report. Calls in one event loop iteration
   * share a message.
   */
  #reportNow(tenant: TenantId): void {
    if (this.#exchange === null) return
    this.#urgent.add(tenant)
    if (this.#urgent.size > 1) return
    this.#options.clock.after(0, () => {
      const report = Object.fromEntries(
        [...this.#urgent].map((each) => [each, this.#allocator.reportOf(this.of(each))]),
      )
      this.#urgent.clear()
      this.#repeatEmptyAtMs = 0
      this.#exchange?.send(report, false)
    })
  }

  #noteExceeded(tenant: TenantId, resource: Resource, limit: number): void {
    const name = this.#exceeded.has(tenant) || this.#exceeded.size < TENANTS_MAX ? tenant : OTHER_TENANTS
    let resources = this.#exceeded.get(name)
    if (resources === undefined) this.#exceeded.set(name, (resources = new Map()))
    resources.set(resource, (resources.get(resource) ?? 0) + 1)
    const { clock, events } = this.#options
    if (clock.monotonic() - this.#reportedSinceMs >= EVENT_PERIOD_MS) {
      this.#reported.clear()
      this.#reportedSinceMs = clock.monotonic()
    }
    const key = `${tenant}\0${resource}`
    if (this.#reported.has(key)) return
    this.#reported.add(key)
    events.report('tenant.quota', tenant, '', 0, { resource, limit })
  }
}
