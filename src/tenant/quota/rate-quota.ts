/**
 * Something that a tenant uses up by the second, on this node.
 *
 * Hot path: {@link take} and {@link TenantUse.charge} run for each read and each run of messages; they read no clock, as
 * the room is filled by the ticks of {@link Ledger}.
 */
import { Fifo } from '../../base/fifo.ts'

const SAVED_SECONDS = 0.25
/** Whoever waits beyond is refused at once. */
const ASKS_MAX = 10_000
/** Whoever would stand by beyond is refused: each holds a connection. */
const STANDBY_MAX = 1_000

interface Ask {
  amount: number
  untilMs: number
  standbyMs: number
  done: (granted: boolean) => void
}

export class Rate {
  /** In all, since the tenant was first seen here. */
  used = 0
  /** Asked for in vain, in all. */
  refused = 0
  /** What may be used until the next tick; below 0: used in advance. Infinity = no limit. */
  room = Number.POSITIVE_INFINITY
  /** Of the tenant, on all nodes together. */
  limit = Number.POSITIVE_INFINITY
  /** This node's part of it. */
  share = Number.POSITIVE_INFINITY
  /** The throttle plugin says no. */
  denied = false
  /** Somebody was refused or had to wait since the last tick. */
  starved = false
  /** The same, since the last look. */
  exceeded = false
  /** As of the last second. */
  perSecond = 0
  /** What this node would use a second, as of the last beat. */
  wanted = 0
  readonly #allows: () => boolean
  readonly #asks = new Fifo<Ask>()
  /** Asks whose time is over, oldest first. */
  readonly #standby: Ask[] = []
  /** Since the last beat: how many there were, and how many of them found it starved. */
  #ticks = 0
  #starvedTicks = 0
  #usedAtBeat = 0
  #usedAtLook = 0
  #usedAtCheck = 0

  /** @param allows what the throttle plugin says */
  constructor(allows: () => boolean) {
    this.#allows = allows
  }

  /** True where there is room: a little more may be used than there is, which the next ones pay for. */
  take(amount: number): boolean {
    if (this.room <= 0) {
      this.refused += amount
      this.starved = true
      return false
    }
    this.room -= amount
    this.used += amount
    return true
  }

  /**
   * As {@link take}, but waits for room, in the order of the asks, until the time is over.
   * @param standbyMs so much longer it waits for what all later ones leave: who has waited long may have left unnoticed, and in
   *   one long line all room would go to those
   */
  ask(amount: number, untilMs: number, done: (granted: boolean) => void, standbyMs = 0): void {
    this.#deny(!this.#allows())
    if (this.#asks.length === 0 && this.room > 0) return done(this.take(amount))
    this.starved = true
    if (this.#asks.length < ASKS_MAX) return this.#asks.push({ amount, untilMs, standbyMs, done })
    this.refused += amount
    done(false)
  }

  get waiting(): number {
    return this.#asks.length + this.#standby.length
  }

  /** Another limit, or another share of it. Who had no limit begins with what a second gives. */
  setShare(share: number): void {
    if (share === this.share) return
    const whole = this.share === Number.POSITIVE_INFINITY || share === Number.POSITIVE_INFINITY
    this.share = share
    this.room = whole ? this.#roomMax : Math.min(this.room, this.#roomMax)
    if (this.denied) this.room = Math.min(0, this.room)
  }

  /** Asks the throttle plugin, where something was used since the last time. */
  check(): void {
    if (this.used === this.#usedAtCheck && !this.denied) return
    this.#usedAtCheck = this.used
    this.#deny(!this.#allows())
  }

  /** Notes whether somebody had too little since the last one. */
  tick(): void {
    this.#ticks++
    if (this.starved || this.waiting > 0) {
      this.#starvedTicks++
      this.starved = false
      this.exceeded = true
    }
  }

  fill(elapsedMs: number, nowMs: number): void {
    if (!this.denied && this.share < Number.POSITIVE_INFINITY) {
      this.room = Math.min(this.#roomMax, this.room + (this.share * elapsedMs) / 1000)
    }
    this.#answerAsks(nowMs)
    this.#answerStandby(nowMs)
  }

  /**
   * Notes what was used since the last beat. Who had too little all the time is taken to want four times as much, and an
   * even share at least; who had too little now and then, a little more.
   */
  beat(elapsedMs: number, evenShare: number): void {
    const used = ((this.used - this.#usedAtBeat) * 1000) / elapsedMs
    const starved = this.#starvedTicks / Math.max(1, this.#ticks)
    this.wanted = Math.max(used * (1.05 + 3 * starved ** 2), starved * evenShare, this.wanted / 4)
    this.#usedAtBeat = this.used
    this.#ticks = 0
    this.#starvedTicks = 0
  }

  look(elapsedMs: number): void {
    this.perSecond = ((this.used - this.#usedAtLook) * 1000) / elapsedMs
    this.#usedAtLook = this.used
  }

  #answerAsks(nowMs: number): void {
    for (let ask = this.#asks.peek(); ask !== undefined; ask = this.#asks.peek()) {
      if (this.room <= 0 && ask.untilMs > nowMs) return
      this.#asks.shift()
      if (this.room <= 0 && ask.standbyMs > 0 && this.#standby.length < STANDBY_MAX) this.#standby.push(ask)
      else ask.done(this.take(ask.amount))
    }
  }

  #answerStandby(nowMs: number): void {
    for (let oldest = this.#standby[0]; oldest !== undefined; oldest = this.#standby[0]) {
      if (this.room <= 0 && oldest.untilMs + oldest.standbyMs > nowMs) return
      const ask = this.room > 0 ? this.#standby.pop()! : this.#standby.shift()!
      ask.done(this.take(ask.amount))
    }
  }

  #deny(denied: boolean): void {
    if (denied === this.denied) return
    this.denied = denied
    if (denied) this.room = Math.min(0, this.room)
    else if (this.share === Number.POSITIVE_INFINITY) this.room = this.share
  }

  /** What is saved up while less is used: enough for a burst, too little to be seen in the next second. */
  get #roomMax(): number {
    return Math.max(1, this.share * SAVED_SECONDS)
  }
}
