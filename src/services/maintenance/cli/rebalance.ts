import { setTimeout as delay } from 'node:timers/promises'
import type { Result } from '../../../api-client/client.ts'
import { systemClock } from '../../../base/time/clock.ts'
import { apiRequest } from '../../../cli/api-client.ts'
import { CommandError, EXIT } from '../../../cli/exit.ts'
import type { ConfigFlags } from '../../../cli/load-config.ts'
import { formatTable } from '../../../cli/table.ts'
import { NoResponse, untilKnown } from '../../../rpc/no-response.ts'

type RebalanceInfo = Result<'GET /rebalance'>
type RebalanceNode = RebalanceInfo['nodes'][number]

type Flags = ConfigFlags & { dryRun?: boolean; cancel?: boolean; spread?: number; rate?: number; json?: boolean }

const POLL_MS = 1_000
const TO = 'rebalance connections'

/** Moves connections from overloaded nodes to the others, and waits for completion. */
export async function rebalance(flags: Flags): Promise<number> {
  const { spread: spreadPercent, rate: perSecond } = flags
  if (flags.cancel) return print(flags, await apiRequest(flags, 'DELETE /rebalance', { to: TO }))
  if (flags.dryRun)
    return print(flags, await apiRequest(flags, 'GET /rebalance', { to: TO, query: { spreadPercent, perSecond } }))
  const begun = await apiRequest(flags, 'POST /rebalance', { to: TO, body: { spreadPercent, perSecond } })
  print(flags, begun)
  for (let info = begun; info.nodes.some(({ moving }) => moving.left > 0); ) {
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
