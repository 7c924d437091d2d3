import type { BackupProgress, BackupSummary, RecordCounts } from '../../admin/backup/format/index.ts'
import { formatBytes, formatTable } from '../table.ts'

/** The label that the command line shows for each type of record in a backup. */
export const RECORD_LABELS: Readonly<Record<keyof RecordCounts, string>> = {
  session: 'sessions',
  subscription: 'subscriptions',
  group: 'shared groups',
  queued: 'queued messages',
  retained: 'retained messages',
  setting: 'settings and rules',
  row: 'users, roles, tokens and bans',
  connector: 'connectors',
  connectorQueue: 'connector queues',
}

export function formatProgress({ bytes, counts }: BackupProgress): string {
  return `${formatBytes(bytes)}: ${counts.session} sessions, ${counts.queued} queued, ${counts.retained} retained`
}

export function formatSummary({ header, counts, bytes, checksum }: BackupSummary): string {
  return formatTable([
    ['scope', header.tenant === null ? 'whole cluster' : `tenant ${header.tenant}`],
    ['created', `${new Date(header.createdAtMs).toISOString()} by ${header.source}`],
    ['size', formatBytes(bytes)],
    ['checksum', checksum],
    ...Object.entries(RECORD_LABELS).map(([type, label]) => [label, String(counts[type as keyof RecordCounts])]),
  ])
}
