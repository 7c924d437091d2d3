import { heapCapacity } from '../../base/collections/capacity.ts'
import { nextMultiple } from '../../base/time/next-multiple.ts'
import type { TenantId } from '../../domain/ids.ts'
import { ReceivedReports } from './received-reports.ts'
import { limitOf, type QuotaLimits, type Resource, STORED, type StoredUsage, type TotalName } from './resources.ts'
import { fairShare } from './shares.ts'
import { type QuotaNode, TenantQuotaUsage } from './tenant-usage.ts'
import type { ResourceUsage } from './usage-messages.ts'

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
  /** Requests that the changed usage be sent to the other nodes now, ahead of the next periodic report. */
  reportNow(): void
  /** Requests a tick within {@link TICK_MS}, because a tenant has become active. */
  tickSoon(): void
  /** True if an idle tenant's limits can change unnoticed, so that stored data must be reported whatever they are. */
  reportsAllStored?: boolean
  /** Returns the monotonic time. */
  nowMs(): number
  /** Returns the tenant's quota usage in the ranges that this node leads. Absent if the node has no ranges. */
  storedOf?(tenant: TenantId): StoredUsage
}

/** The interval in ms at which the token buckets of tenant rate limits are refilled. */
export const TICK_MS = 50
/**
 * While clients are waiting for a rate limit, the token buckets are refilled more often than usual: at this interval,
 * in ms. Smaller refills release smaller bursts, which delay other tenants less.
 */
export const WAITING_REFILL_MS = 10
/** Each node may use a share of a tenant's cluster-wide quotas. The shares are recomputed at this interval, in ms. */
const REALLOCATE_MS = 250
/** Interval at which an active tenant's rates are measured and its refusals reported. */
const CHECK_MS = 1_000
const THROTTLE_POLL_MS = 100
/**
 * A node reports its usage of a quota only if that usage exceeds `quota / nodes / REPORT_THRESHOLD_DIVISOR`. Less needs
 * no report, because every node is always granted at least that much. For a total, the usage of all nodes counts, so a
 * total near its limit is exact.
 */
const REPORT_THRESHOLD_DIVISOR = 40
/**
 * A tenant's quota is multiplied by this factor before it is divided among the nodes. Otherwise the tenant could never
 * reach its quota, because some nodes always leave part of their share unused.
 */
const OVERBOOKED = 1.02
/** A tenant's quota state is discarded when it has been idle and held nothing for this long. */
const UNUSED_MS = 10_000
/** Above this many unused tenants, the oldest are discarded early. Each takes about 4 KB. */
const UNUSED_MAX = 10_000

/**
 * Tracks the usage of all tenants on this node, and computes this node's share of each quota. A pure state machine.
 * A tick visits only the active tenants: those that have used a rate, or been refused, in the last second or two.
 *
 * Nodes report changes of their demand to each other four times per second. Nodes that have the same reports compute
 * shares that add up to the quota. There is no coordinator and reports lag, so a quota is accurate to about 10 %.
 */
