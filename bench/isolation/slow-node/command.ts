/** The `slow-node` benchmark: what the clients of healthy nodes notice when one node is slow. */
import { randomUUID } from 'node:crypto'
import { setTimeout as delay } from 'node:timers/promises'
import { Argument, type Command, Option } from 'commander'
import type { NodeStatus } from '../../../src/features/cluster/node-service/status.ts'
import { Network } from '../../../test/support/network.ts'
import { SlowDisk } from '../../../test/support/slow-disk.ts'
import { LocalCluster, type LocalClusterNode } from '../../harness/brokers/local-cluster.ts'
import { CpuQuotas, DEFAULT_PERIOD_MICROS } from '../../harness/cpu-quotas.ts'
import { formatNumber } from '../../harness/report.ts'
import { until } from '../../harness/until.ts'
import { CASES, type Case, type Controls } from './cases.ts'
import { Clients, type Measurement, REQUESTS } from './clients.ts'

interface Given {
  nodes: string
  checkout?: string
  return?: boolean
  set: string[]
  logs?: boolean
}

const WARM_UP_MS = 6_000
const MEASURE_MS = 5_000
/** The second measurement begins this long after the fault. */
const REACTION_MS = 30_000
const POLL_MS = 500
const RETURN_MS_MAX = 120_000
const DELIVERY_MS_MAX = 15_000
const TOKEN = randomUUID()

const print = (line: string): void => void process.stdout.write(`${line}\n`)

export function slowNodeCommand(program: Command): void {
  const cases = Object.entries(CASES).map(([name, { about }]) => `  ${name.padEnd(16)} ${about}`)
  program
    .command('slow-node')
    .description('the clients of healthy nodes, before and 30 s after one node becomes slow; requires root')
    .addArgument(new Argument('[case...]', 'names from the list below (default: all)').choices(Object.keys(CASES)))
    .addOption(new Option('--nodes <n>', 'number of nodes').choices(['3', '4', '5', '6']).default('3'))
    .option('--checkout <directory>', 'measure the FlockMQ built in this checkout instead')
    .option('--return', 'also end the fault, and measure how long the node takes to return')
    .option('--set <key=value...>', 'FlockMQ settings', [])
    .option('--logs', "print the end of each node's log")
    .addHelpText('after', `\nCases:\n${cases.join('\n')}`)
    .action(async (names: string[], given: Given) => {
      const reason = Network.unavailableReason() ?? SlowDisk.unavailableReason()
      if (reason !== null) throw new Error(`Cannot slow a node: ${reason}`)
      for (const name of names.length > 0 ? names : Object.keys(CASES)) {
        print(`${name}: ${CASES[name]!.about}`)
        await runCase(CASES[name]!, given)
      }
    })
}

async function runCase(selected: Case, given: Given): Promise<void> {
  const nodes = Number(given.nodes)
  const disk = new SlowDisk()
  const network = selected.namespaces ? Network.open(nodes) : null
  const release = (): void => {
    process.off('exit', release)
    network?.end()
    disk.end()
  }
  process.on('exit', release)
  const failure = (await network?.enableDelays()) ?? null
  if (failure !== null) throw new Error(`Cannot delay packets: ${failure}`)
  const cluster = await LocalCluster.start({
    nodes,
    checkout: given.checkout,
    nodeOptions: [],
    token: TOKEN,
    hosts: Array.from({ length: nodes }, (_, index) => ({
      address: network?.address(index) ?? '127.0.0.1',
      prefix: [...(network?.prefix(index) ?? []), ...(index === 0 ? disk.prefix : [])],
    })),
    set: [
      ...[`cluster.secret=${randomUUID()}`, 'tenants.default.queueMessagesMax=1000000'],
      ...(network === null ? [] : ['plugins.authNone.beyondLoopback=true', 'mqtt.listeners.tcp.host=0.0.0.0']),
      ...given.set,
    ],
  })
  const quotas = new CpuQuotas([cluster.nodes[0]!.child.pid], DEFAULT_PERIOD_MICROS)
  try {
    await measure(selected, cluster, { nodes, disk, network, limitCpu: (cores) => quotas.limit(cores) }, given)
  } finally {
    quotas.remove()
    if (given.logs) for (const { name, child } of cluster.nodes) process.stderr.write(`${name}:\n${child.output()}\n`)
    await Promise.all(cluster.running.map((node) => cluster.kill(node)))
    await cluster.stop()
    release()
  }
}

