import { formatBytes, formatTable } from '../../../command/table.ts'
import type { BackupHeader, BackupProgress, BackupSummary, RecordFormat, RecordType } from '../format/index.ts'
import type { BackupContents } from '../scope.ts'

export const SECRETS_NOTICE =
  'The backup holds secrets, unencrypted: messages, password hashes and the credentials of connectors. Keep it private.'
/** The start of the source in the header of a salvaged backup. */
export const SALVAGE_SOURCE = 'flockmq salvage'

/** The commands list the record types of the features between these two groups of core types. */
const LISTED_FIRST: readonly string[] = ['session', 'subscription', 'group', 'queued', 'retained']
const LISTED_LAST: readonly string[] = ['setting', 'row', 'connector', 'connectorQueue', 'deadLetterQueue']

export function listedTypes({ types }: RecordFormat): RecordType[] {
  const rankOf = ({ name }: RecordType) => (LISTED_FIRST.includes(name) ? 0 : LISTED_LAST.includes(name) ? 2 : 1)
  return types.toSorted((a, b) => rankOf(a) - rankOf(b))
}

export function formatProgress({ types }: RecordFormat, { bytes, counts }: BackupProgress): string {
  const others = types
    .filter(({ name, progressLabel }) => progressLabel !== undefined && counts[name] > 0)
    .map(({ name, progressLabel }) => `, ${counts[name]} ${progressLabel}`)
  return `${formatBytes(bytes)}: ${counts.session} sessions, ${counts.queued} queued, ${counts.retained} retained${others.join('')}`
}

export function formatScope({ tenant }: BackupHeader): string {
  return tenant === null ? 'whole cluster' : `tenant ${tenant}`
}

export function formatSummary(format: RecordFormat, { header, counts, bytes, checksum }: BackupSummary): string {
  return formatTable([
    ['scope', formatScope(header)],
    ...(header.cluster === undefined ? [] : [['cluster', header.cluster]]),
    ['created', `${new Date(header.createdAtMs).toISOString()} by ${header.source}`],
    ['size', formatBytes(bytes)],
    ['checksum', checksum],
    ...listedTypes(format).map(({ name, label }) => [label, String(counts[name])]),
  ])
}

/** Formats what a backup's records would affect, next to what its header claims. */
export function formatContents(header: BackupHeader, contents: BackupContents): string {
  const { tenants, hasMoreTenants, clusterWide, tokens, moreTokens } = contents
  const wide = Object.entries(clusterWide).flatMap(([kind, count]) => (count > 0 ? [`${kind}: ${count}`] : []))
  const scope = formatTable([
    ...(isSalvaged(header) ? [['salvaged', 'may lack data or have outdated permissions: see its report']] : []),
    ['scope in the header', formatScope(header)],
    ['tenants', `${tenants.join(', ') || 'none'}${hasMoreTenants ? ' and more' : ''}`],
    ['cluster-wide records', wide.join(', ') || 'none'],
    ['API tokens', String(tokens.length + moreTokens || 'none')],
  ])
  if (tokens.length === 0) return scope
  const rows = tokens.map(({ tenant, name, role }) => [
    role,
    tenant === null ? 'WHOLE CLUSTER' : `tenant ${tenant}`,
    name,
  ])
  const rest = moreTokens === 0 ? '' : `and ${moreTokens} more, none with more access than the last\n`
  return `${scope}\n${formatTable([['API ROLE', 'SCOPE', 'TOKEN'], ...rows])}${rest}`
}

export function isSalvaged({ source }: BackupHeader): boolean {
  return source.startsWith(SALVAGE_SOURCE)
}
