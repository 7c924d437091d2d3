import type { TenantId } from '../../base/ids.ts'
import { limitOf, type QuotaLimits, RATES, type Resource, STORED, type StoredUse, TOTALS } from './resources.ts'
import { fairShare } from './shares.ts'
import { TenantUse } from './tenant-usage.ts'

export interface LedgerOptions {
  /** The tenant's settings: the same object until one changes. */
  limitsOf(tenant: TenantId): QuotaLimits
  /** May the tenant use more of it? Null: nobody has a say but the limits. */
  allows: ((tenant: TenantId, resource: Resource) => boolean) | null
  /** Somebody was refused or slowed since the last look. */
  exceeded(tenant: TenantId, resource: Resource, limit: number): void
  /** What {@link Ledger.reportOf} gives should reach the other nodes now, not at the next beat. */
  hurry(tenant: TenantId): void
  /** What the tenant has in ranges that this node leads. Absent: there are none. */
  storedOf?(tenant: TenantId): StoredUse
}

/** How much a node has of each resource, or would use a second. */
type Lines = { [resource in Resource]?: number }

/** By tenant. */
export type Report = { readonly [tenant: string]: Readonly<Lines> }

/** Between two ticks: rates are given out in such pieces. */
export const TICK_MS = 50
/** In smaller ones to those who wait: all that a piece lets go comes at once, and other tenants stand behind it. */
export const DRIP_MS = 10
/** Between two adjustments of the nodes' shares. */
const BEAT_MS = 250
/** Limits that changed hold after this time, and the throttle plugin is asked again after a tenth of it. */
const LOOK_MS = 1_000
const ASK_MS = 100
/** Tenants that are looked at in one tick, about 0.1 ms; more where all would not have their turn within a look's time. */
const LOOK_SLICE = 64
/** A node that lives and is not heard for this long may use its even share. */
const SILENT_MS = 3_000
/** The others are not told of what is less than one in so many parts of an even share: it is within {@link fairShare}'s reserve. */
const TOLD_PART = 40
/** Several nodes never all use their whole shares: a little more than the quota is given out. */
const OVERBOOKED = 1.02
/** Quiet looks after which a tenant is forgotten. */
const IDLE_MAX = 10

/**
 * What all tenants use on this node, and what part of each quota is this node's, as a pure machine.
 *
 * Nodes tell each other four times a second what they would use; all that see the same take shares that add up to the
 * quota. What they see is late, so that a quota holds within a tenth: it is a hint, and no leader is asked.
 */
export class Ledger {
  readonly #options: LedgerOptions
  readonly #uses = new Map<TenantId, TenantUse>()
  /** What the others said last, by node. */
  readonly #heard = new Map<string, { atMs: number; report: Report }>()
  /** The other nodes that live and have clients. */
  #others: readonly string[] = []
  /** Who waited at the last tick, and until when they have had their room. */
  readonly #waiting = new Set<TenantUse>()
  #dripAtMs = 0
  #nowMs = 0
  #beatAtMs = 0
  #lookAtMs = 0
  /** Who is still to be looked at, how many were, and the time since the look before. */
  #look: { rest: Iterator<TenantUse>; seen: number; elapsedMs: number } | null = null
  #askAtMs = 0

  constructor(options: LedgerOptions) {
    this.#options = options
  }

