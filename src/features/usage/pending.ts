import type { TenantId } from '../../domain/ids.ts'
import type { MeteredInterval } from '../../mqtt/index.ts'
import { addSums, byDay, DAY_MS, dayOf, totalsOf } from './days.ts'
import type { Counts, Entry } from './rounds.ts'

/** While nothing can be stored, a process keeps this many days for each tenant, and this many days of all tenants. */
const DAYS_MAX = 31
const TENANT_DAYS_MAX = 200_000

/** The counts that are in no round yet. */
export class PendingCounts {
  #byTenant = new Map<TenantId, Counts>()
  #deleted: Entry[] = []
  #tenantDays = 0

  get size(): number {
    return this.#byTenant.size + this.#deleted.length
  }

  /** Returns false if counts were dropped because of a limit. */
  add({ fromMs, toMs, tallies }: MeteredInterval, accountOf: (tenant: TenantId) => string | null): boolean {
    let isComplete = true
    for (const [tenant, tally] of tallies) {
      let counts = this.#byTenant.get(tenant)
      if (counts === undefined) {
        const account = accountOf(tenant)
        // Any other tenant needs an entry even at the limit, because its level must not become wrong.
        if (this.#tenantDays >= TENANT_DAYS_MAX && account === null && tally.connections === 0) {
          isComplete = false
          continue
        }
        counts = { fromMs, toMs: fromMs, days: {}, connections: 0, account, isDeleted: false }
        this.#byTenant.set(tenant, counts)
      }
      const { days, connections } = counts
      const add = (day: number, added: { connectedMs: number }): void => {
        if (days[day] === undefined && this.#tenantDays < TENANT_DAYS_MAX && Object.keys(days).length < DAYS_MAX) {
          days[day] = totalsOf()
          this.#tenantDays++
        }
        if (days[day] === undefined) isComplete = false
        else addSums(days[day], added)
      }
      if (connections > 0) {
        for (const [day, ms] of byDay(Math.max(counts.toMs, fromMs - DAYS_MAX * DAY_MS), fromMs))
          add(day, { connectedMs: connections * ms })
      }
      // An interval ends at midnight, give or take the timer's delay.
      add(dayOf(Math.max((fromMs + toMs) / 2, toMs - 60_000)), tally)
      counts.toMs = toMs
      counts.connections = tally.connections
    }
    return isComplete
  }

  /** Keeps a deleted tenant's counts apart from those of the next tenant with its name. */
  markDeleted(tenant: TenantId): void {
    const counts = this.#byTenant.get(tenant)
    if (counts === undefined) return
    counts.isDeleted = true
    this.#byTenant.delete(tenant)
    this.#deleted.push([tenant, counts])
  }

  /** Removes all counts, and adds an entry for each of `others` that has none. */
  take(others: Iterable<TenantId>): Entry[] {
    const entries: Entry[] = [...this.#deleted, ...this.#byTenant]
    for (const tenant of others) if (!this.#byTenant.has(tenant)) entries.push([tenant, null])
    this.#byTenant = new Map()
    this.#deleted = []
    this.#tenantDays = 0
    return entries
  }
}
