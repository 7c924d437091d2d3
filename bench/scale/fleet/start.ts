/**
 * `fleet start`: the time until a node with many stored sessions is ready. Each session has a filter of its own, and one
 * that all share. The node starts twice, because workers have no copy of the routes at their first start.
 */
import { existsSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { removeDirectory, temporaryDirectory } from '../../harness/brokers/index.ts'
import { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { formatNumber, table } from '../../harness/report.ts'
import { checkSessions } from './check-sessions.ts'
import { fillDirectory } from './fill.ts'

export interface StartOptions {
  sessions: number
  baseline?: string
  /** Where filled data directories are kept for later runs. */
  keep?: string
  set: string[]
  cpuProf?: string
  log(line: string): void
}

export interface Start {
  name: string
  seconds: number
  /** The CPU time of the node and its workers until then. */
  cpuSeconds: number
  /** The longest stall that a process has logged, which it does from one second. */
  stallMs: number
}

const COMMON_FILTERS = ['fleet/commands']
const READY_MS_MAX = 600_000
const STOP_MS_MAX = 60_000

export async function measureStarts(options: StartOptions): Promise<Start[]> {
  const { sessions, baseline, keep, log } = options
  const parent = keep ?? temporaryDirectory('filled')
  const data = join(parent, `start-${sessions}`)
  try {
    mkdirSync(parent, { recursive: true })
    // The baseline creates the directory, because it may not open one of a newer build.
    const creator = { set: [], nodeOptions: [], checkout: baseline, msMax: READY_MS_MAX }
    const filling = { sessions, hasUsers: false, commonFilters: COMMON_FILTERS }
    if (!existsSync(data)) await fillDirectory(data, filling, creator, log)
    const starts = await startTwice(data, undefined, options)
    return baseline === undefined ? starts : [...starts, ...(await startTwice(data, baseline, options))]
  } finally {
    if (keep === undefined) removeDirectory(parent)
  }
}

async function startTwice(
  firstData: string,
  checkout: string | undefined,
  { sessions, set, cpuProf, log }: StartOptions,
): Promise<Start[]> {
  const nodeOptions = cpuProf === undefined ? [] : ['--cpu-prof', `--cpu-prof-dir=${cpuProf}`]
  const cluster = await LocalCluster.start({ nodes: 1, set, nodeOptions, checkout, firstData, msMax: READY_MS_MAX })
  const node = cluster.nodes[0]!
  const record = (name: string, ms: number): Start => {
    const stalls = Array.from(node.child.output().matchAll(/stalled for (\d+) ms/g), ([, stall]) => Number(stall))
    const start = {
      name: checkout === undefined ? name : `${name} of the baseline`,
      seconds: ms / 1000,
      cpuSeconds: cluster.cpuMicros() / 1e6,
      stallMs: Math.max(0, ...stalls),
    }
    log(JSON.stringify(start))
    return start
  }
  try {
    const first = record('first start', cluster.readyMs)
    await node.child.stop(STOP_MS_MAX)
    const beganMs = performance.now()
    cluster.relaunch(node)
    await cluster.untilReady()
    const second = record('restart', performance.now() - beganMs)
    await checkSessions(cluster, 0, sessions, undefined)
    return [first, second]
  } finally {
    await cluster.stop()
  }
}

export function startsText(starts: readonly Start[]): string {
  const rows = starts.map(({ name, ...values }) => [name, ...Object.values(values).map(formatNumber)])
  return table(['until ready', 'seconds', 'CPU seconds', 'longest logged stall, ms'], rows)
}
