import type { TenantId } from '../../base/ids.ts'
import { nextMultiple } from '../../base/next-multiple.ts'
import { limitOf, type QuotaLimits, RATES, type Resource, STORED, type StoredUsage, TOTALS } from './resources.ts'
import { fairShare } from './shares.ts'
import { TenantQuotaUsage } from './tenant-usage.ts'

export interface QuotaAllocatorOptions {
  /** Returns the tenant's settings. The object stays the same until a value changes. */
  limitsOf(tenant: TenantId): QuotaLimits
  /** Asks the throttle plugin whether the tenant may use more of a resource. Null if there is no such plugin. */
  allows: ((tenant: TenantId, resource: Resource) => boolean) | null
  /**
   * Reports that a tenant has hit a quota. The periodic check calls it for each resource whose limit refused or delayed
   * a request since the previous check.
   */
  exceeded(tenant: TenantId, resource: Resource, limit: number): void
  /** Requests that the tenant's quota usage be sent to the other nodes now, ahead of the next periodic report. */
  reportNow(tenant: TenantId): void
  /** Returns the tenant's quota usage in the ranges that this node leads. Absent if the node has no ranges. */
  storedOf?(tenant: TenantId): StoredUsage
}

/**
 * One tenant's usage on a node: the amount held of each resource with a total quota, and the demand per second for each
 * with a rate quota.
 */
type ResourceUsage = { [resource in Resource]?: number }

/** The quota usage and demand that a node reports to the other nodes, by tenant. */
export type Report = { readonly [tenant: string]: Readonly<ResourceUsage> }

/** The interval in ms at which the token buckets of tenant rate limits are refilled. */
export const TICK_MS = 50
/**
 * While clients are waiting for a rate limit, the token buckets are refilled more often than usual: at this interval,
 * in ms. Smaller refills release smaller bursts, which delay other tenants less.
 */
export const WAITING_REFILL_MS = 10
/** Each node may use a share of a tenant's cluster-wide quotas. The shares are recomputed at this interval, in ms. */
const REALLOCATE_MS = 250
/**
 * Interval in ms at which every tenant is checked for changed quota limits. The plugin that can throttle tenants is
 * polled at the shorter interval below.
 */
const SCAN_MS = 1_000
const THROTTLE_POLL_MS = 100
/**
 * Number of tenants whose quotas are checked per timer tick; checking them takes about 0.1 ms. More are checked if that
 * is needed to cover all tenants within {@link SCAN_MS}.
 */
const SCAN_SLICE = 64
/** A live node that has sent no usage report for this long is assumed to use an equal share of each quota. */
const REPORT_STALE_MS = 3_000
/**
 * A node reports its usage of a quota only if that usage exceeds `quota / nodes / REPORT_THRESHOLD_DIVISOR`. Less needs
 * no report, because every node is always granted at least that much.
 */
const REPORT_THRESHOLD_DIVISOR = 40
/**
 * A tenant's quota is multiplied by this factor before it is divided among the nodes. Otherwise the tenant could never
 * reach its quota, because some nodes always leave part of their share unused.
 */
const OVERBOOKED = 1.02
/** A tenant's quota state is discarded after this many consecutive periodic scans without activity. */
const IDLE_MAX = 10

/**
 * Tracks the usage of all tenants on this node, and computes this node's share of each quota. A pure state machine.
 *
 * Nodes report their demand to each other four times per second, or once per second if there is none. Nodes that have
 * the same reports compute shares that add up to the quota. There is no coordinator and reports lag, so a quota is
 * accurate to about 10 %.
 */
export class QuotaAllocator {
  readonly #options: QuotaAllocatorOptions
  readonly #uses = new Map<TenantId, TenantQuotaUsage>()
  readonly uses: ReadonlyMap<TenantId, TenantQuotaUsage> = this.#uses
  /** The latest usage report of each other node. */
  readonly #reports = new Map<string, { atMs: number; report: Report }>()
  /** The other live nodes that accept clients. */
  #others: readonly string[] = []
  /**
   * The tenants whose clients were being delayed by a rate limit at the last check. `#refilledAtMs` is when the token
   * buckets of these tenants were last refilled.
   */
  readonly #waiting = new Set<TenantQuotaUsage>()
  #refilledAtMs = 0
  #nowMs = 0
  #reallocatedAtMs = 0
  #scanAtMs = 0
  /**
   * The progress of the periodic scan over all tenants, or null between scans. `rest` yields the tenants that are still
   * to be visited, and `seen` counts those already visited. `elapsedMs` is the time since the previous scan.
   */
  #scan: { rest: Iterator<TenantQuotaUsage>; seen: number; elapsedMs: number } | null = null
  #polledAtMs = 0

  constructor(options: QuotaAllocatorOptions) {
    this.#options = options
  }

