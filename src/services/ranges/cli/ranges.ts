import type { Body, Query, Result } from '../../../api-client/client.ts'
import { compareUtf16 } from '../../../base/collections/top-k.ts'
import { apiRequest } from '../../../cli/api-client.ts'
import { EXIT } from '../../../cli/exit.ts'
import type { ConfigFlags } from '../../../cli/load-config.ts'
import { type ShowFlags, show, type WatchFlags, watch } from '../../../cli/output.ts'
import { formatBytes, formatTable } from '../../../cli/table.ts'

type RangeList = Result<'GET /ranges'>
type RangeExplanation = Result<'GET /ranges/{id}'>
type QueriedNode = RangeList['nodes'][number]
type RangeInfo = RangeList['ranges'][number]
type ReplicaInfo = RangeInfo['replicas'][number]
type Service = Query<'GET /ranges'>['service']

const ACTION_MS_MAX = 90_000
const NUMERIC_COLUMNS = new Set(['TERM', 'COMMIT', 'APPLIED', 'LAG', 'LOG', 'SIZE', 'WRITES/S', 'QUERIES/S'])
const HEADER = ['RANGE', 'NODE', 'KIND', 'ROLE', 'TERM', 'EPOCH', 'COMMIT', 'APPLIED', 'LAG', 'LOG']
const HEADER_END = ['SIZE', 'WRITES/S', 'QUERIES/S', 'NOTE']

/** Prints the ranges of the cluster with their replicas. */
export async function ranges(flags: WatchFlags & { service?: Service }): Promise<number> {
  const { service = null } = flags
  const { ranges: found } = await watch(flags, { query: () => fetchRanges(flags, service), format: formatRanges })
  return found.length > 0 && found.every(({ leader }) => leader !== null) ? EXIT.ok : EXIT.notReady
}

/** Prints the state of one range with an explanation. */
export async function explainRange(id: string, flags: ShowFlags): Promise<number> {
  const explained = await apiRequest(flags, 'GET /ranges/{id}', { to: 'explain a range', params: { id } })
  show(flags, explained, formatExplained)
  return explained.range.leader === null ? EXIT.notReady : EXIT.ok
}

/** Splits, transfers, moves or merges a range, and prints the result. */
export async function actOnRange(
  id: string,
  act: 'split' | 'transfer' | 'move' | 'merge',
  body: Body<'POST /ranges/{id}/{act}'>,
  flags: ShowFlags,
): Promise<number> {
  const done = await apiRequest(flags, 'POST /ranges/{id}/{act}', {
    to: `${act} a range`,
    params: { id, act },
    body,
    msMax: ACTION_MS_MAX,
  })
  return show(flags, done, ({ message }) => `${message}\n`)
}

export async function fetchRanges(flags: ConfigFlags, service: Service): Promise<Omit<RangeList, 'next'>> {
  const found: RangeInfo[] = []
  let nodes: QueriedNode[] = []
  let after: string | null = ''
  while (after !== null) {
    const page: RangeList = await apiRequest(flags, 'GET /ranges', { to: 'list the ranges', query: { after, service } })
    found.push(...page.ranges)
    nodes = page.nodes
    after = page.next
  }
  return { nodes, ranges: found.sort(byKeys) }
}

export function formatRanges({ nodes, ranges: found }: Omit<RangeList, 'next'>): string {
  const leaderless = found.filter(({ leader }) => leader === null).length
  const lacking = leaderless === 0 ? '' : `, ${leaderless} without a leader`
  const silent = formatUnreachable(nodes)
  const title = `${found.length} ranges on ${nodes.length} nodes${lacking}, * marks the leading node\n`
  const rows = found.flatMap((range) => range.replicas.map((replica) => row(range, replica)))
  return `${title}${silent}${formatTable([[...HEADER, ...HEADER_END], ...rows], NUMERIC_COLUMNS)}`
}

function formatUnreachable(nodes: readonly QueriedNode[]): string {
  const lines = nodes.filter(({ error }) => error !== null)
  return lines.map(({ name, error }) => `node ${name} did not respond: ${error}\n`).join('')
}

/**
 * Formats one replica as a table row. Values that describe the whole range appear in the leader's row, or in the first
 * row if there is no leader.
 */
function row(range: RangeInfo, replica: ReplicaInfo): string[] {
  const { id, epoch, term, leader, joint, sizeBytes, writeLoad, queryLoad, replicas } = range
  const { node, kind, role, commit, applied, lag, logBytes, note } = replica
  const leads = leader?.id === replica.id
  const heads = leads || (leader === null && replica === replicas[0])
  const own = (value: number | null, format: (value: number) => string = String) =>
    heads && value !== null ? format(value) : '-'
  const known = (value: number | null, format: (value: number) => string = String) =>
    value === null ? '-' : format(value)
  return [
    ...[id, `${node}${leads ? '*' : ''}`, kind, role ?? '-', String(term), `${epoch.version}/${epoch.confVersion}`],
    ...[known(commit), known(applied), known(lag), known(logBytes, formatBytes)],
    ...[own(sizeBytes, formatBytes), own(writeLoad), own(queryLoad)],
    joint && heads ? `${note}, membership change in progress` : note,
  ]
}

export function formatExplained({ range, nodes, sentences }: RangeExplanation): string {
  const { id, service, epoch, term, leader } = range
  const where = leader === null ? 'no leader' : `leader ${leader.node}`
  const lines = [
    `range ${id} of ${service}: ${formatKeys(range)}`,
    `  term ${term}, epoch ${epoch.version}/${epoch.confVersion}, ${where}`,
    ...sentences.map((sentence) => `  ${sentence}`),
  ]
  return `${lines.join('\n')}\n${formatUnreachable(nodes)}`
}

function formatKeys({ start, end }: RangeInfo): string {
  if (start === null && end === null) return 'all keys'
  if (start === null) return `keys before ${end}`
  return end === null ? `keys from ${start}` : `keys from ${start} to before ${end}`
}

/** Orders ranges by service, then by start key (in hexadecimal). */
function byKeys(a: RangeInfo, b: RangeInfo): number {
  return compareUtf16(a.service, b.service) || compareUtf16(a.start ?? '', b.start ?? '') || compareUtf16(a.id, b.id)
}
