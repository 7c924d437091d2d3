import { Fifo } from '../../base/collections/fifo.ts'
import type { RateName } from './resources.ts'

/** The capacity of a rate quota's token bucket, in seconds of traffic at the rate that this node allows the tenant. */
const BURST_SECONDS = 0.25
/** Maximum number of requests that wait for a rate quota. Further ones are refused immediately. */
const WAITERS_MAX = 10_000
/**
 * Maximum number of rate-limited requests that keep waiting, at low priority, after their deadline. Further ones are
 * refused, because each holds a connection open.
 */
const STANDBY_MAX = 1_000

/** The tenant that a rate belongs to. */
export interface RateOwner {
  /** Refills the buckets of a tenant that was idle. It must be called before tokens are read. */
  activate(): void
}

interface Waiter {
  amount: number
  untilMs: number
  standbyMs: number
  done: (granted: boolean) => void
}

/**
 * A token bucket for the part of a tenant's cluster-wide rate limit that this node may use.
 *
 * Hot path: {@link take} and {@link TenantQuotaUsage.charge} run for every socket read and every batch of messages.
 * Only the first use after an idle time reads the clock. From then on, the ticks of {@link QuotaAllocator} refill the bucket.
 */
export class RateQuota {
  readonly name: RateName
  /**
   * The total amount of the resource (such as messages or bytes) that the tenant has used on this node since the node
   * first saw it.
   */
  used = 0
  /** The total amount of the resource (such as messages or bytes) that this rate quota has refused. */
  refused = 0
  /** The tokens in the bucket. Negative after an overdraft, and Infinity if there is no limit. */
  tokens = Number.POSITIVE_INFINITY
  /** The tenant's cluster-wide limit per second. */
  limit = Number.POSITIVE_INFINITY
  /** The part of the tenant's cluster-wide limit that this node may use, per second. */
  share = Number.POSITIVE_INFINITY
  /** True while the throttle plugin forbids the tenant to use the resource that this quota limits. */
  denied = false
  /** True if this rate quota refused or delayed a request since the last refill tick. */
  starved = false
  /** True if this rate quota has refused or delayed a request since the periodic check for exceeded quotas last ran. */
  exceeded = false
  /** The amount of the resource (such as messages or bytes) that the tenant used on this node in the last second. */
  perSecond = 0
  /**
   * The rate per second that the tenant's clients on this node are estimated to need. It is updated when the tenant's
   * limit is redistributed among the nodes.
   */
  wanted = 0
  readonly #owner: RateOwner
  readonly #allows: () => boolean
  readonly #waiters = new Fifo<Waiter>()
  /**
   * Rate-limited requests that are past their deadline but may keep waiting at low priority, oldest first. They get
   * tokens from the bucket only if no newer request is waiting for them.
   */
  readonly #standby: Waiter[] = []
  /**
   * These two counters show how much of the time the tenant was throttled since its demand was last estimated. `#ticks`
   * counts all refill intervals of the token bucket, and `#starvedTicks` those with throttling.
   */
  #ticks = 0
  #starvedTicks = 0
  #usedAtReallocation = 0
  #usedAtScan = 0
  #usedAtCheck = 0

  /** @param allows returns whether the throttle plugin lets the tenant use the resource that this quota limits */
  constructor(name: RateName, owner: RateOwner, allows: () => boolean) {
    this.name = name
    this.#owner = owner
    this.#allows = allows
  }

  /**
   * Takes tokens and returns true, unless the bucket is empty. It may overdraw the bucket, which delays later requests.
   */
  take(amount: number): boolean {
    this.#owner.activate()
    if (this.tokens <= 0) {
      this.refused += amount
      this.starved = true
      return false
    }
    this.tokens -= amount
    this.used += amount
    return true
  }