async function measure(selected: Case, cluster: LocalCluster, controls: Controls, given: Given): Promise<void> {
  const urls = cluster.nodes.map(({ target }) => `mqtt://${target.host}:${target.port}`)
  const [faulty, witness] = [cluster.nodes[0]!, cluster.nodes.at(-1)!]
  const measured = selected.measured?.map((index) => urls[index]!) ?? urls.slice(1)
  const clients = new Clients(measured)
  try {
    const range = (await cluster.ranges.list()).find(({ service }) => service === selected.leads)!
    await cluster.ranges.lead(range.id, faulty.name)
    await clients.start(selected.saturates, measured.includes(urls[0]!) ? urls.slice(-1) : urls)
    await delay(WARM_UP_MS)
    const before = await clients.measure(MEASURE_MS)
    print(`  before: ${describe(before)}`)

    const repair = selected.inject(controls)
    await Promise.all([delay(REACTION_MS), printChanges(witness, REACTION_MS)])
    const after = await clients.measure(MEASURE_MS)
    print(`  after:  ${describe(after)}; ${Math.round((100 * after.rate) / before.rate)} % of the rate`)
    const { health, slowNodes = [] } = await statusOf(witness)
    for (const { message } of [...slowNodes, ...health.reasons]) print(`  status of ${witness.name}: ${message}`)
    const led = await cluster.metric('flockmq_range_leader', '', cluster.nodes.slice(1))
    print(`  the other nodes lead ${led} ranges`)

    repair()
    const repairedMs = performance.now()
    const lost = await clients.countLost(DELIVERY_MS_MAX)
    print(`  ${lost} acknowledged messages lost, ${clients.disconnects} measured clients disconnected`)
    if (!given.return) return
    await until('no node is slow', async () => !(await statusOf(witness, POLL_MS)).slowNodes?.length, RETURN_MS_MAX)
    await cluster.untilReady()
    print(`  all nodes are back ${Math.round((performance.now() - repairedMs) / 1_000)} s after the fault ended`)
  } finally {
    clients.stop()
  }
}

/** Prints each change in the slow nodes that `witness` reports during the next `ms`. */
async function printChanges(witness: LocalClusterNode, ms: number): Promise<void> {
  const beganMs = performance.now()
  let printed = ''
  while (performance.now() - beganMs < ms - POLL_MS) {
    const { slowNodes = [] } = await statusOf(witness, POLL_MS)
    const text = slowNodes.map(({ name, stage, cause }) => `${name} is ${stage} (${cause})`).join(', ')
    if (text !== printed) print(`  ${((performance.now() - beganMs) / 1_000).toFixed(1)} s: ${text || 'no slow node'}`)
    printed = text
  }
}

async function statusOf({ target }: LocalClusterNode, afterMs = 0): Promise<NodeStatus> {
  await delay(afterMs)
  const headers = { authorization: `Bearer ${TOKEN}` }
  const response = await fetch(`http://${target.host}:${target.apiPort}/api/v1/status`, { headers })
  return (await response.json()) as NodeStatus
}

function describe({ rate, mediansMs, longestMs, failed }: Measurement): string {
  const medians = REQUESTS.map((request) => `${request} ${formatNumber(mediansMs[request])}`).join(', ')
  return `${formatNumber(rate)} messages/s; medians in ms: ${medians}; longest ${formatNumber(longestMs)}; ${failed} failed`
}
