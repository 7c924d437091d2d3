import { setImmediate as nextTurn } from 'node:timers/promises'
import { asBuffer } from '../../base/bytes/binary.ts'
import { jsonFields } from '../../base/text/json.ts'
import { RECORD_LIMITS, type RecordKey, type RecordPage, type RecordReader } from '../../kv/records/index.ts'
import { type AuditEntry, OPERATORS_LOG, OTHERS_LOG } from './entries.ts'

/** Whether the audit log shows the deletion of a user or role, or of its tenant, or has dropped entries that could. */
export async function mayHaveBeenDeleted(records: RecordReader, key: RecordKey): Promise<boolean> {
  for (const tenant of [OPERATORS_LOG, OTHERS_LOG]) {
    const scan = { table: 'audit', tenant, limit: RECORD_LIMITS.pageMax } as const
    let page: RecordPage = records.scan(scan)
    if (Number(page.records[0]?.name ?? 1) > 1) return true
    for (;;) {
      if (page.records.some(({ value }) => deletes(jsonFields(asBuffer(value).toString()), key))) return true
      if (page.next === null) break
      await nextTurn()
      page = records.scan({ ...scan, after: page.next })
    }
  }
  return false
}

function deletes({ operation, tenant, target, outcome }: Partial<AuditEntry>, key: RecordKey): boolean {
  if (outcome === 'refused' || tenant !== key.tenant) return false
  if (operation === 'DELETE /tenants/:tenant') return true
  return operation === `DELETE /tenants/:tenant/${key.table}/:name` && target?.name === key.name
}
