import { DAY_MS, formatDay } from './days.ts'
import { KEYS, scan, Transaction, type UsageTable } from './records.ts'

/** Maximum transactions in one call, so that expiry does not hold up the next flush. */
const TRANSACTIONS_MAX = 50

/** Deletes some of the records of the months that ended before `firstDay`. Returns true if none is left. */
export async function expire(records: UsageTable, firstDay: number): Promise<boolean> {
  for (let count = 0; count < TRANSACTIONS_MAX; count++) {
    const transaction = new Transaction(records)
    for (const key of expiredKeys(transaction, firstDay)) {
      transaction.set(key, null)
      if (transaction.isFull) break
    }
    if (transaction.isEmpty) return true
    await transaction.commit()
  }
  return false
}

function* expiredKeys(transaction: Transaction, firstDay: number): Generator<{ tenant: string; name: string }> {
  const { records } = transaction
  const firstMonth = formatDay(firstDay).slice(0, 7)
  const firstMs = firstDay * DAY_MS
  for (const [rest] of scan(records, { tenant: '', name: 'month/' })) {
    const [month, tenant] = [rest.slice(0, 7), rest.slice(8)]
    if (month >= firstMonth) break
    const prefix = `day/${month}`
    for (const [day] of scan(records, { tenant, name: prefix })) yield { tenant, name: prefix + day }
    const levels = transaction.get(KEYS.levels(tenant))
    const [later] = scan(records, { tenant, name: 'day/' }, `${month}~`)
    const hasLevels = Object.keys({ ...levels?.connections, ...levels?.stored }).length > 0
    const isUnused = later === undefined && !hasLevels
    // The levels go first, so that they never name an account that is gone.
    if (isUnused && levels !== null) yield KEYS.levels(tenant)
    for (const [id, { deletedAtMs }] of scan(records, KEYS.account(tenant, '')))
      if (isUnused || (deletedAtMs !== null && deletedAtMs < firstMs)) yield KEYS.account(tenant, id)
    yield { tenant: '', name: `month/${rest}` }
  }
  // A writer without a heartbeat is in the middle of its first round.
  for (const [id, { seenMs }] of scan(records, KEYS.writer('')))
    if (seenMs > 0 && seenMs < firstMs - 31 * DAY_MS) yield KEYS.writer(id)
}
