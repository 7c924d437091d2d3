/** The `growth` benchmark: the cost of each feature's operations at a usual size, and at ten times that. */
import { setTimeout as delay } from 'node:timers/promises'
import type { Command } from 'commander'
import { setOnLost } from '../../../src/loadgen/link.ts'
import { integerFrom } from '../../harness/arguments.ts'
import { formatNumber, medianOf, table } from '../../harness/report.ts'
import { ROWS, type Row } from './rows.ts'
import { Site, type SiteOptions } from './site.ts'

interface Options extends SiteOptions {
  size: number
  alone?: boolean
}

interface Cost {
  wallMs: number
  cpuMs: number
}

const FACTOR = 10
/** A row that changes nothing is repeated up to this many times, until it has taken `REPEAT_MS`. */
const RUNS_MAX = 5
const REPEAT_MS = 250
/** The node is quiet when it uses less than a tenth of a core for this long. */
const QUIET_MS = 50
const SETTLE_MS_MAX = 5_000
/** A row is marked if its CPU time grows this much faster than its input, and by more than `NOISE_MS`. */
const EXCESS = 2
const NOISE_MS = 10

const log = (text: string) => process.stderr.write(`${text}\n`)
const nameOf = ({ feature, via, operation }: Row) => `${feature}, ${via}: ${operation}`

export function growthCommand(program: Command): void {
  program
    .command('growth')
    .description('time the operations of every feature through each interface, at a usual size and at ten times that')
    .argument('[pattern]', 'a regular expression that selects rows, such as "^retained" or "gRPC"', '')
    .option('--size <n>', 'the usual number of retained topics; other amounts follow', integerFrom(2_000), 10_000)
    .option('--alone', 'create only the data of the features that have a selected row')
    .option('--checkout <directory>', 'measure the FlockMQ that is built in this checkout')
    .option('--set <settings...>', 'settings of the node', [])
    .option('--node-options <flags...>', 'flags of Node.js for the node, such as --node-options=--cpu-prof', [])
    .action(async (pattern: string, options: Options) => {
      const selected = ROWS.filter((row) => new RegExp(pattern, 'i').test(nameOf(row)))
      if (selected.length === 0) program.error(`No row matches "${pattern}". The rows:\n${ROWS.map(nameOf).join('\n')}`)
      const isNeeded = ({ feature }: Row) => !options.alone || selected.some((row) => row.feature === feature)
      const rows = ROWS.filter((row) => selected.includes(row) || (row.phase === 'fill' && isNeeded(row)))
      const usual = await measureAll(rows, options.size, options)
      const large = await measureAll(rows, FACTOR * options.size, options)
      const head = ['row', 'input', 'wall ms', `at ${FACTOR}x`, 'ratio', 'CPU ms', `at ${FACTOR}x`, 'ratio', '']
      const lines = selected.map((row) => lineOf(row, usual.get(row), large.get(row)))
      process.stdout.write(`${table(head, lines)}\n`)
    })
}

/** Creates the data, then runs the rows that keep it, and last those that delete it. */
async function measureAll(rows: readonly Row[], size: number, options: Options): Promise<Map<Row, Cost>> {
  const costs = new Map<Row, Cost>()
  const site = await Site.start(size, options)
  // Some rows disconnect clients.
  setOnLost(() => {})
  try {
    for (const phase of ['fill', 'use', 'view', 'delete']) {
      for (const row of rows.filter((each) => each.phase === phase)) {
        try {
          const cost = await measure(site, row)
          costs.set(row, cost)
          log(`${size}  ${nameOf(row)}  ${formatNumber(cost.wallMs)} ms, CPU ${formatNumber(cost.cpuMs)} ms`)
        } catch (error) {
          log(`${size}  ${nameOf(row)}  failed: ${(error as Error).message}`)
          process.exitCode = 1
        }
      }
      await site.closeConsole()
    }
    return costs
  } finally {
    await site.stop()
  }
}

async function measure(site: Site, { phase, run }: Row): Promise<Cost> {
  const runs: Cost[] = []
  const runsMax = phase === 'use' || phase === 'view' ? RUNS_MAX : 1
  await untilQuiet(site)
  for (let totalMs = 0; runs.length < runsMax && totalMs < REPEAT_MS; totalMs += runs.at(-1)!.wallMs) {
    if (phase === 'view') await site.idleConsole()
    const cpuMs = cpuMeter(site)
    const beganMs = performance.now()
    await run(site, site.size)
    runs.push({ wallMs: performance.now() - beganMs, cpuMs: cpuMs() })
  }
  if (phase === 'view') await site.idleConsole()
  return { wallMs: medianOf(runs.map(({ wallMs }) => wallMs)), cpuMs: medianOf(runs.map(({ cpuMs }) => cpuMs)) }
}

/** Waits for the work that earlier rows have left, such as compactions. */
async function untilQuiet(site: Site): Promise<void> {
  for (let waitedMs = 0; waitedMs < SETTLE_MS_MAX; waitedMs += QUIET_MS) {
    const cpuMs = cpuMeter(site)
    await delay(QUIET_MS)
    if (cpuMs() < QUIET_MS / 10) return
  }
}

/** Returns a function that gives the node's CPU time since now. */
function cpuMeter(site: Site): () => number {
  const before = site.threadCpuMs()
  return () => [...site.threadCpuMs()].reduce((sum, [thread, ms]) => sum + ms - (before.get(thread) ?? 0), 0)
}

function lineOf(row: Row, usual: Cost | undefined, large: Cost | undefined): string[] {
  const input = row.grows ? FACTOR : 1
  if (usual === undefined || large === undefined) return [nameOf(row), `${input}x`, 'failed']
  const cells = (['wallMs', 'cpuMs'] as const).flatMap((key) => [usual[key], large[key], large[key] / usual[key]])
  const isMarked = large.cpuMs > EXCESS * input * usual.cpuMs + NOISE_MS
  return [nameOf(row), `${input}x`, ...cells.map(formatNumber), isMarked ? '!' : '']
}
