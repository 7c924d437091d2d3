import type { TotalName } from './resources.ts'

/** The tenant that a total belongs to. */
export interface GaugeOwner {
  /** Starts the periodic checks, which report refusals and end claims. */
  activate(): void
  /** @param isUrgent true if the other nodes must learn of the change ahead of the next periodic report */
  usageChanged(isUrgent: boolean): void
}

/**
 * A quota on the amount of a resource that a tenant holds at a time. It adds this node's usage to what other nodes
 * report.
 */
export class GaugeQuota {
  readonly name: TotalName
  /** The tenant's cluster-wide limit. */
  limit = Number.POSITIVE_INFINITY
  /** True if this quota has refused a request since the periodic check for exceeded quotas last ran. */
  exceeded = false
  /** The sum of the amounts that the tenant requested and that this quota refused. */
  refused = 0
  #own = 0
  /**
   * How much of the quota is used by the tenant's stored data, in the ranges that this node leads. What the tenant's
   * connected clients use is counted separately.
   */
  #stored = 0
  #others = 0
  /**
   * Quota that this node reserved for a tenant in the current second and in the previous one. Newly accepted data needs
   * a reservation because it shows in the tenant's measured usage only after a delay.
   */
  #claimed = 0
  #claimedBefore = 0
  /** How much of the quota the tenant was using on this node when that was last reported to the other nodes. */
  #reported = 0
  /**
   * If the tenant's usage on this node differs by this much from the last report, a new report is sent to the other
   * nodes immediately.
   */
  #stepMax = Number.POSITIVE_INFINITY
  /** The reservations above which publishers are paused: this node's part of a tenth of the limit. */
  #reservedMax = Number.POSITIVE_INFINITY
  readonly #owner: GaugeOwner
  readonly #allows: () => boolean

  /** @param allows returns whether the throttle plugin lets the tenant use the resource that this quota limits */
  constructor(name: TotalName, owner: GaugeOwner, allows: () => boolean) {
    this.name = name
    this.#owner = owner
    this.#allows = allows
  }

  get own(): number {
    return this.#own + this.#stored
  }

  get others(): number {
    return this.#others
  }

  hasCapacity(amount = 1): boolean {
    const has = this.own + this.#others + this.#claimed + this.#claimedBefore
    return has + amount <= this.limit && this.#allows()
  }

  /** Returns whether the tenant's quota allows `amount` more. If not, counts the refusal in the statistics. */
  fits(amount = 1): boolean {
    if (this.hasCapacity(amount)) return true
    this.refused += amount
    this.markExceeded()
    return false
  }

  markExceeded(): void {
    this.exceeded = true
    this.#owner.activate()
  }

  /**
   * Updates how much of the quota is used by the tenant's clients on this node, such as their number of connections.
   * The component that manages the limited resource calls this.
   */
  setOwn(own: number): void {
    if (own === this.#own) return
    this.#own = own
    this.#changed()
  }

  /**
   * Counts a write in flight as used, on this node and in its reports. A negative amount ends the reservation. It is for
   * quotas on stored bytes, which have no other use of {@link setOwn}.
   * @returns true if the publisher must pause until its write has finished. That bounds what nodes admit at the same time.
   */
  reserve(amount: number): boolean {
    this.setOwn(this.#own + amount)
    return this.#own > this.#reservedMax
  }

  setStored(stored: number): void {
    if (stored === this.#stored) return
    this.#settle(stored - this.#stored)
    this.#stored = stored
    this.#changed()
  }

  setOthers(others: number): void {
    if (others === this.#others) return
    this.#settle(others - this.#others)
    this.#others = others
    // Whether this node's usage is worth reporting depends on the sum.
    if (this.own > 0) this.#owner.usageChanged(false)
  }

  /**
   * Reserves quota for newly accepted data, to cover the time until the data appears in the tenant's reported usage. A
   * reservation lasts at most two seconds. A negative amount cancels a reservation.
   */
  claim(amount: number): void {
    this.#claimed = Math.max(0, this.#claimed + amount)
    this.#owner.activate()
  }

  /**
   * Sets the tenant's cluster-wide limit. Nodes learn each other's usage only from reports, so together they can
   * briefly exceed the limit by 5 %.
   */
  setLimit(limit: number, nodes: number): void {
    this.limit = limit
    this.#reservedMax = limit / 10 / nodes
    this.#stepMax = nodes > 1 ? Math.max(1, limit / 20 / nodes) : Number.POSITIVE_INFINITY
  }

  markReported(): number {
    this.#reported = this.own
    return this.#reported
  }

  get hasClaims(): boolean {
    return this.#claimed + this.#claimedBefore > 0
  }

  ageClaims(): void {
    this.#claimedBefore = this.#claimed
    this.#claimed = 0
  }

  #changed(): void {
    this.#owner.usageChanged(Math.abs(this.own - this.#reported) >= this.#stepMax)
  }

  /**
   * Releases `grown` of the tenant's reserved quota, oldest first, because that much now shows in its reported usage.
   * Otherwise the same data would be counted twice.
   */
  #settle(grown: number): void {
    if (grown <= 0) return
    const before = Math.min(grown, this.#claimedBefore)
    this.#claimedBefore -= before
    this.#claimed = Math.max(0, this.#claimed - (grown - before))
  }
}
