import { setTimeout as delay } from 'node:timers/promises'
import type { Result } from '../../../api-client/client.ts'
import { systemClock } from '../../../base/time/clock.ts'
import { apiRequest } from '../../../command/api-client.ts'
import type { Command, Finish, FlagsOf } from '../../../command/commander.ts'
import { examples, integerFrom, withNode } from '../../../command/common-options.ts'
import { CommandError, EXIT } from '../../../command/exit.ts'
import { formatTable } from '../../../command/table.ts'
import { topCommand } from '../../../command/top-commands.ts'
import { NoResponse, untilKnown } from '../../../rpc/no-response.ts'

type RebalanceInfo = Result<'GET /rebalance'>
type RebalanceNode = RebalanceInfo['nodes'][number]

type Flags = FlagsOf<typeof addRebalance>

const POLL_MS = 1_000
const TO = 'rebalance connections'

export function addRebalance(program: Command, finish: Finish) {
  const command = withNode(topCommand(program, 'rebalance', 'Cluster', 70))
    .description('Even out client connections across nodes, and wait for completion.')
    .option('--dry-run', 'only show how many connections each node has and would move')
    .option(
      '--spread <percent>',
      'move connections off nodes this far above the mean (default: mqtt.rebalance.spreadPercent)',
      integerFrom(0),
    )
    .option(
      '--rate <count>',
      'connections moved per second and node (default: mqtt.rebalance.perSecond)',
      integerFrom(1),
    )
    .option('--cancel', 'cancel a rebalance in progress')
    .option('--json', 'print one JSON line per second')
    .addHelpText(
      'after',
      examples('flockmq rebalance --dry-run', 'flockmq rebalance --spread 10 --rate 200', 'flockmq rebalance --cancel'),
    )
  command.action(async (flags) => finish(await rebalance(flags)))
  return command
}

/** Moves connections from overloaded nodes to the others, and waits for completion. */
async function rebalance(flags: Flags): Promise<number> {
  const { spread: spreadPercent, rate: perSecond } = flags
  if (flags.cancel) return print(flags, await apiRequest(flags, 'DELETE /rebalance', { to: TO }))
  if (flags.dryRun)
    return print(flags, await apiRequest(flags, 'GET /rebalance', { to: TO, query: { spreadPercent, perSecond } }))
  const begun = await apiRequest(flags, 'POST /rebalance', { to: TO, body: { spreadPercent, perSecond } })
  print(flags, begun)
  for (let info = begun; info.nodes.some(({ moving }) => moving.left > 0);) {
    await delay(POLL_MS)
    info = await nextProgress(flags, info)
    process.stdout.write(flags.json ? `${JSON.stringify(info)}\n` : `${progress(info)}\n`)
  }
  const failed = begun.nodes.filter(({ excess, error }) => excess > 0 && error !== null).map(({ name }) => name)
  if (failed.length === 0) return EXIT.ok
  throw new CommandError(EXIT.failed, `Cannot ${TO}: ${failed.join(', ')} did not confirm the order; retry later`)
}

/** A silent node is shown as moving nothing, so this waits for the nodes that were still moving connections `before`. */
function nextProgress(flags: Flags, before: RebalanceInfo): Promise<RebalanceInfo> {
  const busy = new Set(before.nodes.filter(({ moving }) => moving.left > 0).map(({ id }) => id))
  return untilKnown(systemClock, 'follow the rebalance, which may still be running', async () => {
    const info = await apiRequest(flags, 'GET /rebalance', { to: TO })
    const silent = info.nodes.filter(({ id, connections }) => busy.has(id) && connections === null)
    return silent.length === 0 ? info : new NoResponse(silent.map(({ name }) => ({ node: name })))
  })
}

function print(flags: Flags, info: RebalanceInfo): number {
  process.stdout.write(flags.json ? `${JSON.stringify(info)}\n` : formatRebalance(info))
  return EXIT.ok
}

export function formatRebalance({ nodes, spreadPercent, perSecond }: RebalanceInfo): string {
  const header = ['NODE', 'CONNECTIONS', 'EXCESS', 'MOVING', 'NOTE']
  const rows = nodes.map(({ name, connections, excess, moving, error }) => [
    ...[name, connections === null ? '-' : String(connections), excess === 0 ? '-' : String(excess)],
    ...[moving.left === 0 ? '-' : String(moving.left), error ?? ''],
  ])
  const most = nodes.some(({ excess }) => excess > 0)
  const title = most
    ? `Nodes more than ${spreadPercent} % above the mean move their excess connections, at most ${perSecond} per second each.`
    : `No node is more than ${spreadPercent} % above the mean.`
  return `${formatTable([header, ...rows], new Set(header.slice(1, 4)))}\n${title}\n`
}

function progress({ nodes }: RebalanceInfo): string {
  const moved = (node: RebalanceNode) => node.moving.moved + node.moving.left > 0
  const parts = nodes.filter(moved).map(({ name, connections, moving }) => {
    return `${name}: ${moving.moved} moved, ${moving.left} remaining, ${connections ?? '-'} connections`
  })
  return parts.join('; ')
}
