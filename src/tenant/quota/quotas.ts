import type { MetricSink, MetricSource } from '../../base/metrics.ts'
import { BackgroundTask, type When } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import { nextMultiple } from '../../base/time/next-multiple.ts'
import type { TenantId } from '../../domain/ids.ts'
import { OTHER_TENANTS } from '../../events/drop-counters.ts'
import type { EventBus } from '../../events/event-bus.ts'
import { type ThrottlePlugin, unlimited } from '../plugins.ts'
import type { SettingsSource } from '../settings-source.ts'
import { QuotaAllocator, TICK_MS, WAITING_REFILL_MS } from './allocator.ts'
import { type QuotaExchange, ReportSender } from './report-sender.ts'
import { limitOf, RATES, type Resource, type StoredUsage, TOTALS } from './resources.ts'
import type { QuotaIndex, TenantQuotaUsage, UserOfClient } from './tenant-usage.ts'
import type { UsageMessage } from './usage-messages.ts'
import { UsageQueries } from './usage-queries.ts'

export interface QuotasOptions {
  clock: Clock
  settings: SettingsSource
  events: EventBus
  throttle?: ThrottlePlugin
  /** Maximum number of tenants with their own metric label. */
  labelsMax?: number | undefined
}

/** Provides each tenant's usage in the ranges that this node leads. */
export interface StoredSource {
  /** Returns the tenants whose usage has changed since the last call. */
  changes(): Iterable<TenantId>
  of(tenant: TenantId): StoredUsage
}

/** Minimum interval between `tenant.quota` events for the same tenant and resource. */
const EVENT_PERIOD_MS = 60_000
const NOTHING_STORED: StoredUsage = {
  persistentSessions: 0,
  persistentSessionBytes: 0,
  persistentSubscriptions: 0,
  sharedSubscriptions: 0,
  streamBytes: 0,
}

const DEFAULT_LABELS_MAX = 1_000

/**
 * Shares each tenant's quotas among the nodes. It runs the timers, exchanges usage reports with other nodes and emits
 * `tenant.quota` events, while {@link QuotaAllocator} makes the decisions.
 */
export class Quotas implements QuotaIndex, MetricSource {
  readonly #options: QuotasOptions
  readonly #allocator: QuotaAllocator
  readonly #labelsMax: number
  readonly #reported = new Set<string>()
  #reportedSinceMs = 0
  /** The number of seconds during which a quota was exceeded, by tenant and resource. */
  readonly #exceeded = new Map<string, Map<Resource, number>>()
  #exchange: QuotaExchange | null = null
  #stored: StoredSource | null = null
  #sender: ReportSender | null = null
  #queries: UsageQueries | null = null
  #userOf: UserOfClient = () => null
  #isStarted = false
  readonly #recounts: BackgroundTask
  readonly #reports: BackgroundTask
  /** The nodes that have joined, and of which no report has been requested yet. */
  #joined: readonly string[] = []
  /** Whether the pending tick was scheduled at the longer interval, because all tenants were idle. */
  #isIdle = false
  #tickAtMs = 0
  readonly #ticks: BackgroundTask