export class QuotaAllocator implements QuotaNode {
  readonly #options: QuotaAllocatorOptions
  readonly #uses = new Map<TenantId, TenantQuotaUsage>()
  readonly uses: ReadonlyMap<TenantId, TenantQuotaUsage> = this.#uses
  readonly reports = new ReceivedReports((tenant) => this.#addOthers(tenant))
  /** The other live nodes that accept clients. */
  #others: readonly string[] = []
  readonly #active = new Set<TenantQuotaUsage>()
  /** The active tenants whose clients were being delayed by a rate limit at the last tick. */
  readonly #waiting = new Set<TenantQuotaUsage>()
  /** The tenants whose usage may have changed since {@link takeChanges}. */
  readonly #changed = new Set<TenantQuotaUsage>()
  /** The time since which each tenant has been unused, oldest first. */
  readonly #unused = new Map<TenantQuotaUsage, number>()
  #nowMs = 0
  #reallocatedAtMs: number
  #polledAtMs = 0

  constructor(options: QuotaAllocatorOptions) {
    this.#options = options
    this.#reallocatedAtMs = options.nowMs()
  }

  of(tenant: TenantId): TenantQuotaUsage {
    return this.#uses.get(tenant) ?? this.#track(new TenantQuotaUsage(tenant, this))
  }

  /** Call this after the tenant's limits change, or after its data changes in a range that this node leads. */
  recount(tenant: TenantId): void {
    const known = this.#uses.get(tenant)
    if (known !== undefined) {
      this.#renewLimits(known)
      return this.#addStored(known)
    }
    const stored = this.#options.storedOf?.(tenant)
    if (stored === undefined || STORED.every((name) => stored[name] === 0)) return
    if (this.#options.reportsAllStored) return void this.of(tenant)
    const limits = this.#options.limitsOf(tenant)
    // Track a tenant that has a storage quota, even if none of its clients are connected to this node. Other nodes
    // enforce the quota, and they need this node to report how much of the tenant's data it stores.
    if (STORED.some((name) => stored[name] > 0 && limitOf(limits, name) < Number.POSITIVE_INFINITY)) this.of(tenant)
  }

  /**
   * Sets the list of the other live nodes that accept clients. Each tenant's quotas are divided among those nodes and
   * this one.
   */
  setOthers(others: readonly string[]): void {
    const before = this.#others
    this.#others = others
    for (const node of before) if (!others.includes(node)) this.reports.drop(node)
    if (others.length === before.length) return
    for (const use of this.#uses.values()) {
      use.limit(use.limits!)
      this.#changed.add(use)
    }
  }

  get nodes(): number {
    return this.#others.length + 1
  }

  /** How often {@link tick} must be called: less often than {@link TICK_MS} while all tenants are idle. */
  get tickMs(): number {
    return this.#active.size > 0 ? TICK_MS : REALLOCATE_MS
  }

  /** Call this every {@link tickMs}. Returns true when it is time to {@link takeChanges} and send them. */
  tick(nowMs: number): boolean {
    this.#nowMs = nowMs
    if (this.#options.allows !== null && nowMs >= nextMultiple(this.#polledAtMs, THROTTLE_POLL_MS)) {
      this.#polledAtMs = nowMs
      for (const use of this.#active) use.checkThrottle()
    }
    const reportDue = nowMs >= nextMultiple(this.#reallocatedAtMs, REALLOCATE_MS)
    if (reportDue) {
      this.reports.dropStale(this.#others, nowMs)
      this.#reallocate(nowMs)
      this.#discardUnused(nowMs)
    }
    this.#waiting.clear()
    for (const use of this.#active) {
      for (const rate of use.usedRates) rate.tick()
      use.fill(nowMs)
      if (use.waits) this.#waiting.add(use)
      if (nowMs - use.checkedAtMs > CHECK_MS - TICK_MS / 2) this.#check(use, nowMs)
    }
    return reportDue
  }

  /** True if clients are waiting for quota, so that {@link refillWaiting} should be called before the next tick. */
  get hasWaiters(): boolean {
    return this.#waiting.size > 0
  }

  /** Refills the token buckets of the tenants whose clients are waiting. */
  refillWaiting(nowMs: number): void {
    for (const use of this.#waiting) use.fill(nowMs)
  }

  /** Returns the usage and demand of the tenants for which they may have changed since the last call. */
  takeChanges(): [TenantId, ResourceUsage][] {
    const changes: [TenantId, ResourceUsage][] = []
    const nowMs = this.#options.nowMs()
    for (const use of this.#changed) {
      if (this.#uses.get(use.tenant) !== use) continue
      changes.push([use.tenant, this.#reportOf(use)])
      this.#unused.delete(use)
      if (use.isUnused) this.#unused.set(use, nowMs)
    }
    this.#changed.clear()
    return changes
  }

  /** Brings an idle tenant's shares and buckets up to date, and includes it in the ticks. */
  activated(use: TenantQuotaUsage): void {
    const nowMs = this.#options.nowMs()
    this.#nowMs = nowMs
    // A client that has waited long for admission can still refer to discarded state.
    if (!this.#uses.has(use.tenant)) this.#track(use)
    this.#active.add(use)
    use.checkedAtMs = nowMs - (nowMs % TICK_MS)
    this.#renewLimits(use)
    if (use.limitedRates.length > 0) this.#share(use, this.reports.fresh(this.#others, nowMs))
    use.checkThrottle()
    use.fill(nowMs)
    this.#options.tickSoon()
  }

  usageChanged(use: TenantQuotaUsage, isUrgent: boolean): void {
    this.#changed.add(use)
    if (isUrgent) this.#options.reportNow()
  }

  usedElsewhere(tenant: TenantId, name: TotalName): number {
    return this.reports.sum(tenant, name)
  }

  /**
   * Returns a function that asks the throttle plugin whether a tenant may use a resource. It caches the answer briefly,
   * so that the plugin is never called per message.
   */
  throttleOf(tenant: TenantId, resource: Resource): () => boolean {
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

  #track(use: TenantQuotaUsage): TenantQuotaUsage {
    this.#uses.set(use.tenant, use)
    this.#renewLimits(use)
    this.#addOthers(use.tenant)
    this.#addStored(use)
    return use
  }

  #renewLimits(use: TenantQuotaUsage): void {
    const limits = this.#options.limitsOf(use.tenant)
    if (limits === use.limits) return
    use.limit(limits)
    this.#changed.add(use)
  }

  /** Omits amounts that are negligible compared with the limit. */
  #reportOf(use: TenantQuotaUsage): ResourceUsage {
    const usage: { [resource in Resource]?: number } = {}
    const factor = this.nodes * REPORT_THRESHOLD_DIVISOR
    for (const total of use.usedTotals) {
      const own = total.markReported()
      const isForced = this.#options.reportsAllStored && STORED.some((name) => name === total.name)
      if (own > 0 && (isForced || (own + total.others) * factor > total.limit)) usage[total.name] = own
    }
    for (const { name, limit, wanted } of use.usedRates) {
      if (wanted * factor > limit) usage[name] = Math.round(wanted * 100) / 100
    }
    return usage
  }

  #reallocate(nowMs: number): void {
    const elapsedMs = nowMs - this.#reallocatedAtMs
    this.#reallocatedAtMs = nowMs
    const reports = this.reports.fresh(this.#others, nowMs)
    for (const use of this.#active) {
      if (use.limitedRates.length === 0) continue
      // Every node calculates for itself how a tenant's quota is divided among the nodes. The results agree only if all
      // nodes use the same numbers. So the shares come from the demand that this node last reported, not its current one.
      this.#share(use, reports)
      for (const rate of use.usedRates) {
        if (rate.limit < Number.POSITIVE_INFINITY) rate.estimateDemand(elapsedMs, rate.limit / this.nodes)
      }
      this.#changed.add(use)
    }
  }

  #share(use: TenantQuotaUsage, reports: readonly ReadonlyMap<string, ResourceUsage>[]): void {
    const given = this.nodes === 1 ? 1 : ((reports.length + 1) / this.nodes) * OVERBOOKED
    for (const rate of use.usedRates) {
      if (rate.limit === Number.POSITIVE_INFINITY) continue
      const wanted = [rate.wanted, ...reports.map((report) => report.get(use.tenant)?.[rate.name] ?? 0)]
      rate.setShare(fairShare(rate.limit * given, wanted, 0))
    }
  }

  /** Measures an active tenant's rates and reports its refusals. Without any, the tenant becomes idle. */
  #check(use: TenantQuotaUsage, nowMs: number): void {
    this.#renewLimits(use)
    for (const total of use.usedTotals) total.ageClaims()
    for (const rate of use.usedRates) rate.measure(nowMs - use.checkedAtMs)
    use.checkedAtMs = nowMs
    const exceeded = [...use.usedTotals, ...use.usedRates].filter((quota) => quota.exceeded)
    for (const quota of exceeded) {
      quota.exceeded = false
      this.#options.exceeded(use.tenant, quota.name, quota.limit)
    }
    if (exceeded.length > 0 || use.waits || use.usedTotals.some(({ hasClaims }) => hasClaims)) return
    if (use.usedRates.some(({ perSecond }) => perSecond > 0)) return
    for (const rate of use.usedRates) rate.wanted = 0
    use.isActive = false
    this.#active.delete(use)
    this.#changed.add(use)
  }

  #discardUnused(nowMs: number): void {
    for (const [use, sinceMs] of this.#unused) {
      if (nowMs - sinceMs < UNUSED_MS && this.#unused.size <= heapCapacity(UNUSED_MAX)) return
      this.#unused.delete(use)
      if (use.isUnused && !this.#changed.has(use)) this.#uses.delete(use.tenant)
    }
  }

  #addStored(use: TenantQuotaUsage): void {
    const stored = this.#options.storedOf?.(use.tenant)
    if (stored === undefined) return
    for (const name of STORED) {
      if (stored[name] !== 0 || use.usedTotals.some((total) => total.name === name))
        use.totals[name].setStored(stored[name])
    }
  }

  #addOthers(tenant: TenantId): void {
    for (const total of this.#uses.get(tenant)?.usedTotals ?? []) total.setOthers(this.reports.sum(tenant, total.name))
  }
}

function always(): boolean {
  return true
}
