import { addSums, byDay, DAY_MS, dayOf, TOTALS, type Totals, totalsOf } from './days.ts'
import { KEYS, type Levels, scan, type Transaction } from './records.ts'

/** Maximum days of idleness that one transaction turns into daily totals. */
const SETTLED_DAYS_MAX = 100
/** Maximum processes with a connection level for one tenant. The level of a crashed one that never returns stays until then. */
const WRITERS_MAX = 400

const noLevels = (): Levels => ({ account: null, connections: {}, stored: {}, storedSinceMs: 0 })

/** One tenant's levels and daily totals, within a transaction. */
export class Ledger {
  readonly levels: Levels
  readonly #transaction: Transaction
  readonly #tenant: string

  constructor(transaction: Transaction, tenant: string) {
    this.#transaction = transaction
    this.#tenant = tenant
    this.levels = transaction.get(KEYS.levels(tenant)) ?? noLevels()
  }

  get #storedBytes(): number {
    return Object.values(this.levels.stored).reduce((sum, bytes) => sum + bytes, 0)
  }

  /** Yields what the levels add to the stored totals between two times. */
  *accrued(fromMs: number, toMs: number): Generator<[day: number, added: Partial<Totals>]> {
    for (const [writer, { count, sinceMs }] of Object.entries(this.levels.connections)) {
      const days = byDay(Math.max(fromMs, sinceMs), Math.min(toMs, this.#seenMs(writer)))
      for (const [day, ms] of days) yield [day, { connectedMs: count * ms }]
    }
    const storedBytes = this.#storedBytes
    if (storedBytes === 0) return
    for (const [day, ms] of byDay(Math.max(fromMs, this.levels.storedSinceMs), toMs))
      yield [day, { storedBytes, storedByteSeconds: Math.round((storedBytes * ms) / 1_000) }]
  }

  /**
   * Moves what the levels have accrued into the totals, which changes no result of a read. Returns false if that takes
   * another transaction.
   */
  settle(toMs: number): boolean {
    const { levels } = this
    const connections = Object.entries(levels.connections)
    const starts = connections.flatMap(([writer, { sinceMs }]) => (sinceMs < this.#seenMs(writer) ? sinceMs : []))
    if (this.#storedBytes > 0) starts.push(levels.storedSinceMs)
    const untilMs = Math.min(toMs, Math.min(...starts) + SETTLED_DAYS_MAX * DAY_MS)
    for (const [day, added] of this.accrued(0, untilMs)) this.add(levels.account!, day, added)
    for (const [writer, level] of connections)
      level.sinceMs = Math.max(level.sinceMs, Math.min(untilMs, this.#seenMs(writer)))
    levels.storedSinceMs = Math.max(levels.storedSinceMs, untilMs)
    this.#save()
    return untilMs === toMs
  }

  add(account: string, day: number, added: Partial<Totals>): void {
    const key = KEYS.day(this.#tenant, day, account)
    const stored = this.#transaction.get(key)
    if (stored === null) this.#transaction.create(KEYS.month(day, this.#tenant), true)
    const totals = totalsOf(stored ?? [])
    addSums(totals, added)
    totals.storedBytes = added.storedBytes ?? totals.storedBytes
    this.#transaction.set(
      key,
      TOTALS.map((name) => totals[name]),
    )
  }

  /** Returns the open account. If there is none, it opens one under `id`. */
  open(id: string): string {
    if (this.levels.account !== null) return this.levels.account
    this.levels.account = id
    this.#transaction.set(KEYS.account(this.#tenant, id), { deletedAtMs: null })
    this.#save()
    return id
  }

  /** Replaces a writer's level, which has held until `fromMs`, with `count` from `toMs` on. The ledger must be settled. */
  setConnections(writer: string, count: number, fromMs: number, toMs: number): void {
    const { account, connections } = this.levels
    const own = connections[writer]
    if (own !== undefined) {
      for (const [day, ms] of byDay(Math.max(own.sinceMs, fromMs - SETTLED_DAYS_MAX * DAY_MS), fromMs))
        this.add(account!, day, { connectedMs: own.count * ms })
    }
    // The node's earlier processes have ended, so their levels go too.
    const node = writer.slice(0, writer.lastIndexOf('/') + 1)
    const kept = Object.entries(connections).filter(
      ([other]) => !other.startsWith(node) && this.#transaction.get(KEYS.writer(other)) !== null,
    )
    if (count > 0) kept.push([writer, { count, sinceMs: toMs }])
    kept.sort(([, a], [, b]) => b.sinceMs - a.sinceMs)
    this.levels.connections = Object.fromEntries(kept.slice(0, WRITERS_MAX))
    this.#save()
  }

  /** The new bytes count from the time until which the ledger is settled. */
  setStored(stored: Levels['stored']): void {
    this.levels.stored = stored
    this.add(this.levels.account!, dayOf(this.levels.storedSinceMs), { storedBytes: this.#storedBytes })
    this.#save()
  }

  /** Marks all accounts as those of a deleted tenant. Returns false if that takes another transaction. */
  close(nowMs: number): boolean {
    if (!this.settle(nowMs)) return false
    const transaction = this.#transaction
    for (const [id, { deletedAtMs }] of scan(transaction.records, KEYS.account(this.#tenant, ''))) {
      if (transaction.isFull) return false
      if (deletedAtMs === null) transaction.set(KEYS.account(this.#tenant, id), { deletedAtMs: nowMs })
    }
    // Empty levels are stored even if there were none, so that a batch in flight conflicts instead of opening an account.
    transaction.set(KEYS.levels(this.#tenant), noLevels())
    transaction.create(KEYS.month(dayOf(nowMs), this.#tenant), true)
    return true
  }

  #seenMs(writer: string): number {
    return this.#transaction.get(KEYS.writer(writer))?.seenMs ?? 0
  }

  #save(): void {
    this.#transaction.set(KEYS.levels(this.#tenant), this.levels)
  }
}