  constructor(options: QuotasOptions) {
    this.#options = options
    this.#labelsMax = options.labelsMax ?? DEFAULT_LABELS_MAX
    const { settings, clock, throttle = unlimited } = options
    this.#ticks = new BackgroundTask(clock, () => this.#tick())
    this.#recounts = new BackgroundTask(clock, () => void this.#recountStored())
    this.#reports = new BackgroundTask(clock, () => void this.#sendReport(clock.monotonic()))
    this.#allocator = new QuotaAllocator({
      limitsOf: (tenant) => settings.of(tenant),
      allows: throttle === unlimited ? null : (tenant, resource) => throttle.hasResource(tenant, resource),
      exceeded: (tenant, resource, limit) => this.#noteExceeded(tenant, resource, limit),
      reportNow: () => this.#reportNow(),
      reportsAllStored: settings.hasPlugin,
      tickSoon: () => this.tickSoon(),
      nowMs: () => options.clock.monotonic(),
      storedOf: (tenant) => this.#stored?.of(tenant) ?? NOTHING_STORED,
    })
    settings.onChange((tenant) => this.#allocator.recount(tenant))
  }

  start(): void {
    this.#isStarted = true
    this.#ticks.wake(this.#planTick())
  }

  stop(): void {
    this.#isStarted = false
    this.#isIdle = false
    this.#ticks.cancel()
  }

  of(tenant: TenantId): TenantQuotaUsage {
    return this.#allocator.of(tenant)
  }

  /** Returns the tenants that are in use on this process, or have data under a quota in the ranges that it leads. */
  tracked(): Iterable<TenantQuotaUsage> {
    return this.#allocator.uses.values()
  }

  /** Whether the tenant has connections or recent traffic on this process. */
  isInUse(tenant: TenantId): boolean {
    const use = this.#allocator.uses.get(tenant)
    return use !== undefined && (use.isActive || use.totals.connections.own > 0)
  }

  /** Shortens the wait for the next tick, which is long while all tenants are idle. */
  tickSoon(): void {
    if (!this.#isIdle) return
    this.#ticks.cancel()
    this.#ticks.wake(this.#planTick(TICK_MS))
  }

  /**
   * Returns the tenant's quota usage on this node. For a quota on a total, such as connections, the value is the
   * current amount. For a quota on a rate, it is the amount per second.
   */
  usage(tenant: TenantId): Record<Resource, number> {
    const { usedTotals, usedRates } = this.#allocator.of(tenant)
    const entries = [
      ...[...TOTALS, ...RATES].map((name) => [name, 0]),
      ...usedTotals.map(({ name, own }) => [name, own]),
      ...usedRates.map(({ name, perSecond }) => [name, perSecond]),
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
    this.#sender = new ReportSender(exchange)
    this.#queries = new UsageQueries(exchange, this.#options.clock)
    this.#stored = stored
  }

  /** Recounts a tenant's stored data now, instead of at the next tick. */
  storedChanged(tenant: TenantId): void {
    this.#allocator.recount(tenant)
  }

  /** Recounts all changed stored data after this event loop iteration, instead of at the next tick. */
  recountSoon(): void {
    if (this.#isStarted) this.#recounts.wake(0)
  }

  useClients(userOf: UserOfClient): void {
    this.#userOf = userOf
  }

  refresh(tenant: TenantId, clientId: string | null, done: (user: string | null) => void): void {
    this.#allocator.recount(tenant)
    const user = clientId === null ? null : this.#userOf(tenant, clientId)
    if (user !== null || this.#queries === null) return done(user)
    this.#queries.send(this.#allocator.reports.reporting(this.#options.clock.monotonic()), tenant, clientId, done)
  }

  flush(): void {
    this.#sendReport(this.#options.clock.monotonic())
  }

  setOthers(nodes: readonly string[]): void {
    this.#allocator.setOthers(nodes)
    this.#sender?.setNodes(nodes)
    this.#joined = nodes.filter((node) => !this.#allocator.reports.has(node))
    if (this.#isStarted) this.#reportNow()
  }

  /** Handles another node's message. Nodes that only store data and serve no clients send reports too. */
  receive(node: string, message: UsageMessage): void {
    const { reports } = this.#allocator
    const nowMs = this.#options.clock.monotonic()
    if ('resend' in message) {
      this.#sender?.resend(node, message.resend, nowMs)
      this.#reportNow()
    } else if ('query' in message) {
      const { query, tenant, clientId } = message
      this.#allocator.recount(tenant)
      this.flush()
      this.#exchange?.send(node, { response: query, user: clientId === null ? null : this.#userOf(tenant, clientId) })
    } else if ('response' in message) this.#queries?.receive(node, message)
    else if (!reports.receive(node, message, nowMs)) this.#exchange?.send(node, { resend: message.series })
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
      if (exceeded === undefined && labels++ >= this.#labelsMax) continue
      for (const resource of [...TOTALS, ...RATES]) {
        if (limitOf(use.limits!, resource) < Number.POSITIVE_INFINITY && !exceeded?.has(resource))
          sink.counter('flockmq_quota_exceeded_seconds_total', help, 0, { tenant, resource })
      }
    }
  }

  /** Sets the time of the next tick, and returns when the task must run next. */
  #planTick(tickMs: number = this.#allocator.tickMs): When {
    this.#isIdle = tickMs > TICK_MS
    this.#tickAtMs = nextMultiple(this.#options.clock.monotonic(), tickMs)
    return this.#nextRound()
  }

  #nextRound(): When {
    // A refill resumes waiting clients. On an aligned timer, their work would run back to back with the node's periodic
    // work, and delay other tenants for longer (benchmark: `isolation tls-storm`).
    return this.#allocator.hasWaiters ? WAITING_REFILL_MS : { atMs: this.#tickAtMs }
  }

  #tick(): When {
    const nowMs = this.#options.clock.monotonic()
    if (nowMs < this.#tickAtMs) {
      this.#allocator.refillWaiting(nowMs)
      return this.#nextRound()
    }
    this.#isIdle = false
    this.#recountStored()
    if (this.#allocator.tick(nowMs)) this.#sendReport(nowMs)
    return this.#planTick()
  }

  #recountStored(): void {
    for (const tenant of this.#stored?.changes() ?? []) this.#allocator.recount(tenant)
  }

  #sendReport(nowMs: number): void {
    const changes = this.#allocator.takeChanges()
    this.#sender?.send(changes, nowMs)
    if (this.#joined.length === 0 || this.#exchange === null) return
    // The other nodes may not have noticed that this one restarted, and their next heartbeat is up to a second away.
    for (const node of this.#joined) if (!this.#allocator.reports.has(node)) this.#exchange.send(node, { resend: null })
    this.#joined = []
  }

  /** Sends the changed usage ahead of the periodic report. Calls in one event loop iteration share a message. */
  #reportNow(): void {
    if (this.#sender !== null) this.#reports.wake(0)
  }

  #noteExceeded(tenant: TenantId, resource: Resource, limit: number): void {
    const name = this.#exceeded.has(tenant) || this.#exceeded.size < this.#labelsMax ? tenant : OTHER_TENANTS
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
