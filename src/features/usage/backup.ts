/** A backup holds each account's daily totals, and no levels. Totals only grow, so a restore keeps the higher ones. */

import { BrokerError } from '../../base/errors.ts'
import { compareAndSet, RETRY } from '../../base/scheduling/compare-and-set.ts'
import { civilClock } from '../../base/time/civil-time.ts'
import { USAGE_OPTIONS } from '../../config/schema-metrics.ts'
import type { TenantId } from '../../domain/ids.ts'
import type * as proto from '../../rpc/generated/backup.ts'
import { backupMessage, named, ownTenant, type RecordType, type Typed } from '../backup/format/index.ts'
import { isTime } from '../backup/format/validation.ts'
import type { TenantAccounts } from '../backup/restore/owners.ts'
import type { Outcome } from '../backup/restore/report.ts'
import { type BackupStage, ofType, positionAt, type RestoreStep } from '../backup/stage.ts'
import { textOf } from '../backup/stages/section.ts'
import { formatDay, parseDay, SUMS, TOTALS, totalsOf } from './days.ts'
import { Ledger } from './ledger.ts'
import { UsageReader } from './reader.ts'
import { KEYS, scan, Transaction, tenantAfter, type UsageTable } from './records.ts'

export type UsageRecord = Typed<'usage', proto.Usage>

declare module '../backup/format/records.ts' {
  interface BackupRecords {
    usage: UsageRecord
  }
}

type Parts = { usage: UsageReader }

/** One read of an export ends after this many tenants and days. */
const READ_MAX = 256
const CONFLICTS_MAX = 20

const USAGE: RecordType<UsageRecord> = {
  name: 'usage',
  field: 15,
  schema: backupMessage('Usage'),
  label: 'days of usage',
  describe: ({ day, tenant }) => named('the usage of', day, tenant),
  problemOf(record) {
    if (parseDay(record.day) === null) return 'an invalid day'
    if (!/^[0-9a-f]{1,32}$/.test(record.account)) return 'an invalid account'
    if (record.deletedAtMs !== null && !isTime(record.deletedAtMs)) return 'an invalid time of deletion'
    return TOTALS.every((name) => record[name] >= 0 && record[name] < 1e21) ? null : 'an invalid total'
  },
  tenantOf: ownTenant,
  precheck: 'always',
  batchMax: 2_000,
}

export const USAGE_BACKUP: BackupStage<Parts> = {
  name: 'usage',
  order: 95,
  types: [USAGE],
  export: {
    code: 13,
    read({ parts, scope, position, add, isFull }, feature: Partial<Parts>) {
      if (scope.withUsage === false) return null
      // A salvage has no running feature, and knows no retention.
      const usage =
        feature.usage ?? new UsageReader(parts.records, civilClock(parts.clock), () => USAGE_OPTIONS.retentionDays.max)
      let tenant = scope.tenant ?? tenantAfter(usage.records, textOf(position))
      for (let count = 0; tenant !== null; tenant = tenantAfter(usage.records, tenant)) {
        const days = usage.accountDays(tenant, usage.kept)
        for (const { account, day, deletedAtMs, totals } of days) {
          if (scope.tenant !== null && deletedAtMs !== null) continue
          add({ type: 'usage', tenant: tenant as TenantId, day: formatDay(day), account, deletedAtMs, ...totals })
        }
        if (scope.tenant !== null) break
        count += 1 + days.length
        if (count >= READ_MAX || isFull()) return positionAt(tenant)
      }
      return null
    },
  },
  restore: restoreUsage,
}

async function restoreUsage({ records, options, report }: RestoreStep, { usage }: Parts): Promise<void> {
  const given = ofType(records, 'usage')
  if (given.length > 0) await usage.records.sync()
  const contended = () =>
    new BrokerError('UNAVAILABLE', 'Cannot restore usage while another request is changing it: retry')
  let done = 0
  await compareAndSet(CONFLICTS_MAX, contended, async () => {
    while (done < given.length) {
      const transaction = new Transaction(usage.records)
      const outcomes: Outcome[] = []
      while (done + outcomes.length < given.length && !transaction.isFull)
        outcomes.push(restoreDay(transaction, given[done + outcomes.length]!, usage.kept.from))
      if (!options.dryRun && !(await transaction.commit())) return RETRY
      for (const outcome of outcomes) report.add(given[done++]!, outcome)
    }
    return
  })
}

function restoreDay(transaction: Transaction, record: UsageRecord, firstDay: number): Outcome {
  const { tenant, account, deletedAtMs } = record
  const day = parseDay(record.day)!
  if (day < firstDay) return 'expired'
  const ledger = new Ledger(transaction, tenant)
  // This cluster does the counting for that account, so no backup knows more.
  if (ledger.levels.account === account) return 'present'
  const known = transaction.get(KEYS.account(tenant, account))
  if (known === null || (known.deletedAtMs === null && deletedAtMs !== null))
    transaction.set(KEYS.account(tenant, account), { deletedAtMs })
  const values = transaction.get(KEYS.day(tenant, day, account))
  const stored = totalsOf(values ?? [])
  const missing = SUMS.map((name) => Math.max(0, record[name] - stored[name]))
  if (values !== null && missing.every((amount) => amount === 0)) return 'present'
  ledger.add(account, day, totalsOf([...missing, record.storedBytes]))
  return 'restored'
}

/** Gives a restore access to the accounts. A reopened account is like a restored one: new usage goes to another. */
export function tenantAccounts(records: UsageTable): TenantAccounts {
  const of: TenantAccounts['of'] = (tenant) =>
    new Map([...scan(records, KEYS.account(tenant, ''))].map(([id, { deletedAtMs }]) => [id, deletedAtMs]))
  return {
    of,
    async reopen(tenant, deletedAtMs) {
      const ids = [...of(tenant)].flatMap(([id, closedMs]) => (closedMs === deletedAtMs ? id : []))
      while (ids.length > 0) {
        const transaction = new Transaction(records)
        while (ids.length > 0 && !transaction.isFull)
          transaction.set(KEYS.account(tenant, ids.pop()!), { deletedAtMs: null })
        if (!(await transaction.commit()))
          throw new BrokerError('UNAVAILABLE', 'Cannot restore usage while another request is changing it: retry')
      }
    },
  }
}
