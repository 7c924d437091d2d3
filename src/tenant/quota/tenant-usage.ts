import type { TenantId } from '../../base/ids.ts'
import { GaugeQuota } from './gauge-quota.ts'
import { RateQuota } from './rate-quota.ts'
import { limitOf, type QuotaLimits, RATES, type RateName, type Resource, TOTALS, type TotalName } from './resources.ts'

/**
 * A tenant's publish rate quota is checked once per batch of messages, not for each message. Batches are kept small
 * enough that a tenant publishing at its full quota is checked at least this many times per second.
 */
const BATCHES_PER_SECOND = 50
/**
 * The assumed size of a small MQTT packet. It is used to estimate how many messages a tenant's byte rate quota allows.
 */
const PACKET_BYTES = 64

/** A publisher that is paused until its tenant is within its quotas again. */
export interface PausedPublisher {
  release(reason: 'tenant-rate'): void
}

/** One tenant's resource usage and remaining quota on this node. */
export class TenantQuotaUsage {
  readonly tenant: TenantId
  readonly totals: Readonly<Record<TotalName, GaugeQuota>>
  readonly rates: Readonly<Record<RateName, RateQuota>>
  /** True while the tenant is over a publish rate quota. Its publishers must then pause: see {@link hold}. */
  slowed = false
  /**
   * Maximum number of the tenant's messages that are processed between two quota checks. It is smaller for a lower
   * quota, so that one batch cannot overshoot the quota by much.
   */
  runMax = Number.POSITIVE_INFINITY
  /** The tenant's quota settings that are currently in effect. To change them, call {@link limit}. */
  limits: QuotaLimits | null = null
  /**
   * The names of the tenant's total quotas and rate quotas that have a finite limit. Periodic scans visit only these,
   * which is faster because most tenants have just one or two.
   */
  limitedTotals: readonly TotalName[] = []
  limitedRates: readonly RateName[] = []
  /** The number of consecutive periodic quota checks that found no activity of the tenant. */
  idle = 0
  /** The publishers that are paused because the tenant exceeds a rate quota, in arrival order. */
  readonly #held = new Set<PausedPublisher>()
  #memoryBytes = 0
  #memoryRound = 0
  #limited: RateQuota[] = []

  constructor(tenant: TenantId, reportNow: () => void, allows: (resource: Resource) => () => boolean) {
    this.tenant = tenant
    this.totals = record(TOTALS, (name) => new GaugeQuota(reportNow, allows(name)))
    this.rates = record(RATES, (name) => new RateQuota(allows(name)))
  }

  /**
   * Counts work that has already been done against a rate quota. If that exceeds the quota, the tenant's publishers are
   * paused.
   */
  charge(rate: RateQuota, amount: number): void {
    rate.used += amount
    rate.tokens -= amount
    if (rate.tokens >= 0) return
    rate.starved = true
    this.slowed = true
  }

  /** Counts published messages and their packet bytes against the tenant's inbound rate quotas. */
  receive(count: number, bytes: number): void {
    this.charge(this.rates.inboundMessagesPerSecond, count)
    this.charge(this.rates.inboundBytesPerSecond, bytes)
  }

  /**
   * Returns the first of the rate quotas `names` that the tenant has used up, or null. Use this for requests that
   * cannot wait for quota and must be refused instead.
   */
  spent(names: readonly RateName[]): RateName | null {
    for (const name of names) {
      const rate = this.rates[name]
      if (rate.tokens >= 0 && !rate.denied) continue
      rate.starved = rate.exceeded = true
      return name
    }
    return null
  }

  /**
   * Calls `done` once none of the rate quotas `names` is used up, synchronously if possible. Use this for messages that
   * were accepted earlier, and have no publisher to pause or refuse. `done` must charge the rates before it returns, or
   * all waiting callers are released together. It gets false if too many are waiting.
   */
  whenAvailable(names: readonly RateName[], done: (isAvailable: boolean) => void): void {
    const name = names.find((each) => this.rates[each].tokens <= 0)
    if (name === undefined) return done(true)
    const retry = (isGranted: boolean) => (isGranted ? this.whenAvailable(names, done) : done(false))
    this.rates[name].acquire(0, Number.POSITIVE_INFINITY, retry)
  }

  /** Pauses a publisher until the tenant is within its quotas. Publishers are resumed one at a time, in order. */
  hold(who: PausedPublisher): void {
    this.#held.add(who)
  }

  /** Removes a disconnected client from the publishers that are paused until the tenant is within its quotas. */
  release(who: PausedPublisher): void {
    this.#held.delete(who)
  }

