/** Compares the cost of the same work in a cheap and in a costly form, in this build and optionally in another. */
import type { Command } from 'commander'
import { setOnLost } from '../../src/loadgen/link.ts'
import { integerFrom } from '../harness/arguments.ts'
import { flockmqProgram } from '../harness/brokers/flockmq.ts'
import { LocalCluster } from '../harness/brokers/local-cluster.ts'
import { formatNumber, medianOf, table } from '../harness/report.ts'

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
  /** Yields once or more for each case and side. */
  measure(cluster: LocalCluster): AsyncIterator<Cost, void>
}

export type Cost = [name: string, side: 0 | 1, cost: number]

export function sidesOptions(command: Command, rounds: number): Command {
  return command
    .option('--rounds <n>', 'measurements of each case on one cluster; the median is reported', integerFrom(1), rounds)
    .option('--baseline <directory>', 'also measure the FlockMQ built in this checkout')
    .option('--set <key=value...>', 'FlockMQ settings', [])
    .option('--node-option <option...>', 'options for Node.js, as in --node-option=--cpu-prof', [])
}

/**
 * Measures each build on a new cluster, and prints the medians with their ratio. The builds take turns after each
 * measurement, so that a change in the machine's speed affects both.
 */
export async function compareSides({ nodes, headings, measure }: Sides, options: SidesOptions): Promise<void> {
  const checkouts = options.baseline === undefined ? [undefined] : [undefined, options.baseline]
  // Fail before the first run if a build is missing.
  for (const checkout of checkouts) flockmqProgram(checkout)
  const clusters: LocalCluster[] = []
  const builds = checkouts.map((checkout) => ({
    build: checkout === undefined ? 'current' : 'baseline',
    costs: new Map<string, [number[], number[]]>(),
  }))
  const measureAll = async () => {
    const runs = clusters.map((cluster) => measure(cluster))
    for (let isDone = false; !isDone;) {
      for (const [i, { build, costs }] of builds.entries()) {
        const next = await runs[i]!.next()
        isDone = next.done === true
        if (next.done) continue
        const [name, side, cost] = next.value
        if (!costs.has(name)) costs.set(name, [[], []])
        costs.get(name)![side].push(cost)
        process.stderr.write(`${build}, ${name}, ${headings[side]}: ${formatNumber(cost)}\n`)
      }
    }
  }
  try {
    for (const checkout of checkouts)
      clusters.push(await LocalCluster.start({ nodes, set: options.set, nodeOptions: options.nodeOption, checkout }))
    await Promise.race([measureAll(), new Promise((_, reject) => setOnLost(reject))])
  } finally {
    setOnLost(() => {})
    for (const cluster of clusters) await cluster.stop()
  }
  const rows = builds.flatMap(({ build, costs }) =>
    [...costs].map(([name, sides]) => {
      const [cheap, costly] = sides.map(medianOf) as [number, number]
      return [name, build, formatNumber(cheap), formatNumber(costly), (costly / cheap).toFixed(2)]
    }),
  )
  process.stdout.write(`${table(['', 'build', ...headings, 'ratio'], rows)}\n`)
}