  of(tenant: TenantId): TenantUse {
    const known = this.#uses.get(tenant)
    if (known !== undefined) return known
    const use = new TenantUse(
      tenant,
      () => this.#options.hurry(tenant),
      (name) => this.#allower(tenant, name),
    )
    use.limit(this.#options.limitsOf(tenant), this.#nodes)
    this.#uses.set(tenant, use)
    this.#addOthers(use)
    this.#addStored(use)
    return use
  }

  /** The tenant has more or less in ranges that this node leads, or another limit. */
  storedChanged(tenant: TenantId): void {
    const known = this.#uses.get(tenant)
    if (known !== undefined) return this.#addStored(known)
    const limits = this.#options.limitsOf(tenant)
    // Its clients may be on other nodes, which must hear of it.
    if (STORED.some((name) => limitOf(limits, name) < Number.POSITIVE_INFINITY)) this.of(tenant)
  }

  /** The other nodes that live and have clients. */
  setOthers(others: readonly string[]): void {
    const gone = this.#others.filter((node) => !others.includes(node))
    for (const node of gone) this.#heard.delete(node)
    this.#others = others
    for (const use of this.#uses.values()) {
      use.limit(use.limits!, this.#nodes)
      this.#addOthers(use)
    }
  }

  /**
   * From a node with clients, or with ranges only.
   * @param whole false: the other tenants are as they were
   */
  heard(node: string, report: Report, whole: boolean, nowMs: number): void {
    const before = this.#heard.get(node)?.report ?? {}
    this.#heard.set(node, { atMs: nowMs, report: whole ? report : { ...before, ...report } })
    for (const tenant of new Set([...(whole ? Object.keys(before) : []), ...Object.keys(report)])) {
      const use = this.#uses.get(tenant as TenantId)
      if (use !== undefined) this.#addOthers(use)
    }
  }

  /** To be called every {@link TICK_MS}. True: it is time for a {@link report} to the others. */
  tick(nowMs: number): boolean {
    const elapsedMs = this.#nowMs === 0 ? 0 : nowMs - this.#nowMs
    if (elapsedMs === 0) this.#beatAtMs = this.#lookAtMs = nowMs
    this.#nowMs = nowMs
    if (this.#options.allows !== null && nowMs - this.#askAtMs >= ASK_MS) {
      this.#askAtMs = nowMs
      for (const use of this.#uses.values()) use.check(nowMs)
    }
    const beats = nowMs - this.#beatAtMs >= BEAT_MS
    if (beats) this.#beat(nowMs)
    for (const use of this.#uses.values()) {
      use.tick()
      use.fill(this.#waiting.delete(use) ? nowMs - this.#dripAtMs : elapsedMs, nowMs)
      if (use.waits) this.#waiting.add(use)
    }
    this.#dripAtMs = nowMs
    this.#lookAtSome(nowMs)
    return beats
  }

  /** True where {@link drip} is wanted until the next tick. */
  get drips(): boolean {
    return this.#waiting.size > 0
  }

  /** Gives those who wait the part of the next tick's room that is due by now. */
  drip(nowMs: number): void {
    for (const use of this.#waiting) use.fill(nowMs - this.#dripAtMs, nowMs)
    this.#dripAtMs = nowMs
  }

  /** What this node has and would use, as far as it matters to the others: a limit is near, or may be. */
  report(): Report {
    const report: Record<string, Lines> = {}
    for (const use of this.#uses.values()) {
      const lines = this.reportOf(use)
      if (Object.keys(lines).length > 0) report[use.tenant] = lines
    }
    return report
  }

  reportOf(use: TenantUse): Lines {
    const lines: Lines = {}
    const nodes = this.#nodes
    for (const name of use.limitedTotals) {
      const total = use.totals[name]
      if (total.tell() * nodes * TOLD_PART > total.limit) lines[name] = total.own
    }
    for (const name of use.limitedRates) {
      const { limit, wanted } = use.rates[name]
      if (wanted * nodes * TOLD_PART > limit) lines[name] = Math.round(wanted * 100) / 100
    }
    return lines
  }

  get #nodes(): number {
    return this.#others.length + 1
  }

  #beat(nowMs: number): void {
    const elapsedMs = nowMs - this.#beatAtMs
    this.#beatAtMs = nowMs
    this.#forgetSilent(nowMs)
    const reports = this.#others.flatMap((node) => {
      const heard = this.#heard.get(node)
      return heard !== undefined && nowMs - heard.atMs < SILENT_MS ? [heard.report] : []
    })
    const heardPart = (reports.length + 1) / this.#nodes
    const given = this.#others.length === 0 ? 1 : heardPart * OVERBOOKED
    for (const use of this.#uses.values()) {
      if (use.limitedRates.length === 0) continue
      const lines = reports.map((report) => report[use.tenant])
      for (const name of use.limitedRates) {
        const rate = use.rates[name]
        // The others reckon with what they were told last: so does this node.
        const wanted = [rate.wanted, ...lines.map((line) => line?.[name] ?? 0)]
        rate.setShare(fairShare(rate.limit * given, wanted, 0))
        rate.beat(elapsedMs, rate.limit / this.#nodes)
      }
    }
  }

  #lookAtSome(nowMs: number): void {
    if (this.#look === null) {
      if (nowMs - this.#lookAtMs < LOOK_MS) return
      this.#look = { rest: this.#uses.values(), seen: 0, elapsedMs: nowMs - this.#lookAtMs }
      this.#lookAtMs = nowMs
    }
    const look = this.#look
    const part = (nowMs - this.#lookAtMs + 2 * TICK_MS) / LOOK_MS
    const until = part >= 1 ? Number.POSITIVE_INFINITY : Math.max(look.seen + LOOK_SLICE, this.#uses.size * part)
    for (; look.seen < until; look.seen++) {
      const next = look.rest.next()
      if (next.done) {
        this.#look = null
        return
      }
      this.#lookAt(next.value, look.elapsedMs)
    }
  }

  #lookAt(use: TenantUse, elapsedMs: number): void {
    const { tenant } = use
    const limits = this.#options.limitsOf(tenant)
    if (limits !== use.limits) use.limit(limits, this.#nodes)
    let quiet = use.held === 0
    for (const name of TOTALS) {
      const total = use.totals[name]
      total.look()
      quiet &&= total.own === 0
      if (total.exceeded) this.#options.exceeded(tenant, name, total.limit)
      total.exceeded = false
    }
    for (const name of RATES) {
      const rate = use.rates[name]
      rate.look(elapsedMs)
      quiet &&= rate.perSecond === 0 && rate.waiting === 0
      if (rate.exceeded) this.#options.exceeded(tenant, name, rate.limit)
      rate.exceeded = false
    }
    use.idle = quiet ? use.idle + 1 : 0
    if (use.idle > IDLE_MAX) this.#uses.delete(tenant)
  }

  /** Nobody says when a node without clients dies: others lead its ranges then. */
  #forgetSilent(nowMs: number): void {
    for (const [node, { atMs }] of this.#heard) {
      if (nowMs - atMs < SILENT_MS || this.#others.includes(node)) continue
      this.#heard.delete(node)
      for (const use of this.#uses.values()) this.#addOthers(use)
    }
  }

  #addStored(use: TenantUse): void {
    const stored = this.#options.storedOf?.(use.tenant)
    if (stored !== undefined) for (const name of STORED) use.totals[name].setStored(stored[name])
  }

  #addOthers(use: TenantUse): void {
    for (const name of TOTALS) {
      let sum = 0
      for (const { report } of this.#heard.values()) sum += report[use.tenant]?.[name] ?? 0
      use.totals[name].setOthers(sum)
    }
  }

  /** What the throttle plugin says, kept for a moment: it is never asked for each message. */
  #allower(tenant: TenantId, resource: Resource): () => boolean {
    const { allows } = this.#options
    if (allows === null) return always
    let askedAtMs = Number.NEGATIVE_INFINITY
    let allowed = true
    return () => {
      if (this.#nowMs - askedAtMs >= ASK_MS) {
        askedAtMs = this.#nowMs
        allowed = allows(tenant, resource)
      }
      return allowed
    }
  }
}

function always(): boolean {
  return true
}
