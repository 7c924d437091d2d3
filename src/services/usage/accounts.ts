import { BrokerError } from '../../base/errors.ts'
import type { TenantAccounts } from '../backup/restore/owners.ts'
import { KEYS, scan, Transaction, type UsageTable } from './records.ts'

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
