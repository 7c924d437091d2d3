/** Compares the cost of the same work in a cheap and in a costly form, in this build and optionally in another. */
import type { Command } from 'commander'
import { setOnLost } from '../../src/loadgen/link.ts'
import { integerFrom } from '../arguments.ts'
import { flockmqProgram } from '../brokers/flockmq.ts'
import { formatNumber, medianOf, table } from '../report.ts'
import { LocalCluster } from './local-cluster.ts'

export interface SidesOptions {
  rounds: number
  baseline?: string
  set: string[]
  nodeOption: string[]
}

export interface Sides {
  nodes: number
  /** The headings of the cheap side and of the costly one. */
  headings: readonly [string, string]
  /** Calls `record` once or more for each case and side. */
  measure(cluster: LocalCluster, record: Recorder): Promise<void>
}

export type Recorder = (name: string, side: 0 | 1, cost: number) => void

export function sidesOptions(command: Command, rounds: number): Command {
  return command
    .option('--rounds <n>', 'measurements of each case on one cluster; the median is reported', integerFrom(1), rounds)
    .option('--baseline <directory>', 'also measure the FlockMQ built in this checkout')
    .option('--set <key=value...>', 'FlockMQ settings', [])
    .option('--node-option <option...>', 'options for Node.js, as in --node-option=--cpu-prof', [])
}

/** Measures each build on a new cluster, and prints the medians with their ratio. */
export async function compareSides({ nodes, headings, measure }: Sides, options: SidesOptions): Promise<void> {
  const checkouts = options.baseline === undefined ? [undefined] : [undefined, options.baseline]
  // Fail before the first run if a build is missing.
  for (const checkout of checkouts) flockmqProgram(checkout)
  const rows: string[][] = []
  for (const checkout of checkouts) {
    const build = checkout === undefined ? 'current' : 'baseline'
    const costs = new Map<string, [number[], number[]]>()
    const record: Recorder = (name, side, cost) => {
      if (!costs.has(name)) costs.set(name, [[], []])
      costs.get(name)![side].push(cost)
      process.stderr.write(`${build}, ${name}, ${headings[side]}: ${formatNumber(cost)}\n`)
    }
    const cluster = await LocalCluster.start({ nodes, set: options.set, nodeOptions: options.nodeOption, checkout })
    try {
      await Promise.race([measure(cluster, record), new Promise((_, reject) => setOnLost(reject))])
    } finally {
      setOnLost(() => {})
      await cluster.stop()
    }
    for (const [name, sides] of costs) {
      const [cheap, costly] = sides.map(medianOf) as [number, number]
      rows.push([name, build, formatNumber(cheap), formatNumber(costly), (costly / cheap).toFixed(2)])
    }
  }
  process.stdout.write(`${table(['', 'build', ...headings, 'ratio'], rows)}\n`)
}
