import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../domain/ids.ts'
import { GaugeQuota } from './gauge-quota.ts'
import { lazyRecords } from './lazy-record.ts'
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

/** What a tenant's quotas need from the node. All tenants share one. */
export interface QuotaNode {
  /** The number of processes that share each quota. */
  readonly nodes: number
  /** Called when an idle tenant uses a quota. */
  activated(use: TenantQuotaUsage): void
  usageChanged(use: TenantQuotaUsage, isUrgent: boolean): void
  usedElsewhere(tenant: TenantId, name: TotalName): number
  /** Returns a function that asks the throttle plugin whether the tenant may use the resource. */
  throttleOf(tenant: TenantId, resource: Resource): () => boolean
}

const ALONE: QuotaNode = {
  nodes: 1,
  activated: () => {},
  usageChanged: () => {},
  usedElsewhere: () => 0,
  throttleOf: () => () => true,
}

/** One tenant's resource usage and remaining quota on this node. */
export class TenantQuotaUsage {
  static readonly #newTotals = lazyRecords(TOTALS, (use: TenantQuotaUsage, name) => use.#createTotal(name))
  static readonly #newRates = lazyRecords(RATES, (use: TenantQuotaUsage, name) => use.#createRate(name))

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
  /** The members of {@link totals} and {@link rates} that have been read. The others do not exist yet. */
  usedTotals: readonly GaugeQuota[] = []
  usedRates: readonly RateQuota[] = []
  /** The names of the tenant's rate quotas that have a finite limit. */
  limitedRates: readonly RateName[] = []
  /** True from a use of a quota until a periodic check finds none. Timers visit only active tenants. */
  isActive = false
  /** The monotonic time of the last periodic check. */
  checkedAtMs = 0
  #filledAtMs = 0
  /** The bytes that the tenant's connections in this process have read ahead. */
  readAheadBytes = 0
  readonly #node: QuotaNode
  /** The publishers that are paused because the tenant exceeds a rate quota, in arrival order. */
  #held: Set<PausedPublisher> | null = null
  /** During {@link asBatch}, the rates that were not used up at its start. */
  overdrawable: readonly RateName[] | null = null

  constructor(tenant: TenantId, node: QuotaNode = ALONE) {
    this.tenant = tenant
    this.#node = node
    this.totals = TenantQuotaUsage.#newTotals(this)
    this.rates = TenantQuotaUsage.#newRates(this)
  }

  activate(): void {
    if (this.isActive) return
    this.isActive = true
    this.#node.activated(this)
  }

  usageChanged(isUrgent: boolean): void {
    this.#node.usageChanged(this, isUrgent)
  }

