/** The `definitions` benchmark: how costs grow when every tenant has a stream, a declared group and rules. */
import { Agent, type IncomingMessage, request } from 'node:http'
import { setTimeout as delay } from 'node:timers/promises'
import type { Command } from 'commander'
import { CLUSTER_LIMITS } from '../../../src/kv/catalog/cluster-limits.ts'
import { positive } from '../../harness/arguments.ts'
import { COLLECT_ON_SIGNAL, liveBytes } from '../../harness/brokers/heap.ts'
import { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { formatNumber, table } from '../../harness/report.ts'
import { tenantName, WAIT_MS_MAX } from './service.ts'

interface Options {
  tenants: string[]
  nodes: number
  seconds: number
  settle: number
  set: string[]
}

const IN_FLIGHT = 256
/** The last tenants of each size get their definitions one at a time. */
const TIMED = 50
/** The daily usage of the tenants that were active is stored up to 30 s later. */
const SETTLE_SECONDS = 45
/** With this text, 20,000 lists nearly fill the largest `ruleBytesMax`. */
const RULE = { name: 'stamp', filter: 'site/#', set: { userProperties: { note: 'x'.repeat(540) } } }
const STEPS = {
  'creating a stream': ['POST', 'streams', { name: 'history', filters: ['site/#'] }],
  'declaring a group': ['POST', 'declared-groups', { name: 'workers', filter: 'jobs/#' }],
  'storing rules': ['PUT', 'rules', { rules: [RULE] }],
  'a first message': ['POST', 'publish', { topic: 'site/state', payload: 'on', qos: 1 }],
} as const

export function definitionsCommand(program: Command): void {
  program
    .command('definitions')
    .description('give many tenants a stream, a group and rules, and measure changes and idling at each size')
    .option('--tenants <n...>', 'numbers of tenants', ['500', '10000', '20000'])
    .option('--nodes <n>', 'number of nodes', positive, 1)
    .option('--seconds <n>', 'duration of idling', positive, 15)
    .option('--settle <n>', 'seconds between the load and idling', positive, SETTLE_SECONDS)
    .option('--set <key=value>', 'FlockMQ setting (repeatable)', (one, all: string[]) => [...all, one], [])
    .action(async (options: Options) => void process.stdout.write(`${await measure(options)}\n`))
}

async function measure({ tenants, nodes, seconds, settle, set }: Options): Promise<string> {
  const sizes = tenants.map((text) => positive(text)).sort((a, b) => a - b)
  const cluster = await LocalCluster.start({ nodes, set, nodeOptions: COLLECT_ON_SIGNAL, msMax: WAIT_MS_MAX })
  const agent = new Agent({ keepAlive: true })
  const rows = new Map<string, string[]>()
  const report = (row: string, value: number) => {
    rows.set(row, [...(rows.get(row) ?? [row]), formatNumber(value)])
    process.stderr.write(`${row}: ${formatNumber(value)}\n`)
  }
  const reportCpu = async (row: string, divisor: number, run: () => Promise<unknown>) => {
    const before = cluster.cpuMicros()
    await run()
    report(`${row}, CPU ms`, (cluster.cpuMicros() - before) / 1_000 / divisor)
  }
  try {
    const limits = Object.fromEntries(Object.entries(CLUSTER_LIMITS).map(([name, { max }]) => [name, max]))
    await call(cluster, agent, 'PUT', '/limits', { limits })
    const define = async (from: number, to: number, inFlight: number, suffix: string) => {
      for (const [row, [method, path, body]] of Object.entries(STEPS)) {
        let next = from
        const work = async () => {
          while (next < to) await call(cluster, agent, method, `/tenants/${tenantName(next++)}/${path}`, body)
        }
        await reportCpu(row + suffix, to - from, () => Promise.all(Array.from({ length: inFlight }, work)))
      }
    }
    for (const [index, size] of sizes.entries()) {
      await define(sizes[index - 1] ?? 0, size - TIMED, IN_FLIGHT, ', concurrently')
      report('heap of a node, MiB', (await liveBytes(cluster, cluster.nodes)) / nodes / 2 ** 20)
      await reportCpu('a second after the load', settle, () => delay(settle * 1_000))
      await reportCpu('an idle second', seconds, () => delay(seconds * 1_000))
      await define(size - TIMED, size, 1, '')
      await reportCpu('a scrape', 1, () => cluster.metricPages())
    }
    return table(['tenants', ...sizes.map(String)], [...rows.values()])
  } catch (error) {
    for (const { name, child } of cluster.nodes) process.stderr.write(`${name}: ${child.output()}\n`)
    throw error
  } finally {
    agent.destroy()
    await cluster.stop()
  }
}

async function call(cluster: LocalCluster, agent: Agent, method: string, path: string, body: object): Promise<void> {
  const { host, apiPort: port } = cluster.nodes[0]!.target
  const headers = { 'content-type': 'application/json' }
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    request({ host, port, method, path: `/api/v1${path}`, headers, agent }, resolve)
      .on('error', reject)
      .end(JSON.stringify(body))
  })
  const text = Buffer.concat(await response.toArray()).toString()
  // Under overload, a definition may be stored without being in effect yet. The cluster finishes it.
  if (response.statusCode! >= 300 && !text.includes('the cluster keeps trying'))
    throw new Error(`${method} ${path}: ${response.statusCode} ${text}`)
}
