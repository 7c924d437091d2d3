import type { Static } from '@sinclair/typebox'
import type { Clock } from '../../base/time/clock.ts'
import { addSums, DAY_MS, type DaySpan, dayOf, formatDay, parseDay, type Totals, totalsOf } from './days.ts'
import { Ledger } from './ledger.ts'
import { type Account, KEYS, scan, Transaction, type UsageTable } from './records.ts'
import type { ROW } from './schemas.ts'

export interface AccountDay extends Account {
  account: string
  day: number
  totals: Totals
}

/** A row of a bill. docs/reference/usage.md defines the fields. */
export type UsageRow = Static<typeof ROW>

/** Reads usage from this node's copy of the table, which needs no quorum. */
export class UsageReader {
  readonly records: UsageTable
  readonly #clock: Clock
  readonly #retentionDays: () => number

  /** @param clock shows civil time */
  constructor(records: UsageTable, clock: Clock, retentionDays: () => number) {
    this.records = records
    this.#clock = clock
    this.#retentionDays = retentionDays
  }

  /** The days that are kept. */
  get kept(): DaySpan {
    const today = dayOf(this.#clock.now())
    return { from: today - this.#retentionDays(), to: today }
  }

  /** Returns the stored totals of each account, plus what the levels have accrued since. */
  accountDays(tenant: string, span: DaySpan): AccountDay[] {
    const from = Math.max(span.from, this.kept.from)
    const transaction = new Transaction(this.records)
    const found = new Map<string, AccountDay>()
    const add = (account: string, day: number, added: Partial<Totals>): void => {
      const key = `${day}/${account}`
      if (!found.has(key)) {
        // If damage has taken the account, its days must not pass to the current tenant.
        const { deletedAtMs } = transaction.get(KEYS.account(tenant, account)) ?? { deletedAtMs: 0 }
        found.set(key, { account, day, deletedAtMs, totals: totalsOf() })
      }
      const { totals } = found.get(key)!
      addSums(totals, added)
      totals.storedBytes = added.storedBytes ?? totals.storedBytes
    }
    for (const [rest, values] of scan<number[]>(this.records, { tenant, name: 'day/' }, formatDay(from))) {
      const day = parseDay(rest.slice(0, 10))!
      if (day > span.to) break
      add(rest.slice(11), day, totalsOf(values))
    }
    const ledger = new Ledger(transaction, tenant)
    const toMs = Math.min(this.#clock.now(), (span.to + 1) * DAY_MS)
    for (const [day, added] of ledger.accrued(from * DAY_MS, toMs)) add(ledger.levels.account!, day, added)
    return [...found.values()]
  }

  /** Returns a tenant's rows in the order of {@link positionOf}. A restored account shares the rows of its tenant. */
  rows(tenant: string, span: DaySpan): UsageRow[] {
    const merged = new Map<string, AccountDay>()
    for (const each of this.accountDays(tenant, span)) {
      const position = positionOf({ day: formatDay(each.day), deletedAtMs: each.deletedAtMs })
      const totals = merged.get(position)?.totals
      if (totals === undefined) merged.set(position, each)
      else {
        addSums(totals, each.totals)
        totals.storedBytes = Math.max(totals.storedBytes, each.totals.storedBytes)
      }
    }
    return [...merged.keys()].sort().map((position) => {
      const { day, deletedAtMs, totals } = merged.get(position)!
      const { connectedMs, storedByteSeconds, storedBytes, ...traffic } = totals
      const connectedSeconds = Math.round(connectedMs / 1_000)
      const storedByteHours = Math.round(storedByteSeconds / 3_600)
      return { tenant, day: formatDay(day), ...traffic, connectedSeconds, storedBytes, storedByteHours, deletedAtMs }
    })
  }
}

/** Orders the rows of one name: by day, and within a day the deleted tenants before the current one. */
export function positionOf({ day, deletedAtMs }: Pick<UsageRow, 'day' | 'deletedAtMs'>): string {
  return `${day}_${deletedAtMs ?? 'now'}`
}