  of(tenant: TenantId): TenantQuotaUsage {
    const known = this.#uses.get(tenant)
    if (known !== undefined) return known
    const use = new TenantQuotaUsage(
      tenant,
      () => this.#options.reportNow(tenant),
      (name) => this.#cachedThrottle(tenant, name),
    )
    use.limit(this.#options.limitsOf(tenant), this.#nodes)
    this.#uses.set(tenant, use)
    this.#addOthers(use)
    this.#addStored(use)
    return use
  }

  /**
   * Recounts a tenant's stored data against its quotas. Call it after the tenant's limits change, or after the tenant's
   * data changes in a range that this node leads.
   */
  storedChanged(tenant: TenantId): void {
    const known = this.#uses.get(tenant)
    if (known !== undefined) return this.#addStored(known)
    const limits = this.#options.limitsOf(tenant)
    // Track a tenant that has a storage quota, even if none of its clients are connected to this node. Other nodes
    // enforce the quota, and they need this node to report how much of the tenant's data it stores.
    if (STORED.some((name) => limitOf(limits, name) < Number.POSITIVE_INFINITY)) this.of(tenant)
  }

  /**
   * Sets the list of the other live nodes that accept clients. Each tenant's quotas are divided among those nodes and
   * this one.
   */
  setOthers(others: readonly string[]): void {
    const gone = this.#others.filter((node) => !others.includes(node))
    for (const node of gone) this.#reports.delete(node)
    this.#others = others
    for (const use of this.#uses.values()) {
      use.limit(use.limits!, this.#nodes)
      this.#addOthers(use)
    }
  }

  /**
   * Records another node's report of how much of their quotas the tenants use there. Nodes that only store data and
   * serve no clients send such reports too.
   * @param whole true if the report replaces the node's previous one; false if it updates only the tenants that it
   * lists
   */
  receiveReport(node: string, report: Report, whole: boolean, nowMs: number): void {
    const before = this.#reports.get(node)?.report ?? {}
    this.#reports.set(node, { atMs: nowMs, report: whole ? report : { ...before, ...report } })
    for (const tenant of new Set([...(whole ? Object.keys(before) : []), ...Object.keys(report)])) {
      const use = this.#uses.get(tenant as TenantId)
      if (use !== undefined) this.#addOthers(use)
    }
  }

  /** How often {@link tick} must be called: less often than {@link TICK_MS} while no tenant on this node has a quota. */
  get tickMs(): number {
    if (this.#options.allows !== null || this.#scan !== null) return TICK_MS
    for (const use of this.#uses.values()) if (use.hasQuota || use.waits) return TICK_MS
    return REALLOCATE_MS
  }

  /** Call this when {@link tickMs} has shortened between two ticks, so that the next refill counts from now. */
  resume(nowMs: number): void {
    if (this.#nowMs !== 0) this.#nowMs = nowMs
  }

  /** Call this every {@link tickMs}. Returns true when it is time to send a {@link report} to the other nodes. */
  tick(nowMs: number): boolean {
    const elapsedMs = this.#nowMs === 0 ? 0 : nowMs - this.#nowMs
    if (elapsedMs === 0) this.#reallocatedAtMs = this.#scanAtMs = nowMs
    this.#nowMs = nowMs
    if (this.#options.allows !== null && nowMs >= nextMultiple(this.#polledAtMs, THROTTLE_POLL_MS)) {
      this.#polledAtMs = nowMs
      for (const use of this.#uses.values()) use.check(nowMs)
    }
    const reportDue = nowMs >= nextMultiple(this.#reallocatedAtMs, REALLOCATE_MS)
    if (reportDue) this.#reallocate(nowMs)
    for (const use of this.#uses.values()) {
      use.tick()
      use.fill(this.#waiting.delete(use) ? nowMs - this.#refilledAtMs : elapsedMs, nowMs)
      if (use.waits) this.#waiting.add(use)
    }
    this.#refilledAtMs = nowMs
    this.#scanSome(nowMs)
    return reportDue
  }

  /** True if clients are waiting for quota, so that {@link refillWaiting} should be called before the next tick. */
  get hasWaiters(): boolean {
    return this.#waiting.size > 0
  }

  /**
   * Refills the rate limit token buckets of tenants whose clients are waiting, for the time elapsed since the last
   * refill.
   */
  refillWaiting(nowMs: number): void {
    for (const use of this.#waiting) use.fill(nowMs - this.#refilledAtMs, nowMs)
    this.#refilledAtMs = nowMs
  }

  /**
   * Returns this node's usage of and demand for each tenant's quotas, omitting amounts that are negligible compared
   * with the limit.
   */
  report(): Report {
    const report: Record<string, ResourceUsage> = {}
    for (const use of this.#uses.values()) {
      const lines = this.reportOf(use)
      if (Object.keys(lines).length > 0) report[use.tenant] = lines
    }
    return report
  }

  reportOf(use: TenantQuotaUsage): ResourceUsage {
    const lines: ResourceUsage = {}
    const nodes = this.#nodes
    for (const name of use.limitedTotals) {
      const total = use.totals[name]
      if (total.markReported() * nodes * REPORT_THRESHOLD_DIVISOR > total.limit) lines[name] = total.own
    }
    for (const name of use.limitedRates) {
      const { limit, wanted } = use.rates[name]
      if (wanted * nodes * REPORT_THRESHOLD_DIVISOR > limit) lines[name] = Math.round(wanted * 100) / 100
    }
    return lines
  }

  get #nodes(): number {
    return this.#others.length + 1
  }

  #reallocate(nowMs: number): void {
    const elapsedMs = nowMs - this.#reallocatedAtMs
    this.#reallocatedAtMs = nowMs
    this.#dropStaleReports(nowMs)
    const reports = this.#others.flatMap((node) => {
      const received = this.#reports.get(node)
      return received !== undefined && nowMs - received.atMs < REPORT_STALE_MS ? [received.report] : []
    })
    const reportedFraction = (reports.length + 1) / this.#nodes
    const given = this.#others.length === 0 ? 1 : reportedFraction * OVERBOOKED
    for (const use of this.#uses.values()) {
      if (use.limitedRates.length === 0) continue
      const lines = reports.map((report) => report[use.tenant])
      for (const name of use.limitedRates) {
        const rate = use.rates[name]
        // Every node calculates for itself how a tenant's quota is divided among the nodes. The results agree only if
        // all nodes use the same numbers. So use the demand that this node last reported to the others, not its current
        // demand.
        const wanted = [rate.wanted, ...lines.map((line) => line?.[name] ?? 0)]
        rate.setShare(fairShare(rate.limit * given, wanted, 0))
        rate.estimateDemand(elapsedMs, rate.limit / this.#nodes)
      }
    }
  }

  #scanSome(nowMs: number): void {
    if (this.#scan === null) {
      if (nowMs < nextMultiple(this.#scanAtMs, SCAN_MS)) return
      this.#scan = { rest: this.#uses.values(), seen: 0, elapsedMs: nowMs - this.#scanAtMs }
      this.#scanAtMs = nowMs
    }
    const scan = this.#scan
    const part = (nowMs - this.#scanAtMs + 2 * TICK_MS) / SCAN_MS
    const until = part >= 1 ? Number.POSITIVE_INFINITY : Math.max(scan.seen + SCAN_SLICE, this.#uses.size * part)
    for (; scan.seen < until; scan.seen++) {
      const next = scan.rest.next()
      if (next.done) {
        this.#scan = null
        return
      }
      this.#scanTenant(next.value, scan.elapsedMs)
    }
  }

  #scanTenant(use: TenantQuotaUsage, elapsedMs: number): void {
    const { tenant } = use
    const limits = this.#options.limitsOf(tenant)
    if (limits !== use.limits) use.limit(limits, this.#nodes)
    let quiet = use.held === 0
    for (const name of TOTALS) {
      const total = use.totals[name]
      total.ageClaims()
      quiet &&= total.own === 0
      if (total.exceeded) this.#options.exceeded(tenant, name, total.limit)
      total.exceeded = false
    }
    for (const name of RATES) {
      const rate = use.rates[name]
      rate.measure(elapsedMs)
      quiet &&= rate.perSecond === 0 && rate.waiting === 0
      if (rate.exceeded) this.#options.exceeded(tenant, name, rate.limit)
      rate.exceeded = false
    }
    use.idle = quiet ? use.idle + 1 : 0
    if (use.idle > IDLE_MAX) this.#uses.delete(tenant)
  }

  /**
   * Drops outdated quota usage reports from nodes that store data but serve no clients. When such a node fails, other
   * nodes take over its ranges and report the same data. Keeping its report would count that data twice.
   */
  #dropStaleReports(nowMs: number): void {
    for (const [node, { atMs }] of this.#reports) {
      if (nowMs - atMs < REPORT_STALE_MS || this.#others.includes(node)) continue
      this.#reports.delete(node)
      for (const use of this.#uses.values()) this.#addOthers(use)
    }
  }

  #addStored(use: TenantQuotaUsage): void {
    const stored = this.#options.storedOf?.(use.tenant)
    if (stored !== undefined) for (const name of STORED) use.totals[name].setStored(stored[name])
  }

  #addOthers(use: TenantQuotaUsage): void {
    for (const name of TOTALS) {
      let sum = 0
      for (const { report } of this.#reports.values()) sum += report[use.tenant]?.[name] ?? 0
      use.totals[name].setOthers(sum)
    }
  }

  /**
   * Returns a function that asks the throttle plugin whether a tenant may use a resource. It caches the answer briefly,
   * so that the plugin is never called per message.
   */
  #cachedThrottle(tenant: TenantId, resource: Resource): () => boolean {
    const { allows } = this.#options
    if (allows === null) return always
    let askedAtMs = Number.NEGATIVE_INFINITY
    let allowed = true
    return () => {
      if (this.#nowMs - askedAtMs >= THROTTLE_POLL_MS) {
        askedAtMs = this.#nowMs
        allowed = allows(tenant, resource)
      }
      return allowed
    }
  }
}

function always(): boolean {
  return true
}
