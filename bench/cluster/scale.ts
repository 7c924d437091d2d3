/** `cluster scale`: grows one running cluster under a constant load, and reports the work per node at each size. */
import { setTimeout as delay } from 'node:timers/promises'
import { cpuMicros } from '../../src/loadgen/proc.ts'
import { LocalCluster, type LocalClusterOptions } from '../harness/brokers/local-cluster.ts'
import { type Accounting, type PairsOptions, PersistentPairs } from '../harness/clients/persistent-pairs.ts'
import { formatNumber, table } from '../harness/report.ts'
import { parseCommands, type WriteCounters, type WriteShare, writeShares } from './write-shares.ts'

export interface ScaleOptions extends Omit<LocalClusterOptions, 'nodes'>, PairsOptions {
  /** Cluster sizes in increasing order. The clients connect to the nodes of the first size. */
  sizes: readonly number[]
  /** Time from adding nodes to the start of the measurement. */
  settleSeconds: number
  /** Duration of the measurement at each size. */
  seconds: number
}

interface Stage {
  ranges: number
  receivedPerSecond: number
  /** Time from adding the nodes until the goals held and kept holding. Null if they did not. */
  balancedSeconds: number | null
  nodes: (WriteShare & { cpuMicrosPerMessage: number })[]
}

export interface ScaleResult {
  stages: Stage[]
  accounting: Accounting
}

/** The largest shares of the inbox writes that one node may lead and apply, from `nodesMin` nodes on. Two copysets meet them. */
const GOALS = { nodesMin: 6, led: 0.65, applied: 0.65 }
const SAMPLE_MS = 3_000

export async function scale(options: ScaleOptions, log: (line: string) => void): Promise<ScaleResult> {
  const cluster = await LocalCluster.start({ ...options, nodes: options.sizes[0]! })
  const targets = cluster.nodes.map(({ target }) => target)
  const load = new PersistentPairs(targets, options, log)
  try {
    await load.start()
    const stages: Stage[] = []
    for (const size of options.sizes) {
      const beganMs = performance.now()
      await cluster.grow(size)
      const balancedSeconds = await settle(cluster, load, beganMs, options.settleSeconds, log)
      const measured = await measure(cluster, load, options.seconds)
      stages.push({ ...measured, balancedSeconds: meetsGoals(measured.nodes) ? balancedSeconds : null })
    }
    const accounting = await load.drain()
    if (accounting.lost + accounting.reordered + accounting.disconnects > 0) {
      for (const { name, child } of cluster.nodes) log(`output of ${name}:\n${child.output()}`)
    }
    return { stages, accounting }
  } finally {
    await load.close()
    await cluster.stop()
  }
}

/** Samples the shares for `seconds` after `beganMs`. Returns the time since which the goals have held, or null. */
async function settle(
  cluster: LocalCluster,
  load: PersistentPairs,
  beganMs: number,
  seconds: number,
  log: (line: string) => void,
): Promise<number | null> {
  const elapsed = () => (performance.now() - beganMs) / 1_000
  let balancedSeconds: number | null = null
  let before = await readCounters(cluster)
  while (elapsed() < seconds) {
    await delay(SAMPLE_MS)
    const after = await readCounters(cluster)
    const shares = writeShares(before, after)
    before = after
    balancedSeconds = meetsGoals(shares) ? (balancedSeconds ?? elapsed()) : null
    const list = (key: 'led' | 'applied') => shares.map((share) => Math.round(share[key] * 100)).join(' ')
    const { sent, received } = load.accounting()
    const state = `${countRanges(after)} ranges  led % ${list('led')}  applied % ${list('applied')}`
    log(`${shares.length} nodes ${elapsed().toFixed(0).padStart(4)} s  ${state}  in flight ${sent - received}`)
  }
  return balancedSeconds
}

async function measure(cluster: LocalCluster, load: PersistentPairs, seconds: number) {
  const sample = () => ({
    atMs: performance.now(),
    received: load.accounting().received,
    cpu: cluster.nodes.map(({ target }) => cpuMicros(target.pid) ?? Number.NaN),
  })
  // The metrics are read outside the CPU samples, so that the scrapes do not count as work.
  const before = await readCounters(cluster)
  const first = sample()
  await delay(seconds * 1_000)
  const last = sample()
  const after = await readCounters(cluster)
  const received = last.received - first.received
  return {
    ranges: countRanges(after),
    receivedPerSecond: (received * 1_000) / (last.atMs - first.atMs),
    nodes: writeShares(before, after).map((share, i) => ({
      ...share,
      cpuMicrosPerMessage: (last.cpu[i]! - first.cpu[i]!) / received,
    })),
  }
}

async function readCounters(cluster: LocalCluster): Promise<WriteCounters> {
  const exited = cluster.nodes.find((node) => !cluster.running.includes(node))
  if (exited !== undefined) throw new Error(`Node ${exited.name} exited. Its output:\n${exited.child.output()}`)
  const [pages, ranges] = await Promise.all([cluster.metricPages(), cluster.ranges.list()])
  const inbox = new Set(ranges.filter(({ service }) => service === 'inbox').map(({ id }) => id))
  return new Map(cluster.nodes.map(({ name }, i) => [name, parseCommands(pages[i]!, inbox)]))
}

function countRanges(counters: WriteCounters): number {
  return new Set([...counters.values()].flatMap((ranges) => [...ranges.keys()])).size
}

function meetsGoals(shares: readonly WriteShare[]): boolean {
  const writing = shares.some(({ led }) => led > 0)
  return writing && shares.every(({ led, applied }) => led <= GOALS.led && applied <= GOALS.applied)
}

export function scaleText({ stages, accounting }: ScaleResult): string {
  const percent = (share: number) => `${(share * 100).toFixed(0)} %`
  const perNode = stages.map(({ nodes }) => {
    const rows = nodes.map(({ node, replicas, led, applied, cpuMicrosPerMessage }) => {
      return [node, String(replicas), percent(led), percent(applied), formatNumber(cpuMicrosPerMessage)]
    })
    return table([`${nodes.length} nodes`, 'inbox replicas', 'led', 'applied', 'CPU us/message'], rows)
  })
  const summary = stages.map(({ nodes, ranges, receivedPerSecond, balancedSeconds }) => {
    const cpu = nodes.map(({ cpuMicrosPerMessage }) => cpuMicrosPerMessage)
    const balanced = balancedSeconds === null ? 'not met' : `${balancedSeconds.toFixed(0)} s`
    return [
      String(nodes.length),
      String(ranges),
      formatNumber(receivedPerSecond),
      percent(Math.max(...nodes.map(({ led }) => led))),
      percent(Math.max(...nodes.map(({ applied }) => applied))),
      formatNumber(Math.max(...cpu)),
      formatNumber(cpu.reduce((sum, micros) => sum + micros)),
      nodes.length < GOALS.nodesMin ? '-' : balanced,
    ]
  })
  const head = ['nodes', 'inbox ranges', 'received/s', 'max led', 'max applied', 'max CPU us', 'total CPU us', 'goals']
  const goals = `goals: time until no node leads more than ${percent(GOALS.led)} of the inbox writes or applies more than ${percent(GOALS.applied)}`
  const totals = Object.entries(accounting).map(([name, count]) => `${count} ${name}`)
  return [...perNode, table(head, summary), `${goals}\n${totals.join(', ')}`].join('\n\n')
}
