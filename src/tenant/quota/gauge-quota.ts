/** Something of which a tenant may have so much at a time: what this node has of it, and what others said they have. */
export class Total {
  /** Of the tenant, on all nodes together. */
  limit = Number.POSITIVE_INFINITY
  /** Somebody was refused since the last look. */
  exceeded = false
  /** Asked for in vain, in all. */
  refused = 0
  #own = 0
  /** Not of clients here, but in ranges that this node leads. */
  #stored = 0
  #others = 0
  /** Let in here, and not yet counted where it is stored: of this second and of the one before. */
  #claimed = 0
  #claimedBefore = 0
  /** What the other nodes know of {@link own}. */
  #told = 0
  /** The other nodes are told at once of a greater difference. */
  #stepMax = Number.POSITIVE_INFINITY
  readonly #hurry: () => void
  readonly #allows: () => boolean

  /** @param allows what the throttle plugin says */
  constructor(hurry: () => void, allows: () => boolean) {
    this.#hurry = hurry
    this.#allows = allows
  }

  get own(): number {
    return this.#own + this.#stored
  }

  get others(): number {
    return this.#others
  }

  hasRoom(amount = 1): boolean {
    const has = this.own + this.#others + this.#claimed + this.#claimedBefore
    return has + amount <= this.limit && this.#allows()
  }

  /** As {@link hasRoom}; counts whoever is sent away. */
  fits(amount = 1): boolean {
    if (this.hasRoom(amount)) return true
    this.refused += amount
    this.exceeded = true
    return false
  }

  /** Kept by whoever has it. */
  setOwn(own: number): void {
    this.#own = own
    if (Math.abs(this.own - this.#told) >= this.#stepMax) this.#hurry()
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

  /** Counts here until it is counted where it is stored, two seconds at most. Negative: it did not come to that. */
  claim(amount: number): void {
    this.#claimed = Math.max(0, this.#claimed + amount)
  }

  /** The nodes together may go beyond the limit by a twentieth while they do not know of each other. */
  setLimit(limit: number, nodes: number): void {
    this.limit = limit
    this.#stepMax = nodes > 1 ? Math.max(1, limit / 20 / nodes) : Number.POSITIVE_INFINITY
  }

  tell(): number {
    this.#told = this.own
    return this.#told
  }

  look(): void {
    this.#claimedBefore = this.#claimed
    this.#claimed = 0
  }

  /** What is new was claimed before. */
  #settle(grown: number): void {
    if (grown <= 0) return
    const before = Math.min(grown, this.#claimedBefore)
    this.#claimedBefore -= before
    this.#claimed = Math.max(0, this.#claimed - (grown - before))
  }
}
