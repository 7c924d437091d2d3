import type { Clock } from '../../base/clock.ts'
import type { TenantId } from '../../base/ids.ts'
import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { OTHER_TENANTS } from '../../events/drop-counters.ts'
import type { EventBus } from '../../events/event-bus.ts'
import type { ThrottlePlugin } from '../../plugin/contract.ts'
import { unlimited } from '../../plugin/defaults.ts'
import type { SettingsSource } from '../settings-source.ts'
import { DRIP_MS, Ledger, type Report, TICK_MS } from './allocator.ts'
import { RATES, type Resource, type StoredUse, TOTALS } from './resources.ts'
import type { QuotaBook, TenantUse } from './tenant-usage.ts'

export interface QuotasOptions {
  clock: Clock
  settings: SettingsSource
  events: EventBus
  throttle?: ThrottlePlugin
}

/** The way to the other nodes. */
export interface QuotaExchange {
  /** @param whole false: only of tenants that changed a lot */
  tell(report: Report, whole: boolean): void
}

/** What tenants have in the ranges that this node leads. */
export interface StoredSource {
  /** Tenants that have more or less than when it was asked last. */
  changes(): Iterable<TenantId>
  of(tenant: TenantId): StoredUse
}

/** An event for a tenant and a resource is told once in this time. */
const TOLD_MS = 60_000
const NOTHING_STORED: StoredUse = {
  persistentSessions: 0,
  persistentSessionBytes: 0,
  persistentSubscriptions: 0,
  sharedSubscriptions: 0,
}

/** Tenants that are counted by name. */
const TENANTS_MAX = 1_000

/** The host of {@link Ledger}: gives it the time, tells when a limit is reached, and lets it hear of the other nodes. */
export class Quotas implements QuotaBook, MetricSource {
  readonly #options: QuotasOptions
  readonly #ledger: Ledger
  readonly #told = new Set<string>()
  #toldSinceMs = 0
  /** By tenant, then resource. */
  readonly #exceeded = new Map<string, Map<Resource, number>>()
  #exchange: QuotaExchange | null = null
  #stored: StoredSource | null = null
  #hurried = new Set<TenantId>()
  #endTicks: () => void = () => {}

  constructor(options: QuotasOptions) {
    this.#options = options
    const { settings, throttle = unlimited } = options
    this.#ledger = new Ledger({
      limitsOf: (tenant) => settings.of(tenant),
      allows: throttle === unlimited ? null : (tenant, resource) => throttle.hasResource(tenant, resource),
      exceeded: (tenant, resource, limit) => this.#noteExceeded(tenant, resource, limit),
      hurry: (tenant) => this.#hurry(tenant),
      storedOf: (tenant) => this.#stored?.of(tenant) ?? NOTHING_STORED,
    })
    settings.onChange((tenant) => this.#ledger.storedChanged(tenant))
  }

  start(): void {
    this.#tickIn(TICK_MS)
  }

  stop(): void {
    this.#endTicks()
  }

  of(tenant: TenantId): TenantUse {
    return this.#ledger.of(tenant)
  }

  /** What the tenant has on this node, or used a second. */
  usage(tenant: TenantId): Record<Resource, number> {
    const { totals, rates } = this.#ledger.of(tenant)
    const figures = [
      ...TOTALS.map((name) => [name, totals[name].own]),
      ...RATES.map((name) => [name, rates[name].perSecond]),
    ]
    return Object.fromEntries(figures) as Record<Resource, number>
  }

  /** @param stored counted here for all nodes */
  connect(exchange: QuotaExchange, stored: StoredSource): void {
    this.#exchange = exchange
    this.#stored = stored
  }

  setOthers(nodes: readonly string[]): void {
    this.#ledger.setOthers(nodes)
  }

  heard(node: string, report: Report, whole: boolean): void {
    this.#ledger.heard(node, report, whole, this.#options.clock.monotonic())
  }

  collect(sink: MetricSink): void {
    const help = 'Seconds in which a tenant was refused something or slowed, as a quota was used up'
    for (const [tenant, resources] of this.#exceeded) {
      for (const [resource, seconds] of resources) {
        sink.counter('flockmq_quota_exceeded_seconds_total', help, seconds, { tenant, resource })
      }
    }
  }

  #tickIn(leftMs: number): void {
    const { clock } = this.#options
    const tickAtMs = clock.monotonic() + leftMs
    const waitMs = this.#ledger.drips ? Math.min(DRIP_MS, leftMs) : leftMs
    this.#endTicks = clock.after(waitMs, () => {
      const nowMs = clock.monotonic()
      if (waitMs < leftMs && nowMs < tickAtMs) {
        this.#ledger.drip(nowMs)
        return this.#tickIn(Math.ceil(tickAtMs - nowMs))
      }
      for (const tenant of this.#stored?.changes() ?? []) this.#ledger.storedChanged(tenant)
      if (this.#ledger.tick(nowMs)) this.#exchange?.tell(this.#ledger.report(), true)
      this.#tickIn(TICK_MS)
    })
  }

  /** All that is gathered in this turn goes in one message. */
  #hurry(tenant: TenantId): void {
    if (this.#exchange === null) return
    this.#hurried.add(tenant)
    if (this.#hurried.size > 1) return
    this.#options.clock.after(0, () => {
      const report = Object.fromEntries([...this.#hurried].map((each) => [each, this.#ledger.reportOf(this.of(each))]))
      this.#hurried.clear()
      this.#exchange?.tell(report, false)
    })
  }

  #noteExceeded(tenant: TenantId, resource: Resource, limit: number): void {
    const name = this.#exceeded.has(tenant) || this.#exceeded.size < TENANTS_MAX ? tenant : OTHER_TENANTS
    let resources = this.#exceeded.get(name)
    if (resources === undefined) this.#exceeded.set(name, (resources = new Map()))
    resources.set(resource, (resources.get(resource) ?? 0) + 1)
    const { clock, events } = this.#options
    if (clock.monotonic() - this.#toldSinceMs >= TOLD_MS) {
      this.#told.clear()
      this.#toldSinceMs = clock.monotonic()
    }
    const key = `${tenant}\0${resource}`
    if (this.#told.has(key)) return
    this.#told.add(key)
    events.report('tenant.quota', tenant, '', 0, { resource, limit })
  }
}
