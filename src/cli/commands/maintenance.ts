import { setTimeout as delay } from 'node:timers/promises'
import { Argument, type Command } from 'commander'
import type { DrainInfo } from '../../admin/maintenance/drain.ts'
import type { LogLevelList } from '../../admin/maintenance/log-levels.ts'
import { LOG_LEVELS } from '../../base/logging.ts'
import { askNode } from '../api-client.ts'
import { examples, integerFrom, withNode } from '../common-options.ts'
import { EXIT } from '../exit.ts'
import { type ShowFlags, show } from '../output.ts'
import { formatTable } from '../table.ts'

type DrainFlags = ShowFlags & { rate?: number; cancel?: boolean }
type LevelFlags = ShowFlags & { node?: string }

const LOOK_MS = 1_000
const AS_CONFIGURED = 'configured'

/** Commands for nodes that stay. */
export function addUpkeep(program: Command, finish: (exitCode: number) => void): void {
  withNode(program.command('drain'))
    .description(
      'Before maintenance: hand over what a node leads, send its clients to others, and wait until that is done.',
    )
    .argument('[node]', 'name or id; default: the node that is asked')
    .option('--rate <count>', 'clients a second; default mqtt.rebalance.perSecond', integerFrom(1))
    .option('--cancel', 'it serves clients again, as after a restart')
    .option('--json', 'print JSON, a line each second')
    .addHelpText(
      'after',
      examples('flockmq drain && flockmq stop', 'flockmq drain n2 --rate 200', 'flockmq drain n2 --cancel'),
    )
    .action(async (node, flags) => finish(await drain(node, flags)))
  withNode(program.command('log-level'))
    .description('Show or change how much nodes write to their logs, while they run; a restart takes it back.')
    .addArgument(new Argument('[level]', 'the least important lines to write').choices([...LOG_LEVELS, AS_CONFIGURED]))
    .option('--node <node>', 'of this node alone, by name or id')
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      examples('flockmq log-level', 'flockmq log-level debug --node n2', `flockmq log-level ${AS_CONFIGURED}`),
    )
    .action(async (level, flags) => finish(await logLevel(level, flags)))
}

async function drain(given: string | undefined, flags: DrainFlags): Promise<number> {
  const node = given ?? (await askNode<{ hostId: string }>(flags, { to: 'tell its id', path: '/status' })).hostId
  const request = { to: 'drain a node', path: `/drain/${encodeURIComponent(node)}` }
  const tell = (info: DrainInfo) => process.stdout.write(`${flags.json ? JSON.stringify(info) : sentence(info)}\n`)
  if (flags.cancel) {
    tell(await askNode(flags, { ...request, method: 'DELETE' }))
    return EXIT.ok
  }
  const body = flags.rate === undefined ? {} : { perSecond: flags.rate }
  let info = await askNode<DrainInfo>(flags, { ...request, method: 'POST', body })
  tell(info)
  while (info.draining && info.connections + info.leaders > 0) {
    await delay(LOOK_MS)
    info = await askNode<DrainInfo>(flags, request)
    tell(info)
  }
  return info.draining ? EXIT.ok : EXIT.failed
}

function sentence({ node, draining, connections, leaders, quorumAtRisk = [] }: DrainInfo): string {
  if (!draining) return `${node} serves clients`
  if (connections + leaders === 0 && quorumAtRisk.length > 0) {
    const cause = 'too few other voters are up and not drained'
    return `${node} has no clients, but stopping it leaves ${quorumAtRisk.join(', ')} without a quorum: ${cause}`
  }
  if (connections + leaders === 0) return `${node} has no clients and leads nothing that another node could: stop it`
  return `${node} is drained: ${connections} clients and ${leaders} leaders are left`
}

async function logLevel(level: string | undefined, flags: LevelFlags): Promise<number> {
  const request = { to: 'change the log', path: '/log-level' }
  const node = flags.node === undefined ? {} : { node: flags.node }
  const body = { level: level === AS_CONFIGURED ? null : level, ...node }
  const list = await askNode<LogLevelList>(flags, level === undefined ? request : { ...request, method: 'PUT', body })
  show(flags, list, formatLevels)
  return list.silent.length === 0 ? EXIT.ok : EXIT.failed
}

function formatLevels({ nodes, silent }: LogLevelList): string {
  const rows = nodes.map(({ node, level, configured }) => [node, level, configured, ''])
  const missing = silent.map(({ node, error }) => [node, '-', '-', error])
  return formatTable([['NODE', 'LEVEL', 'CONFIGURED', 'NOTE'], ...rows, ...missing])
}
