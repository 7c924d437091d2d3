import { setTimeout as delay } from 'node:timers/promises'
import type { Result } from '../../../api-client/client.ts'
import { LOG_LEVELS, type LogLevel } from '../../../base/logging.ts'
import { apiRequest } from '../../../command/api-client.ts'
import { Argument, type Command, type Finish, type FlagsOf } from '../../../command/commander.ts'
import { examples, integerFrom, withNode } from '../../../command/common-options.ts'
import { EXIT } from '../../../command/exit.ts'
import { show } from '../../../command/output.ts'
import { formatTable } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { declareSafeToStop } from './declaration.ts'
import { addRebalance } from './rebalance.ts'

type DrainInfo = Result<'GET /drain/{node}'>
type LogLevelList = Result<'GET /log-level'>

type DrainFlags = FlagsOf<typeof addMaintenance, 'drain'>
type LevelFlags = FlagsOf<typeof addMaintenance, 'logLevel'>

const POLL_MS = 1_000
const AS_CONFIGURED = 'configured'

/** Adds the maintenance commands `drain`, `safe-to-stop`, `log-level` and `rebalance`. */
export function addMaintenance(program: Command, finish: Finish) {
  const drainCommand = withNode(topCommand(program, 'drain', 'Node', 80))
    .description('Move Raft leaderships and clients off a node before maintenance, and wait for completion.')
    .argument('[node]', 'node name or id (default: the node that receives the request)')
    .option('--rate <count>', 'clients moved per second (default: mqtt.rebalance.perSecond)', integerFrom(1))
    .option('--cancel', 'end the drain and accept clients again; a restart does the same')
    .option('--json', 'print the progress of the drain as one JSON line per second')
    .addHelpText(
      'after',
      examples('flockmq drain && flockmq stop', 'flockmq drain n2 --rate 200', 'flockmq drain n2 --cancel'),
    )
  drainCommand.action(async (node, flags) => finish(await drain(node, flags)))
  declareSafeToStop(program).action(async (flags) =>
    finish(await (await import('./safe-to-stop.ts')).safeToStop(flags)),
  )
  const logLevelCommand = withNode(topCommand(program, 'log-level', 'Node', 70))
    .description('Show or change the log level of running nodes. A change lasts until the node restarts.')
    .addArgument(new Argument('[level]', 'new log level').choices([...LOG_LEVELS, AS_CONFIGURED]))
    .option('--node <node>', 'change the log level of only this node (name or id)')
    .option('--json', 'print JSON')
    .addHelpText(
      'after',
      examples('flockmq log-level', 'flockmq log-level debug --node n2', `flockmq log-level ${AS_CONFIGURED}`),
    )
  logLevelCommand.action(async (level, flags) => finish(await logLevel(level, flags)))
  addRebalance(program, finish)
  return { drain: drainCommand, logLevel: logLevelCommand }
}

async function drain(given: string | undefined, flags: DrainFlags): Promise<number> {
  const node = given ?? (await apiRequest(flags, 'GET /status', { to: 'get the node id' })).hostId
  const request = { to: 'drain a node', params: { node } }
  const print = (info: DrainInfo) => process.stdout.write(`${flags.json ? JSON.stringify(info) : formatDrain(info)}\n`)
  if (flags.cancel) {
    print(await apiRequest(flags, 'DELETE /drain/{node}', request))
    return EXIT.ok
  }
  let info = await apiRequest(flags, 'POST /drain/{node}', { ...request, body: { perSecond: flags.rate } })
  print(info)
  while (info.draining && (info.inNotice || info.connections + info.leaders > 0)) {
    await delay(POLL_MS)
    info = await apiRequest(flags, 'GET /drain/{node}', request)
    print(info)
  }
  return info.draining ? EXIT.ok : EXIT.failed
}

function formatDrain({ node, draining, inNotice, connections, leaders, quorumAtRisk = [] }: DrainInfo): string {
  if (!draining) return `${node} is not draining and accepts clients`
  if (inNotice) return `${node} is draining: waiting for load balancers, with ${connections} clients`
  if (connections + leaders === 0 && quorumAtRisk.length > 0) {
    const cause = 'too few other voters are up, and neither drained nor about to stop'
    return `${node} has no clients, but stopping it leaves ${quorumAtRisk.join(', ')} without a quorum: ${cause}`
  }
  if (connections + leaders === 0) return `${node} is drained and can be stopped`
  return `${node} is draining: ${connections} clients and ${leaders} leaders remain`
}

async function logLevel(level: LogLevel | typeof AS_CONFIGURED | undefined, flags: LevelFlags): Promise<number> {
  const to = 'show or change the log level'
  const list =
    level === undefined
      ? await apiRequest(flags, 'GET /log-level', { to })
      : await apiRequest(flags, 'PUT /log-level', {
          to,
          body: { level: level === AS_CONFIGURED ? null : level, node: flags.node },
        })
  show(flags, list, formatLevels)
  return list.silent.length === 0 ? EXIT.ok : EXIT.failed
}

function formatLevels({ nodes, silent }: LogLevelList): string {
  const rows = nodes.map(({ node, level, configured }) => [node, level, configured, ''])
  const missing = silent.map(({ node, error }) => [node, '-', '-', error])
  return formatTable([['NODE', 'LEVEL', 'CONFIGURED', 'NOTE'], ...rows, ...missing])
}
