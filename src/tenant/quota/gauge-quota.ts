/**
 * A quota on the amount of a resource that a tenant holds at a time. It adds this node's usage to what other nodes
 * report.
 */
export class GaugeQuota {
  /** The tenant's cluster-wide limit. */
  limit = Number.POSITIVE_INFINITY
  /** True if this quota has refused a request since the periodic check for exceeded quotas last ran. */
  exceeded = false
  /** The total amount of the limited resource that the tenant was refused because of this quota. */
  refused = 0
  #own = 0
  /**
   * How much of the quota's resource the tenant has stored in the ranges that this node leads. Usage by the tenant's
   * connected clients is counted separately.
   */
  #stored = 0
  #others = 0
  /**
   * The amount of quota that this node reserved in the current second, and in the previous one. Newly accepted data is
   * not in the tenant's usage until the leader of its range has counted it. A reservation covers the data in the
   * meantime.
   */
  #claimed = 0
  #claimedBefore = 0
  /** This node's usage of the resource, as last reported to the other nodes. */
  #reported = 0
  /** If this node's usage changes by this much since its last report, it is reported to the other nodes immediately. */
  #stepMax = Number.POSITIVE_INFINITY
  readonly #reportNow: () => void
  readonly #allows: () => boolean

  /** @param allows asks the throttle plugin whether the tenant may use this resource */
  constructor(reportNow: () => void, allows: () => boolean) {
    this.#reportNow = reportNow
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

  /**
   * Returns whether the tenant may use `amount` more of the resource that this quota limits. Unlike {@link
   * hasCapacity}, it records a false result in the refusal statistics.
   */
  fits(amount = 1): boolean {
    if (this.hasCapacity(amount)) return true
    this.refused += amount
    this.exceeded = true
    return false
  }

  /**
   * Sets how much of the resource the tenant's clients on this node hold. The component that manages the resource calls
   * this to keep the quota current.
   */
  setOwn(own: number): void {
    this.#own = own
    if (Math.abs(this.own - this.#reported) >= this.#stepMax) this.#reportNow()
  }

  setStored(stored: number): void {
    this.#settle(stored - this.#stored)
    this.#stored = stored
    this.setOwn(this.#own)
  }

  setOthers(others: number): void {
    this.#settle(others - this.#others)
    this.#others = others
  }

  /**
   * Reserves quota for newly accepted data, which the leader of the range that stores it has not counted yet. A
   * reservation lasts at most two seconds. A negative amount cancels a reservation.
   */
  claim(amount: number): void {
    this.#claimed = Math.max(0, this.#claimed + amount)
  }

  /** Sets the tenant's cluster-wide limit. Between usage reports, the nodes together can exceed it by 5 %. */
  setLimit(limit: number, nodes: number): void {
    this.limit = limit
    this.#stepMax = nodes > 1 ? Math.max(1, limit / 20 / nodes) : Number.POSITIVE_INFINITY
  }

  markReported(): number {
    this.#reported = this.own
    return this.#reported
  }

  ageClaims(): void {
    this.#claimedBefore = this.#claimed
    this.#claimed = 0
  }

  /**
   * Called when the tenant's reported usage has grown by `grown`. Quota is reserved for newly accepted data until a
   * usage report includes that data. So release `grown` of the reserved quota, oldest first, to avoid counting the data
   * twice.
   */
  #settle(grown: number): void {
    if (grown <= 0) return
    const before = Math.min(grown, this.#claimedBefore)
    this.#claimedBefore -= before
    this.#claimed = Math.max(0, this.#claimed - (grown - before))
  }
}
