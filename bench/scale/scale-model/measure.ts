/** Runs the workloads of the scale model on one cluster, whose processes each have the same CPU quota. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { childrenOf, parseCpuMicros } from '../../../src/loadgen/proc.ts'
import { log, sum } from '../../features/stream/load.ts'
import { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { CpuQuotas } from '../../harness/cpu-quotas.ts'
import { until } from '../../harness/until.ts'
import { WORKLOADS, type Workload, type WorkloadName, type WorkloadOptions } from './workloads.ts'

export interface Shape {
  nodes: number
  /** Worker processes per node, or 0 if the main process serves the clients. */
  workers: number
}

export interface MeasureOptions extends WorkloadOptions {
  /** The CPU quota of each process, in cores. 0 sets none. */
  cores: number
  /** Seconds of load without the quota. */
  warmup: number
  /** Seconds of load with the quota before the measurement, in which the balancers can act. */
  settle: number
  seconds: number
  set: string[]
  /** The directory for the output of `perf record`. */
  profile?: string
}

const START_MS_MAX = 120_000
const BALANCE_MS_MAX = 60_000
const WARMUPS_MAX = 3
const COUNTERS = {
  frames: 'flockmq_rpc_frames_sent_total',
  entries: 'flockmq_range_entries_total',
  commands: 'flockmq_range_commands_total',
  refused: 'flockmq_range_commands_refused_total',
  syncs: 'flockmq_store_syncs_total',
} as const
type Counts = Record<keyof typeof COUNTERS, number>

export interface Measurement {
  perSecond: number
  /** The CPU time of all processes per operation. */
  cpuMicros: number
  /** The cores that each process used. Each node's main process precedes its workers. */
  cores: number[]
  /** The counts per operation. They leave out the workers, whose RPC and storage metrics are not exported. */
  counts: Counts
  /** Each range with its leader, at the end. */
  ranges: string[]
}

/** Starts a cluster, and yields the measurement of each workload in turn. */
export async function* measureShape(
  { nodes, workers }: Shape,
  names: readonly WorkloadName[],
  checkout: string | undefined,
  options: MeasureOptions,
): AsyncGenerator<[WorkloadName, Measurement]> {
  const set = [...(workers > 0 ? [`node.workers=${workers}`] : []), ...options.set]
  const { profile } = options
  const nodeOptions = profile === undefined ? [] : ['--perf-basic-prof', '--no-logfile-per-isolate', '--logfile=+']
  const cluster = await LocalCluster.start({ nodes, set, nodeOptions, checkout, msMax: START_MS_MAX })
  let quotas: CpuQuotas | undefined
  try {
    const processes = () => cluster.nodes.flatMap(({ child }) => [child.pid, ...childrenOf(child.pid)])
    await until('all workers run', async () => processes().length === nodes * (1 + workers))
    await untilBalanced(cluster)
    const pids = processes()
    quotas = new CpuQuotas(pids)
    // The first scrape loads modules, which can make V8 discard optimized code, so it precedes the warm-up.
    await readCounts(cluster)
    for (const name of names) {
      const workload = await WORKLOADS[name](cluster, options)
      await warmUp(cluster, workload, options.warmup)
      quotas.limit(options.cores || null)
      if (options.settle > 0 && workload.warmUp === undefined) await workload.run(options.settle)
      const stopProfile = profile === undefined ? null : startProfile(pids, profile, `${nodes}-${workers}-${name}`)
      const measurement = await measure(cluster, pids, workload, options.seconds)
      await stopProfile?.()
      quotas.limit(null)
      await workload.stop()
      yield [name, measurement]
    }
  } finally {
    quotas?.remove()
    for (const { name, child } of cluster.nodes) {
      for (const line of child.output().split('\n')) {
        if (/ (WARN|ERROR) /.test(line) && !line.includes('root')) log(`${name}: ${line}`)
      }
    }
    await cluster.stop()
  }
}

/** Runs the load until the ranges stay in place. A new replica or leader needs its own warm-up, because V8 must compile its code. */
async function warmUp(cluster: LocalCluster, workload: Workload, seconds: number): Promise<void> {
  const layout = async () => JSON.stringify(await cluster.ranges.list())
  for (let round = 0; round < WARMUPS_MAX; round++) {
    const before = await layout()
    await (workload.warmUp ?? workload.run)(round === 0 ? seconds : seconds / 2)
    await untilBalanced(cluster)
    if ((await layout()) === before) return
  }
}

async function measure(
  cluster: LocalCluster,
  pids: readonly number[],
  workload: Workload,
  seconds: number,
): Promise<Measurement> {
  const sample = () => ({
    ms: performance.now(),
    completed: workload.completed(),
    cpu: pids.map((pid) => parseCpuMicros(readFileSync(`/proc/${pid}/stat`, 'latin1'))),
  })
  // The metrics are read outside the timed samples, so that the scrapes do not count as work.
  const before = { counts: await readCounts(cluster), completed: workload.completed() }
  const first = sample()
  await workload.run(seconds)
  const last = sample()
  const after = { counts: await readCounts(cluster), completed: workload.completed() }
  const completed = last.completed - first.completed
  const cpu = last.cpu.map((micros, i) => micros - first.cpu[i]!)
  const elapsedMs = last.ms - first.ms
  return {
    perSecond: (completed * 1_000) / elapsedMs,
    cpuMicros: sum(cpu) / completed,
    cores: cpu.map((micros) => micros / 1_000 / elapsedMs),
    counts: countsOf((key) => (after.counts[key] - before.counts[key]) / (after.completed - before.completed)),
    ranges: (await cluster.ranges.list()).map(({ id, leader }) => `${id}@${leader}`),
  }
}

/** Waits until no range is being changed or waits for a change. A cluster that never rests is measured anyway. */
async function untilBalanced({ target }: LocalCluster): Promise<void> {
  for (const endMs = performance.now() + BALANCE_MS_MAX; performance.now() < endMs; await delay(1_000)) {
    const response = await fetch(`http://${target.host}:${target.apiPort}/api/v1/status`)
    if (((await response.json()) as { balancing?: { finished: boolean } }).balancing?.finished) return
  }
  log(`The balancers have not come to rest within ${BALANCE_MS_MAX / 1_000} s`)
}

async function readCounts(cluster: LocalCluster): Promise<Counts> {
  const lines = (await cluster.metricPages()).flatMap((page) => page.split('\n'))
  return countsOf((key) =>
    sum(lines.filter((line) => line.startsWith(COUNTERS[key])).map((line) => Number(line.split(' ').at(-1)))),
  )
}

function countsOf(value: (key: keyof Counts) => number): Counts {
  return Object.fromEntries((Object.keys(COUNTERS) as (keyof Counts)[]).map((key) => [key, value(key)])) as Counts
}

/** Starts `perf record` for the processes. Returns a function that stops it. */
function startProfile(pids: readonly number[], directory: string, name: string): () => Promise<void> {
  mkdirSync(directory, { recursive: true })
  const file = join(directory, `${name}.perf`)
  const perf = spawn('perf', ['record', '-q', '-g', '-F', '999', '-o', file, '-p', pids.join(',')], {
    stdio: 'inherit',
  })
  const exited = once(perf, 'exit')
  log(`profile of the processes ${pids.join(', ')}: ${file}`)
  return async () => {
    perf.kill('SIGINT')
    await exited
  }
}
