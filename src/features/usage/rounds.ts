/** Adds a process's counts to the stored totals, exactly once. */
import { createHash } from 'node:crypto'
import type { TenantId } from '../../domain/ids.ts'
import { dayOf, type Totals } from './days.ts'
import { Ledger } from './ledger.ts'
import { KEYS, type Key, scan, type Transaction } from './records.ts'
import type { Measure } from './stored-bytes.ts'

/** The number of entries whose records are read together. */
const PREFETCHED = 25

/** What one process has counted for a tenant between two times. */
export interface Counts {
  fromMs: number
  toMs: number
  days: Record<number, Totals>
  /** The open connections at `toMs`. */
  connections: number
  /** The account that was open when the first of the counts was taken. */
  account: string | null
  /** Whether the tenant has been deleted since. */
  isDeleted: boolean
}

/** Without counts, only the tenant's stored bytes may have changed. */
export type Entry = [tenant: TenantId, counts: Counts | null]

/** All changes of one process until `toMs`. Its entries keep their positions, because its progress is an index. */
export interface Round {
  writer: string
  number: number
  toMs: number
  needsHeartbeat: boolean
  entries: Entry[]
  /** The number of entries that are known to be stored. */
  written: number
}

/**
 * Sorts entries by tenant, and rotates them to a start that depends on the writer. Processes that serve the same tenants
 * then work on different ones at a time. In the order of arrival, nearly any two batches would share a tenant and conflict.
 */
export function inWriteOrder(entries: readonly Entry[], writer: string): Entry[] {
  const sorted = entries.toSorted(([a], [b]) => (a < b ? -1 : a > b ? 1 : 0))
  const fraction = createHash('sha256').update(writer).digest().readUInt32BE() / 2 ** 32
  const first = sorted[Math.floor(fraction * sorted.length)]?.[0]
  // The entry of a deleted tenant stays ahead of that of the next tenant with its name.
  const start = sorted.findIndex(([tenant]) => tenant === first)
  return [...sorted.slice(start), ...sorted.slice(0, start)]
}

export interface BatchContext {
  transaction: Transaction
  measure: Measure
  isDeleting(tenant: TenantId): boolean
}

/**
 * Fills a transaction with the next entries of a round, and returns how many are stored once it has committed. The
 * writer's progress is part of it, so of two attempts for the same entries only one can commit.
 */
export function planBatch(round: Round, context: BatchContext): number {
  const { transaction } = context
  const { entries } = round
  const key = KEYS.writer(round.writer)
  const progress = transaction.get(key) ?? { round: 0, written: 0, seenMs: 0 }
  if (progress.round > round.number) return entries.length
  let written = Math.max(round.written, progress.round === round.number ? progress.written : 0)
  const newAccount = createHash('sha256').update(`${round.writer}/${round.number}`).digest('hex').slice(0, 12)
  const accountAt = (index: number): string => newAccount + index.toString(16)
  const first = written
  while (written < entries.length && !transaction.isFull) {
    if ((written - first) % PREFETCHED === 0) prefetch(transaction, round, written, accountAt)
    if (!addEntry(entries[written]!, round, accountAt(written), context)) break
    written++
  }
  const isLast = written === entries.length
  if (!transaction.isEmpty || (isLast && round.needsHeartbeat))
    transaction.set(key, { round: round.number, written, seenMs: isLast ? round.toMs : progress.seenMs })
  return written
}

/** Reads the records that the entries from `first` on usually need. */
function prefetch(transaction: Transaction, round: Round, first: number, accountAt: (index: number) => string): void {
  const entries = round.entries.slice(first, first + PREFETCHED)
  const day = dayOf(round.toMs)
  const keys = entries.flatMap(([tenant, counts], i): Key<unknown>[] => {
    const levels = KEYS.levels(tenant)
    if (counts === null) return [levels]
    if (counts.account !== null) return [levels, KEYS.day(tenant, day, counts.account)]
    const account = accountAt(first + i)
    return [levels, KEYS.day(tenant, day, account), KEYS.account(tenant, account), KEYS.month(day, tenant)]
  })
  transaction.prefetch(keys)
}

/** Returns false if the entry must be repeated in the next transaction. */
function addEntry([tenant, counts]: Entry, round: Round, newAccount: string, context: BatchContext): boolean {
  const { transaction, measure, isDeleting } = context
  const ledger = new Ledger(transaction, tenant)
  const open = ledger.levels.account
  const addCounts = (account: string): void => {
    for (const [day, totals] of Object.entries(counts?.days ?? {})) {
      const { storedBytes: _, ...sums } = totals
      ledger.add(account, Number(day), sums)
    }
  }
  const earlier = counts?.account ?? null
  if (earlier !== null && earlier !== open && transaction.get(KEYS.account(tenant, earlier)) !== null) {
    addCounts(earlier)
    return true
  }
  if (isDeleting(tenant) ? open === null : counts?.isDeleted) {
    if (counts !== null) addCounts(closedAccount(transaction, tenant, counts, newAccount))
    return true
  }
  const stored = measure(tenant, ledger.levels.stored)
  if (stored === null && counts === null) return true
  if (!ledger.settle(round.toMs)) return false
  addCounts(ledger.open(newAccount))
  if (counts !== null) ledger.setConnections(round.writer, counts.connections, counts.fromMs, counts.toMs)
  if (stored !== null) ledger.setStored(stored)
  return true
}

/** Returns the account for counts that arrive after their tenant's deletion, and creates it if they are its first. */
function closedAccount(transaction: Transaction, tenant: TenantId, counts: Counts, newAccount: string): string {
  const [first] = [...scan(transaction.records, KEYS.account(tenant, ''))]
    .filter(([, { deletedAtMs }]) => deletedAtMs !== null && deletedAtMs >= counts.fromMs)
    .sort(([, a], [, b]) => Math.abs(a.deletedAtMs! - counts.toMs) - Math.abs(b.deletedAtMs! - counts.toMs))
  if (first !== undefined) return first[0]
  transaction.set(KEYS.account(tenant, newAccount), { deletedAtMs: counts.toMs })
  // Rewriting the levels makes two processes that do this together conflict, so that they share one account.
  transaction.set(KEYS.levels(tenant), new Ledger(transaction, tenant).levels)
  return newAccount
}
