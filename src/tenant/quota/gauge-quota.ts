/**
 * A quota on the amount of a resource that a tenant holds at a time. It adds this node's usage to what other nodes
 * report.
 */
export class GaugeQuota {
  /** The tenant's cluster-wide limit. */
  limit = Number.POSITIVE_INFINITY
  /** True if this quota refused a request since the last periodic scan. */
  exceeded = false
  /** The total amount of the resource that this quota has refused. */
  refused = 0
  #own = 0
  /** Usage in the ranges that this node leads, as opposed to usage by its own clients. */
  #stored = 0
  #others = 0
  /**
   * Amounts of the resource that this node admitted, in the current and the previous second, but that the storing
   * range's leader has not counted yet.
   */
  #claimed = 0
  #claimedBefore = 0
  /** The value of {@link own} that was last reported to the other nodes. */
  #reported = 0
  /** If this node's usage changes by this much since its last report, it is reported to the other nodes immediately. */
  #stepMax = Number.POSITIVE_INFINITY
  readonly #reportNow: () => void
  readonly #allows: () => boolean

  /** @param allows returns the throttle plugin's decision */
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

  /** Like {@link hasCapacity}, but records a refusal. */
  fits(amount = 1): boolean {
    if (this.hasCapacity(amount)) return true
    this.refused += amount
    this.exceeded = true
    return false
  }

  /** Sets the usage by this node's clients. The component that owns the resource keeps it up to date. */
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
   * Reserves an amount of the resource until the leader of the range that stores it has counted it, for at most two
   * seconds. A negative amount cancels a reservation.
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

  /** Releases reservations, oldest first, as the reported usage grows to include them. */
  #settle(grown: number): void {
    if (grown <= 0) return
    const before = Math.min(grown, this.#claimedBefore)
    this.#claimedBefore -= before
    this.#claimed = Math.max(0, this.#claimed - (grown - before))
  }
}