  /** Like {@link take} for work that can wait: it leaves half of the bucket to work that would be refused. */
  takeSpare(amount: number): boolean {
    this.#owner.activate()
    if (this.tokens >= this.#capacity / 2) return this.take(amount)
    this.starved = true
    return false
  }

  /**
   * Takes `amount` tokens from the rate limit's bucket. If the bucket is empty, the request waits in a FIFO queue until
   * `untilMs`.
   * @param standbyMs how much longer the request may then wait at low priority. Its client may have disconnected by
   * then, and must not take tokens ahead of newer requests.
   */
  acquire(amount: number, untilMs: number, done: (granted: boolean) => void, standbyMs = 0): void {
    this.#owner.activate()
    this.#deny(!this.#allows())
    if (this.#waiters.length === 0 && this.tokens > 0) return done(this.take(amount))
    this.starved = true
    if (this.#waiters.length < WAITERS_MAX) return this.#waiters.push({ amount, untilMs, standbyMs, done })
    this.refused += amount
    done(false)
  }

  get waiting(): number {
    return this.#waiters.length + this.#standby.length
  }

  /** Sets the cluster-wide limit. This node starts with an even share of a new one. */
  setLimit(limit: number, nodes: number): void {
    if (limit === this.limit) return
    this.limit = limit
    this.#usedAtReallocation = this.used
    this.setShare(limit / nodes)
  }

  /**
   * Sets the part of the tenant's cluster-wide rate limit that this node may use. A rate that was unlimited until now
   * starts with a full token bucket.
   */
  setShare(share: number): void {
    if (share === this.share) return
    const whole = this.share === Number.POSITIVE_INFINITY || share === Number.POSITIVE_INFINITY
    this.share = share
    this.tokens = whole ? this.#capacity : Math.min(this.tokens, this.#capacity)
    if (this.denied) this.tokens = Math.min(0, this.tokens)
  }

  /**
   * Asks the throttle plugin whether the tenant may still use the resource that this quota limits. To save calls, it
   * does not ask about a resource that is allowed and has been idle since the last check.
   */
  check(): void {
    if (this.used === this.#usedAtCheck && !this.denied) return
    this.#usedAtCheck = this.used
    this.#deny(!this.#allows())
  }

  /**
   * Counts one refill interval of the token bucket, and records whether a request was refused or delayed in it. The
   * counts are used to estimate how much of the tenant's rate limit this node needs.
   */
  tick(): void {
    this.#ticks++
    if (this.starved || this.waiting > 0) {
      this.#starvedTicks++
      this.starved = false
      this.exceeded = true
    } else if (this.tokens < 0 && !this.denied) {
      // An overdraft counts as demand, or it would be repaid from the smallest share.
      this.#starvedTicks++
    }
  }

  fill(elapsedMs: number, nowMs: number): void {
    if (!this.denied && this.share < Number.POSITIVE_INFINITY) {
      // Rounded, so that the floating-point error of many refills does not count as a token.
      const tokens = Math.round((this.tokens + (this.share * elapsedMs) / 1000) * 1e9) / 1e9
      this.tokens = Math.min(this.#capacity, tokens)
    }
    this.#serveWaiters(nowMs)
    this.#serveStandby(nowMs)
  }

  /**
   * Estimates how much of the tenant's cluster-wide rate limit this node needs. Throttling hides the real demand, so
   * the estimate grows with the time for which the tenant was throttled here:
   * - Never or rarely throttled: slightly more than the measured usage.
   * - Always throttled: four times the usage, and at least the limit divided evenly among the nodes.
   */
  estimateDemand(elapsedMs: number, evenShare: number): void {
    const used = ((this.used - this.#usedAtReallocation) * 1000) / elapsedMs
    const starved = this.#starvedTicks / Math.max(1, this.#ticks)
    this.wanted = Math.max(used * (1.05 + 3 * starved ** 2), starved * evenShare, this.wanted / 4)
    this.#usedAtReallocation = this.used
    this.#ticks = 0
    this.#starvedTicks = 0
  }

  measure(elapsedMs: number): void {
    this.perSecond = ((this.used - this.#usedAtScan) * 1000) / elapsedMs
    this.#usedAtScan = this.used
  }

  #serveWaiters(nowMs: number): void {
    for (let waiter = this.#waiters.peek(); waiter !== undefined; waiter = this.#waiters.peek()) {
      if (this.tokens <= 0 && waiter.untilMs > nowMs) return
      this.#waiters.shift()
      if (this.tokens <= 0 && waiter.standbyMs > 0 && this.#standby.length < STANDBY_MAX) this.#standby.push(waiter)
      else waiter.done(this.take(waiter.amount))
    }
  }

  #serveStandby(nowMs: number): void {
    for (let oldest = this.#standby[0]; oldest !== undefined; oldest = this.#standby[0]) {
      if (this.tokens <= 0 && oldest.untilMs + oldest.standbyMs > nowMs) return
      const waiter = this.tokens > 0 ? this.#standby.pop()! : this.#standby.shift()!
      waiter.done(this.take(waiter.amount))
    }
  }

  #deny(denied: boolean): void {
    if (denied === this.denied) return
    this.denied = denied
    if (denied) this.tokens = Math.min(0, this.tokens)
    else if (this.share === Number.POSITIVE_INFINITY) this.tokens = this.share
  }

  /**
   * The token bucket's capacity: large enough for a short spike, but too small to distort the rate of the following
   * second.
   */
  get #capacity(): number {
    return Math.max(1, this.share * BURST_SECONDS)
  }
}
