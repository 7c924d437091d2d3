/** Runs a round with one slow node, and checks that the node is demoted and that it returns. */
import { setTimeout as delay } from 'node:timers/promises'
import type { SlowNode } from '../../../src/kv/controller/slow-nodes.ts'
import type { NodeProcess } from '../../support/node-process.ts'
import { until } from '../../support/wait.ts'
import type { ChaosChecker } from './checker.ts'
import type { Cluster } from './cluster.ts'
import { describeFault, type Fault, nodeName, type Round } from './plan.ts'

interface Parts {
  cluster: Cluster
  checker: Pick<ChaosChecker, 'report'>
  log(line: string): void
}

/** Like `Cluster.perform`. If the round has a slow node, it lasts until that node has returned. */
export async function performFaults(round: Round, parts: Parts): Promise<void> {
  const { cluster, log } = parts
  const [first, ...rest] = round
  if (first?.demotes === undefined) return cluster.perform(round, log)
  await performUntilDemoted(parts, first, first.demotes)
  const repairMs = first.atMs + first.forMs
  await cluster.perform(
    rest.map((fault) => ({ ...fault, atMs: fault.atMs - repairMs })),
    log,
  )
  await awaitReturn(parts)
}

/** Injects the fault for its planned time, and longer until a healthy node lists the node `slow` as demoted. */
async function performUntilDemoted({ cluster, checker, log }: Parts, fault: Fault, slow: number): Promise<void> {
  const name = nodeName(slow)
  // A cut link ends at the next node, so the previous one is healthy.
  const witness = cluster.nodes.at(slow - 1)!
  await delay(fault.atMs)
  log(describeFault(fault))
  const repair = cluster.inject(fault.deed)
  const planned = delay(fault.forMs)
  const tookMs = await msUntil(`${name} is demoted`, async () => (await slowNodesOf(witness))?.includes(name) === true)
  if (tookMs === null) checker.report('demotion', '-', `${name} was not demoted: ${describeFault(fault)}`)
  else log(`${name} was demoted after ${tookMs} ms`)
  await planned
  await repair()
}

/** Waits until no node lists a slow one. */
async function awaitReturn({ cluster, checker, log }: Parts): Promise<void> {
  const isOver = async (): Promise<boolean> =>
    (await Promise.all(cluster.nodes.map(slowNodesOf))).every((names) => names?.length === 0)
  const tookMs = await msUntil('no node is demoted', isOver)
  if (tookMs === null) checker.report('demotion', '-', 'a node stays demoted after the repair')
  else log(`no node is demoted after ${tookMs} ms`)
}

/** Returns the names of the slow nodes that a node lists, or null if it does not respond. */
async function slowNodesOf(node: NodeProcess): Promise<string[] | null> {
  const status = (await node.get('/api/v1/status').catch(() => null)) as { slowNodes?: SlowNode[] } | null
  return status?.slowNodes?.map(({ name }) => name) ?? null
}

/** Returns the time until a condition holds, or null if it never does. */
function msUntil(what: string, holds: () => Promise<boolean>): Promise<number | null> {
  const beganMs = performance.now()
  return until(what, holds).then(
    () => Math.round(performance.now() - beganMs),
    () => null,
  )
}