  /**
   * Counts work that has already been done against a rate quota. If that exceeds the quota, the tenant's publishers are
   * paused.
   */
  charge(rate: RateQuota, amount: number): void {
    this.activate()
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
  spent(names: readonly RateName[], overdrawable = this.overdrawable): RateName | null {
    this.activate()
    for (const name of names) {
      const rate = this.rates[name]
      const floor = overdrawable?.includes(name) ? -rate.limit : 0
      if (rate.tokens >= floor && !rate.denied) continue
      rate.starved = rate.exceeded = true
      return name
    }
    return null
  }

  /** Returns the error for a request that a used-up rate refuses. */
  refusal(name: RateName): BrokerError {
    return new BrokerError('QUOTA_EXCEEDED', `tenant "${this.tenant}" has exceeded its quota ${name}; retry later`)
  }

  /**
   * Runs `admit`, which admits the messages of one batch synchronously. A batch cannot wait for this node's share to
   * grow, so it may overdraw each rate by one second of the whole quota. Later publishes repay that.
   */
  asBatch<Result>(admit: () => Result): Result {
    this.activate()
    this.overdrawable = PUBLISH_RATES.filter((name) => this.rates[name].tokens >= 0)
    try {
      return admit()
    } finally {
      this.overdrawable = null
    }
  }

  /**
   * Calls `done` once none of the rate quotas `names` is used up, synchronously if possible. Use this for messages that
   * were accepted earlier, and have no publisher to pause or refuse. `done` must charge the rates before it returns, or
   * all waiting callers are released together. It gets false if too many are waiting.
   */
  whenAvailable(names: readonly RateName[], done: (isAvailable: boolean) => void): void {
    this.activate()
    const name = names.find((each) => this.rates[each].tokens <= 0)
    if (name === undefined) return done(true)
    const retry = (isGranted: boolean) => (isGranted ? this.whenAvailable(names, done) : done(false))
    this.rates[name].acquire(0, Number.POSITIVE_INFINITY, retry)
  }

  /** Pauses a publisher until the tenant is within its quotas. Publishers are resumed one at a time, in order. */
  hold(who: PausedPublisher): void {
    this.activate()
    this.#held ??= new Set()
    this.#held.add(who)
  }

  /** Removes a disconnected client from the publishers that are paused until the tenant is within its quotas. */
  release(who: PausedPublisher): void {
    this.#held?.delete(who)
  }

  /** Connections that wait may read ahead in a quarter of the memory quota, so that being slowed causes no refusals. */
  get mayReadAhead(): boolean {
    return this.readAheadBytes < this.totals.sessionMemoryBytes.limit / 4 / this.#node.nodes
  }

  get held(): number {
    return this.#held?.size ?? 0
  }

  /** Applies new limits, or the same ones after the number of nodes has changed. */
  limit(limits: QuotaLimits): void {
    const { nodes } = this.#node
    for (const total of this.usedTotals) total.setLimit(limitOf(limits, total.name), nodes)
    if (limits === this.limits) return
    this.limits = limits
    for (const rate of this.usedRates) rate.setLimit(limitOf(limits, rate.name), nodes)
    const messagesMax = limitOf(limits, 'inboundMessagesPerSecond')
    const bytesMax = limitOf(limits, 'inboundBytesPerSecond')
    this.runMax = Math.max(
      1,
      Math.floor(Math.min(messagesMax / BATCHES_PER_SECOND, bytesMax / BATCHES_PER_SECOND / PACKET_BYTES)),
    )
    this.limitedRates = RATES.filter((name) => limitOf(limits, name) < Number.POSITIVE_INFINITY)
  }

  /** True if any publisher or request is waiting for quota. */
  get waits(): boolean {
    return this.held > 0 || this.usedRates.some(({ waiting }) => waiting > 0)
  }

  /** True if the tenant is idle and holds nothing on this node. */
  get isUnused(): boolean {
    return !this.isActive && this.usedTotals.every(({ own }) => own === 0)
  }

  /** Refills the buckets for the time since the last refill, and resumes what waits for them. */
  fill(nowMs: number): void {
    const elapsedMs = Math.max(0, nowMs - this.#filledAtMs)
    this.#filledAtMs = nowMs
    for (const rate of this.usedRates) rate.fill(elapsedMs, nowMs)
    if (this.slowed || this.held > 0) this.#resumePublishers()
  }

  /** Refreshes the throttle plugin's decision on whether the tenant may use each rate-limited resource. */
  checkThrottle(): void {
    for (const rate of this.usedRates) rate.check()
    this.slowed ||= this.usedRates.some(pausesPublishers)
  }

  /**
   * Resumes the publishers that were paused by a rate quota, in order. Each one uses quota immediately, so the quota
   * may run out before the next one resumes.
   */
  #resumePublishers(): void {
    this.slowed = this.usedRates.some(pausesPublishers)
    for (const next of this.#held ?? []) {
      if (this.slowed) return
      this.release(next)
      next.release('tenant-rate')
    }
  }

  #createTotal(name: TotalName): GaugeQuota {
    const total = new GaugeQuota(name, this, this.#node.throttleOf(this.tenant, name))
    if (this.limits !== null) total.setLimit(limitOf(this.limits, name), this.#node.nodes)
    total.setOthers(this.#node.usedElsewhere(this.tenant, name))
    // Unlike `push`, `concat` allocates no spare slots.
    this.usedTotals = this.usedTotals.concat(total)
    return total
  }

  #createRate(name: RateName): RateQuota {
    const rate = new RateQuota(name, this, this.#node.throttleOf(this.tenant, name))
    if (this.limits !== null) rate.setLimit(limitOf(this.limits, name), this.#node.nodes)
    this.usedRates = this.usedRates.concat(rate)
    return rate
  }
}

/** Looks up a tenant's quota usage on this node. */
export interface QuotaIndex {
  of(tenant: TenantId): TenantQuotaUsage
  /**
   * Fetches the tenant's current usage from the other nodes, for a request that their last reports would refuse. If
   * `clientId` is connected to any node, `done` gets its user instead, without waiting for the other nodes.
   */
  refresh(tenant: TenantId, clientId: string | null, done: (user: string | null) => void): void
  /** Sends this node's changed usage to the other nodes before it returns. */
  flush(): void
  /** Supplies this node's clients to {@link refresh}. */
  useClients(userOf: UserOfClient): void
}

/** Returns the user of a client that is connected to this process, or null if it is not. */
export type UserOfClient = (tenant: TenantId, clientId: string) => string | null

const sharedUsage = new TenantQuotaUsage('' as TenantId)

/** A tenant quota lookup that enforces no limits: it returns the same unlimited usage object for every tenant. */
export const NO_QUOTAS: QuotaIndex = {
  of: () => sharedUsage,
  refresh: (_tenant, _clientId, done) => done(null),
  flush: () => {},
  useClients: () => {},
}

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

function pausesPublishers({ name, tokens, denied }: RateQuota): boolean {
  return (tokens < 0 || denied) && PUBLISH_RATES.includes(name)
}