  /**
   * Adds one client's memory use to its tenant's total. `round` numbers the periodic scan over all clients. A scan's
   * total counts against the tenant's quota once the next scan begins.
   */
  addMemory(bytes: number, round: number): void {
    if (round !== this.#memoryRound) {
      this.totals.sessionMemoryBytes.setOwn(this.#memoryBytes)
      this.#memoryBytes = 0
      this.#memoryRound = round
    }
    this.#memoryBytes += bytes
  }

  get held(): number {
    return this.#held.size
  }

  limit(limits: QuotaLimits, nodes: number): void {
    this.limits = limits
    for (const name of TOTALS) this.totals[name].setLimit(limitOf(limits, name), nodes)
    for (const name of RATES) {
      const rate = this.rates[name]
      const limit = limitOf(limits, name)
      if (limit === rate.limit) continue
      rate.limit = limit
      rate.setShare(limit / nodes)
    }
    const { limit: messagesMax } = this.rates.inboundMessagesPerSecond
    const bytesMax = this.rates.inboundBytesPerSecond.limit
    this.runMax = Math.max(
      1,
      Math.floor(Math.min(messagesMax / BATCHES_PER_SECOND, bytesMax / BATCHES_PER_SECOND / PACKET_BYTES)),
    )
    // List the rate quotas that must be checked. Include one whose limit was just removed if requests are still waiting
    // for it, because otherwise they would never be resumed.
    this.#limited = RATES.map((name) => this.rates[name]).filter(
      ({ limit, waiting }) => limit < Number.POSITIVE_INFINITY || waiting > 0,
    )
    this.limitedTotals = TOTALS.filter((name) => this.totals[name].limit < Number.POSITIVE_INFINITY)
    this.limitedRates = RATES.filter((name) => this.rates[name].limit < Number.POSITIVE_INFINITY)
  }

  get hasQuota(): boolean {
    return this.limitedRates.length > 0 || this.limitedTotals.length > 0
  }

  /** True if any publisher or request is waiting for quota. */
  get waits(): boolean {
    return this.#held.size > 0 || this.#limited.some(({ waiting }) => waiting > 0)
  }

  tick(): void {
    for (const rate of this.#limited) rate.tick()
  }

  fill(elapsedMs: number, nowMs: number): void {
    const rates = this.#limited
    for (let i = 0; i < rates.length; i++) rates[i]!.fill(elapsedMs, nowMs)
    if (this.slowed) this.#resumePublishers()
  }

  /**
   * Refreshes the throttle plugin's decision on whether the tenant may use each rate-limited resource. Requests that
   * are waiting for a resource are resumed if it is now allowed.
   */
  check(nowMs: number): void {
    for (const name of RATES) {
      const rate = this.rates[name]
      rate.check()
      if (rate.waiting === 0) continue
      rate.tick()
      rate.fill(0, nowMs)
    }
    this.slowed ||= PUBLISH_RATES.some((name) => this.rates[name].denied)
  }

  /**
   * Resumes the publishers that were paused by a rate quota, in order. Each one uses quota immediately, so the quota
   * may run out before the next one resumes.
   */
  #resumePublishers(): void {
    this.slowed = PUBLISH_RATES.some((name) => this.rates[name].tokens < 0 || this.rates[name].denied)
    for (const next of this.#held) {
      if (this.slowed) return
      this.#held.delete(next)
      next.release('tenant-rate')
    }
  }
}

/** Looks up a tenant's quota usage on this node. */
export interface QuotaIndex {
  of(tenant: TenantId): TenantQuotaUsage
}

const sharedUsage = new TenantQuotaUsage(
  '' as TenantId,
  () => {},
  () => () => true,
)

/** A tenant quota lookup that enforces no limits: it returns the same unlimited usage object for every tenant. */
export const NO_QUOTAS: QuotaIndex = { of: () => sharedUsage }

/** Returns the rate quotas that a message is charged to when it is retained, or copied to queues and streams. */
export function storageRates(isRetained: boolean, isCopied: boolean): RateName[] {
  const rates: RateName[] = isCopied ? ['persistentFanoutBytesPerSecond'] : []
  if (isRetained) rates.push('retainSetsPerSecond', 'retainSetBytesPerSecond')
  return rates
}

/** Returns the rate quotas that a new publish must be within. */
export function publishRates(isRetained: boolean): RateName[] {
  return ['inboundMessagesPerSecond', 'inboundBytesPerSecond', ...storageRates(isRetained, true)]
}

/** A tenant's publishers are paused while it exceeds any of these. */
const PUBLISH_RATES = publishRates(true)

function record<Name extends string, Value>(names: readonly Name[], make: (name: Name) => Value): Record<Name, Value> {
  return Object.fromEntries(names.map((name) => [name, make(name)])) as Record<Name, Value>
}
