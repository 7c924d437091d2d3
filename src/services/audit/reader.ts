import { BrokerError } from '../../base/errors.ts'
import type { RecordReader } from '../../kv/records/index.ts'
import { type AuditEntry, OPERATORS_LOG, OTHERS_LOG } from './entries.ts'

export interface AuditPage {
  entries: AuditEntry[]
  next: string | null
}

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
