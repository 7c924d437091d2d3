import type { Body, Query, Result } from '../../../api-client/client.ts'
import { compareUtf16 } from '../../../base/collections/top-k.ts'
import { STATEFUL_ROLES } from '../../../cluster/roles.ts'
import { apiRequest } from '../../../command/api-client.ts'
import { type AnyCommand, type Command, type Finish, type FlagsOf, Option } from '../../../command/commander.ts'
import { examples, WATCH, withNode } from '../../../command/common-options.ts'
import { EXIT } from '../../../command/exit.ts'
import type { ConfigFlags } from '../../../command/load-config.ts'
import { type ShowFlags, show, watch } from '../../../command/output.ts'
import { apiList } from '../../../command/pages.ts'
import { formatBytes, formatTable } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { LAZY_KEY_SPACE_NAMES } from '../../../kv/key-spaces.ts'

type RangeList = Result<'GET /ranges'>
type RangeExplanation = Result<'GET /ranges/{id}'>
type QueriedNode = RangeList['nodes'][number]
type RangeInfo = RangeList['ranges'][number]
type ReplicaInfo = RangeInfo['replicas'][number]
type KeySpace = Query<'GET /ranges'>['service']

const ACTION_MS_MAX = 90_000
const NUMERIC_COLUMNS = new Set(['TERM', 'COMMIT', 'APPLIED', 'LAG', 'LOG', 'SIZE', 'WRITES/S', 'QUERIES/S'])
const HEADER = ['RANGE', 'NODE', 'KIND', 'ROLE', 'TERM', 'EPOCH', 'COMMIT', 'APPLIED', 'LAG', 'LOG']
const HEADER_END = ['SIZE', 'WRITES/S', 'QUERIES/S', 'NOTE']

export function addRangeList(program: Command, finish: Finish) {
  const command = withNode(topCommand(program, 'ranges', 'Cluster', 40))
    .description('List the ranges (replicated shards of the data) and the state of each replica.')
    .addOption(
      new Option(
        '--service <name>',
        'only ranges of this service, such as dist (subscriptions), inbox (sessions) or retain',
      ).choices(['cluster', ...STATEFUL_ROLES, ...LAZY_KEY_SPACE_NAMES]),
    )
    .option('--json', 'print JSON')
    .option(...WATCH)
    .addHelpText(
      'after',
      examples(
        'flockmq ranges',
        'flockmq ranges --service inbox --watch',
        'flockmq ranges --data /var/lib/flockmq --json',
        'flockmq ranges explain dist-1',
      ),
    )
  command.action(async (flags) => finish(await ranges(flags)))
  withNode(command.command('explain'))
    .description("Show the leader of a range, its lagging replicas, and the balancers' next steps.")
    .argument('<id>', 'range')
    .addHelpText('after', examples('flockmq ranges explain inbox-1', 'flockmq ranges explain dist-1 --json'))
    .option('--json', 'print JSON')
    .action(async (id, flags) => finish(await explainRange(id, flags)))
  addRangeActions(command, finish)
  return command
}

function addRangeActions(command: AnyCommand, finish: Finish): void {
  const add = (name: 'split' | 'transfer' | 'move' | 'merge', description: string, ...shown: string[]) =>
    withNode(command.command(name))
      .description(description)
      .argument('<id>', 'range')
      .addHelpText('after', examples(...shown.map((line) => `flockmq ranges ${name} ${line}`)))
  add('split', 'Split a range (a replicated shard of the data) in two.', 'inbox-1 --middle', 'dist-1 --at 61636d6500')
    .addOption(new Option('--at <key>', 'first key of the right-hand range, in hexadecimal').conflicts('middle'))
    .option('--middle', 'split into two halves of about equal size')
    .action(async (id, { at, middle, ...flags }) =>
      finish(await actOnRange(id, 'split', { at: middle ? 'middle' : at }, flags)),
    )
  add('transfer', 'Transfer the leadership of a range to another voter.', 'dist-1 --to n2')
    .requiredOption('--to <node>', 'node of the new leader (name or id)')
    .action(async (id, { to, ...flags }) => finish(await actOnRange(id, 'transfer', { to }, flags)))
  add(
    'move',
    'Move a replica to another node. The balancer range-spread may move it back. Quiet ranges follow the meta range.',
    'dist-1 --from n1 --to n4',
  )
    .requiredOption('--from <node>', 'source node (name or id)')
    .requiredOption('--to <node>', 'target node (name or id)')
    .action(async (id, { from, to, ...flags }) => finish(await actOnRange(id, 'move', { from, to }, flags)))
  add(
    'merge',
    'Merge a range (data shard) with the next one in key order. Both must have their replicas on the same nodes.',
    'inbox-1',
  ).action(async (id, flags) => finish(await actOnRange(id, 'merge', {}, flags)))
}

/** Prints the ranges of the cluster with their replicas. */
async function ranges(flags: FlagsOf<typeof addRangeList>): Promise<number> {
  const { service = null } = flags
  const { ranges: found } = await watch(flags, { query: () => fetchRanges(flags, service), format: formatRanges })
  return found.length > 0 && found.every(({ leader }) => leader !== null) ? EXIT.ok : EXIT.notReady
}

/** Prints the state of one range with an explanation. */
async function explainRange(id: string, flags: ShowFlags): Promise<number> {
  const explained = await apiRequest(flags, 'GET /ranges/{id}', { to: 'explain a range', params: { id } })
  show(flags, explained, formatExplained)
  return explained.range.leader === null ? EXIT.notReady : EXIT.ok
}

/** Splits, transfers, moves or merges a range, and prints the result. */
async function actOnRange(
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

export async function fetchRanges(flags: ConfigFlags, keySpace: KeySpace): Promise<Omit<RangeList, 'next'>> {
  const request = { to: 'list the ranges', query: { after: '', service: keySpace } }
  const { items, pages } = await apiList(flags, 'GET /ranges', request, { items: 'ranges' })
  return { nodes: pages.at(-1)!.nodes, ranges: items.sort(byKeys) }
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

/** Orders ranges by key space, then by start key (in hexadecimal). */
function byKeys(a: RangeInfo, b: RangeInfo): number {
  return compareUtf16(a.service, b.service) || compareUtf16(a.start ?? '', b.start ?? '') || compareUtf16(a.id, b.id)
}
