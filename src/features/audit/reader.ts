import { setImmediate as nextTurn } from 'node:timers/promises'
import type { Static } from '@sinclair/typebox'
import { asBuffer } from '../../base/bytes/binary.ts'
import { BrokerError } from '../../base/errors.ts'
import { jsonFields } from '../../base/text/json.ts'
import type { RecordReader } from '../../kv/records/index.ts'
import { RECORD_LIMITS, type RecordKey, type RecordPage } from '../../kv/records/index.ts'
import { type AuditEntry, OPERATORS_LOG, OTHERS_LOG } from './entries.ts'
import type { ENTRIES } from './schemas.ts'

export type AuditPage = Static<typeof ENTRIES>

export interface AuditQuery {
  /** The tenant whose entries to list, or null for all entries. */
  tenant: string | null
  after?: string | undefined
  limit: number
}

/**
 * Reads one page of the audit log from the local replica, newest first. A page may combine several logs, so the cursor
 * lists the last record returned from each, separated by dots.
 */
export function readAudit(records: RecordReader, { tenant, after, limit }: AuditQuery): AuditPage {
  const logs = tenant === null ? [OPERATORS_LOG, OTHERS_LOG] : [tenant]
  const positions = after?.split('.') ?? logs.map(() => '')
  if (positions.length !== logs.length || !positions.every((name) => /^(\d{16})?$/.test(name))) {
    throw new BrokerError('INVALID_ARGUMENT', 'Invalid cursor: "after" must be the "next" of the previous page')
  }
  const sources = logs.map((log, index) => {
    const position = positions[index]!
    const from = position === '' ? null : { tenant: log, name: position }
    const page = records.scan({ table: 'audit', tenant: log, after: from, reverse: true, limit })
    const unread = page.records.map(({ name, value }) => ({
      name,
      entry: JSON.parse(Buffer.from(value).toString()) as AuditEntry,
    }))
    return { position, unread, hasMore: page.next !== null }
  })
  const entries: AuditEntry[] = []
  // Merge the pages read from the audit logs, newest entry first. Stop when one page is used up but its log has more
  // entries, because the next of those could be the newest.
  while (entries.length < limit && !sources.some(({ unread, hasMore }) => hasMore && unread.length === 0)) {
    const [newest] = sources
      .filter(({ unread }) => unread.length > 0)
      .sort((a, b) => b.unread[0]!.entry.timeMs - a.unread[0]!.entry.timeMs)
    if (newest === undefined) break
    const { name, entry } = newest.unread.shift()!
    newest.position = name
    entries.push(entry)
  }
  const isLast = sources.every(({ unread, hasMore }) => !hasMore && unread.length === 0)
  return { entries, next: isLast ? null : sources.map(({ position }) => position).join('.') }
}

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
