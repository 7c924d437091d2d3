import type { TenantId } from '../../base/ids.ts'
import { Total } from './gauge-quota.ts'
import { Rate } from './rate-quota.ts'
import { limitOf, type QuotaLimits, RATES, type RateName, type Resource, TOTALS, type TotalName } from './resources.ts'

/** Runs of messages that make up a second's worth. */
const RUNS = 50
/** A small one. */
const PACKET_BYTES = 64

/** What goes on once its tenant has room again. */
export interface Held {
  resume(): void
}

/** What one tenant uses on this node, and how much more it may. */
export class TenantUse {
  readonly tenant: TenantId
  readonly totals: Readonly<Record<TotalName, Total>>
  readonly rates: Readonly<Record<RateName, Rate>>
  /** Too much came in: whoever brings more messages is to wait, see {@link hold}. */
  slowed = false
  /** Messages to receive at a time: the fewer a second there may be, the sooner it must be known that they are used up. */
  runMax = Number.POSITIVE_INFINITY
  /** The settings whose limits hold; whoever gives others, calls {@link limit}. */
  limits: QuotaLimits | null = null
  /** Those that have a limit: most tenants have one or two, and all tenants are gone through many times a second. */
  limitedTotals: readonly TotalName[] = []
  limitedRates: readonly RateName[] = []
  /** Looks in a row at which nothing had happened. */
  idle = 0
  /** In the order they came. */
  readonly #held = new Set<Held>()
  #memoryBytes = 0
  #memoryRound = 0
  #limited: Rate[] = []

  constructor(tenant: TenantId, hurry: () => void, allows: (resource: Resource) => () => boolean) {
    this.tenant = tenant
    this.totals = record(TOTALS, (name) => new Total(hurry, allows(name)))
    this.rates = record(RATES, (name) => new Rate(allows(name)))
  }

  /** Of what cannot be refused any more: those who bring more of it are slowed. */
  charge(rate: Rate, amount: number): void {
    rate.used += amount
    rate.room -= amount
    if (rate.room >= 0) return
    rate.starved = true
    this.slowed = true
  }

  /** Messages that clients published, with their packets' bytes. */
  receive(count: number, bytes: number): void {
    this.charge(this.rates.inboundMessagesPerSecond, count)
    this.charge(this.rates.inboundBytesPerSecond, bytes)
  }

  /** For whoever cannot be slowed, and is refused instead: the first of these rates that is used up; null where none is. */
  spent(names: readonly RateName[]): RateName | null {
    for (const name of names) {
      const rate = this.rates[name]
      if (rate.room >= 0 && !rate.denied) continue
      rate.starved = rate.exceeded = true
      return name
    }
    return null
  }

  /** Lets somebody wait until the tenant is slowed no more; in order, one at a time. */
  hold(who: Held): void {
    this.#held.add(who)
  }

  /** It is gone. */
  release(who: Held): void {
    this.#held.delete(who)
  }

  /** Adds what is held for one client; what a round of all clients gave counts when the next one begins. */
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
    this.runMax = Math.max(1, Math.floor(Math.min(messagesMax / RUNS, bytesMax / RUNS / PACKET_BYTES)))
    // Those who wait for a rate whose limit has gone are still to be answered.
    this.#limited = RATES.map((name) => this.rates[name]).filter(
      ({ limit, waiting }) => limit < Number.POSITIVE_INFINITY || waiting > 0,
    )
    this.limitedTotals = TOTALS.filter((name) => this.totals[name].limit < Number.POSITIVE_INFINITY)
    this.limitedRates = RATES.filter((name) => this.rates[name].limit < Number.POSITIVE_INFINITY)
  }

  /** Somebody goes on as soon as there is room. */
  get waits(): boolean {
    return this.#held.size > 0 || this.#limited.some(({ waiting }) => waiting > 0)
  }

  tick(): void {
    for (const rate of this.#limited) rate.tick()
  }

  fill(elapsedMs: number, nowMs: number): void {
    const rates = this.#limited
    for (let i = 0; i < rates.length; i++) rates[i]!.fill(elapsedMs, nowMs)
    if (this.slowed) this.#release()
  }

  /** Asks the throttle plugin again. */
  check(nowMs: number): void {
    for (const name of RATES) {
      const rate = this.rates[name]
      rate.check()
      if (rate.waiting === 0) continue
      rate.tick()
      rate.fill(0, nowMs)
    }
    this.slowed ||= SLOWING.some((name) => this.rates[name].denied)
  }

  /** Whoever is let go on uses something at once, and may stop the next one by it. */
  #release(): void {
    this.slowed = SLOWING.some((name) => this.rates[name].room < 0 || this.rates[name].denied)
    for (const next of this.#held) {
      if (this.slowed) return
      this.#held.delete(next)
      next.resume()
    }
  }
}

/** Finds what a tenant uses here. */
export interface QuotaBook {
  of(tenant: TenantId): TenantUse
}

const nobody = new TenantUse(
  '' as TenantId,
  () => {},
  () => () => true,
)

/** Where nobody has a limit, nobody is told apart. */
export const NO_QUOTAS: QuotaBook = { of: () => nobody }

/** Publishers are slowed by these. */
const SLOWING = [
  'inboundBytesPerSecond',
  'inboundMessagesPerSecond',
  'persistentFanoutBytesPerSecond',
  'retainSetsPerSecond',
  'retainSetBytesPerSecond',
] as const satisfies RateName[]

function record<Name extends string, Value>(names: readonly Name[], make: (name: Name) => Value): Record<Name, Value> {
  return Object.fromEntries(names.map((name) => [name, make(name)])) as Record<Name, Value>
}
