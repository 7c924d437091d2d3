import type { Result } from '../../../api-client/client.ts'
import { formatAge, formatBytes, formatTable } from '../../../command/table.ts'
import { formatWarnings } from '../../../command/typed-names.ts'
import { NO_SIZE_LIMIT } from '../../../domain/stream-size-limit.ts'

export type StreamDetail = Result<'GET /tenants/{tenant}/streams/{name}'>
export type StreamList = Pick<Result<'GET /streams'>, 'streams'>
export type ReaderPage = Result<'GET /tenants/{tenant}/streams/{name}/readers'>
type Stream = StreamList['streams'][number]

const NUMBERS = new Set(['MESSAGES', 'SIZE', 'PARTITION', 'BEHIND', 'LAG', 'MISSED'])

export function formatStreams({ streams }: StreamList, withTenant: boolean): string {
  if (streams.length === 0) return 'No streams. Create one with: flockmq streams create NAME --filter FILTER\n'
  const rows = streams.map((stream) => [
    stream.tenant,
    stream.name,
    stream.state,
    String(stream.messages ?? '?'),
    stream.bytes === null ? '?' : formatBytes(stream.bytes),
    ago(stream.oldestAt),
    formatRetention(stream),
    stream.filters.join(' '),
  ])
  const table = [['TENANT', 'NAME', 'STATE', 'MESSAGES', 'SIZE', 'OLDEST', 'RETENTION', 'FILTERS'], ...rows]
  const errors = streams.flatMap(({ name, error, warnings = [] }) =>
    [...(error === undefined ? [] : [error]), ...warnings].map((text) => `stream ${name}: ${text}`),
  )
  return formatTable(withTenant ? table : table.map((cells) => cells.slice(1)), NUMBERS) + formatWarnings(errors)
}

export function formatStream(stream: StreamDetail): string {
  const { declaredBy, partitionStatus } = stream
  const at = (time: string | null) => (time === null ? '-' : `${time} (${ago(time)})`)
  const table = formatTable([
    ['name', stream.name],
    ['tenant', stream.tenant],
    ['state', stream.state],
    ['filters', stream.filters.join(' ')],
    ['retention', formatRetention(stream)],
    ['partitions', String(stream.partitions)],
    ['created', at(stream.createdAt)],
    ...(declaredBy.length === 0 ? [] : [['defined in', `the configuration file of ${declaredBy.join(', ')}`]]),
    ['contents', stream.error ?? formatContents(stream)],
    ['oldest', at(stream.oldestAt)],
    ['newest', at(stream.newestAt)],
  ])
  const summary = table + formatWarnings(stream.warnings ?? [])
  if (partitionStatus.length === 0) return summary
  const rows = partitionStatus.map(({ partition, messages, bytes, oldestAt, newestAt, leader }) => {
    return [String(partition), String(messages), formatBytes(bytes), ago(oldestAt), ago(newestAt), leader ?? '-']
  })
  return `${summary}\n${formatTable([['PARTITION', 'MESSAGES', 'SIZE', 'OLDEST', 'NEWEST', 'LEADER'], ...rows], NUMBERS)}`
}

export function formatReaders({ readers, silent, more }: Omit<ReaderPage, 'next'> & { more: boolean }): string {
  const rows = readers.map(({ client, node, lagMessages, lagMs, missed, subscription }) => {
    return [client, node ?? 'offline', String(lagMessages), formatAge(lagMs), String(missed ?? '-'), subscription]
  })
  const header = ['CLIENT', 'NODE', 'BEHIND', 'LAG', 'MISSED', 'SUBSCRIPTION']
  return [
    rows.length === 0 ? 'No readers.\n' : formatTable([header, ...rows], NUMBERS),
    more ? 'There may be more readers: raise --limit\n' : '',
    formatWarnings(silent.map(({ node, error }) => `the readers on node ${node} are missing: ${error}`)),
  ].join('')
}

export function formatRetention({ retentionMs, retentionBytes }: Stream): string {
  const age = formatAge(retentionMs).replace(/(?<=[a-z])0[hms]$/, '')
  return retentionBytes >= NO_SIZE_LIMIT ? age : `${age} or ${formatBytes(retentionBytes)}`
}

export function formatContents({ messages, bytes }: Pick<Stream, 'messages' | 'bytes'>): string {
  if (messages === null || bytes === null) return 'an unknown number of messages'
  return `${formatCount(messages)} (${formatBytes(bytes)})`
}

export function formatCount(messages: number): string {
  return `${messages} ${messages === 1 ? 'message' : 'messages'}`
}

function ago(time: string | null): string {
  return time === null ? '-' : `${formatAge(Date.now() - Date.parse(time))} ago`
}
