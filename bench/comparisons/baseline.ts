/**
 * `compare --baseline`: runs device-like traffic against this build and the build of another checkout. The builds
 * alternate and are compared by ratios of medians within one run, so the speed of the machine cancels out.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { cpuMicros } from '../../src/loadgen/proc.ts'
import { completeSpec, type Result, type ScenarioName, type Spec } from '../../src/loadgen/spec.ts'
import { load } from '../cluster/workloads.ts'
import { flockmqProgram } from '../harness/brokers/flockmq.ts'
import type { BrokerOptions } from '../harness/brokers/index.ts'
import { LocalCluster } from '../harness/brokers/local-cluster.ts'
import { formatNumber, medianOf, table } from '../harness/report.ts'
import { runOnce } from '../harness/scenarios/run.ts'

type Build = 'current' | 'baseline' | 'mosquitto'

/** The table heading of each metric. */
const METRICS = {
  perSecond: 'per second',
  cpuMicros: 'CPU us/msg',
  p50Micros: 'p50 us',
  cpuPercent: 'CPU %',
  rssMib: 'RSS MiB',
  writesPerByte: 'writes/byte',
} as const
type Metric = keyof typeof METRICS
type Sample = Partial<Record<Metric, number | undefined>>

interface Case {
  /** Null measures a cluster without clients. */
  scenario: ScenarioName | null
  load?: Partial<Spec>
  /** Runs three nodes, with each publisher and its subscriber on different ones. */
  cluster?: boolean
  mosquitto?: boolean
}

const single = { qos: 1, connections: 500, onePerSegment: true } as const

const CASES = {
  persistent: { scenario: 'persistent-online', load: { inFlight: 16 } },
  group: { scenario: 'persistent-shared', load: { inFlight: 16 } },
  'persistent-single': { scenario: 'persistent-online', load: single },
  'clean-single': { scenario: 'pairs', load: single },
  'clean-qos0': { scenario: 'pairs', mosquitto: true },
  'clean-qos1': { scenario: 'pairs', load: { qos: 1 }, mosquitto: true },
  'single-qos0': { scenario: 'pairs', load: { onePerSegment: true }, mosquitto: true },
  'fan-out': { scenario: 'fan-out', mosquitto: true },
  wildcard: { scenario: 'wildcard' },
  offline: { scenario: 'offline-acks' },
  broadcast: {
    scenario: 'offline-fan-out',
    load: { sessions: 30_000, payload: 200, messages: 5, inFlight: 1 },
    mosquitto: true,
  },
  connects: { scenario: 'connect', mosquitto: true },
  'cluster-persistent': { scenario: 'persistent-online', load: { inFlight: 16 }, cluster: true },
  'cluster-group': { scenario: 'persistent-shared', load: { inFlight: 16 }, cluster: true },
  'cluster-2000': { scenario: 'persistent-online', load: { rate: 2000 }, cluster: true },
  'cluster-100': { scenario: 'persistent-online', load: { rate: 100 }, cluster: true },
  'cluster-idle': { scenario: null, cluster: true },
  'queue-fill': { scenario: 'queue-fill' },
} satisfies Record<string, Case>
type CaseName = keyof typeof CASES
export const caseNames = Object.keys(CASES) as CaseName[]

/** The default warm-up, which is long enough for V8 to optimize the broker's hot paths. */
const WARMUP_SECONDS = 3
/** Three nodes take longer to warm up, because they compile more code on the same cores. */
const CLUSTER_WARMUP_SECONDS = 8

export interface BaselineOptions {
  /** The directory of the other checkout. If it is this one, its build runs only once per round. */
  baseline: string
  /** The cases to run. Empty means all. */
  names: readonly string[]
  rounds: number
  /** Its `set` applies only to the current build, because the baseline may not know the keys. */
  broker: BrokerOptions
  /** Overrides the load of every case. */
  load: Partial<Spec>
  log(text: string): void
}

export interface Series {
  name: CaseName
  build: Build
  runs: Sample[]
  /** Why runs failed. A failed run has no sample. */
  problems: string[]
}

export async function compareWithBaseline(options: BaselineOptions): Promise<{ results: Series[]; text: string }> {
  const { rounds, log } = options
  const names = options.names.length === 0 ? caseNames : options.names.map(caseName)
  // Fail before the first run if either build is missing.
  const isSameBuild = flockmqProgram() === flockmqProgram(options.baseline)
  const own: Build[] = isSameBuild ? ['current'] : ['current', 'baseline']
  const results = names.flatMap((name) => {
    const { mosquitto }: Case = CASES[name]
    const builds: Build[] = mosquitto ? [...own, 'mosquitto'] : own
    return builds.map((build): Series => ({ name, build, runs: [], problems: [] }))
  })
  // Each round runs every case, so that a slow period of the machine does not affect all runs of one.
  for (let round = 1; round <= rounds; round++) {
    for (const { name, build, runs, problems } of results) {
      const label = `${round}/${rounds} ${name} ${build}`
      try {
        runs.push(await measure(CASES[name], build, options))
        log(
          `${label}: ${JSON.stringify(runs.at(-1), (_, value) => (typeof value === 'number' ? +formatNumber(value) : value))}`,
        )
      } catch (error) {
        problems.push(error instanceof Error ? error.message : String(error))
        log(`${label}: ${problems.at(-1)}`)
      }
    }
  }
  return { results, text: baselineText(results) }
}

function caseName(name: string): CaseName {
  const found = caseNames.find((known) => known === name)
  if (!found) throw new Error(`Unknown scenario "${name}": with --baseline, use ${caseNames.join(', ')}`)
  return found
}

async function measure(each: Case, build: Build, options: BaselineOptions): Promise<Sample> {
  const placing = each.cluster ? 'spread' : 'one'
  const warmup = each.cluster ? CLUSTER_WARMUP_SECONDS : WARMUP_SECONDS
  const spec = completeSpec(each.scenario ?? 'idle', { warmup, placing, ...each.load, ...options.load })
  const own = build === 'baseline' ? { checkout: options.baseline, set: [] } : { set: options.broker.set }
  const quiet = () => {}
  if (!each.cluster) {
    const name = build === 'mosquitto' ? build : 'flockmq'
    return sampleOf(await runOnce({ ...options.broker, ...own, name }, spec, quiet))
  }
  const cluster = { ...own, nodes: 3, nodeOptions: [] }
  if (each.scenario === null) return await measureIdle(await LocalCluster.start(cluster), spec)
  return sampleOf(await load({ ...cluster, spec, spread: false, killAfterSeconds: null }, quiet, quiet))
}

/** Measures the CPU use of all nodes together, and stops them. */
async function measureIdle(cluster: LocalCluster, { warmup, seconds }: Spec): Promise<Sample> {
  const used = () => cluster.nodes.reduce((sum, { target }) => sum + (cpuMicros(target.pid) ?? Number.NaN), 0)
  try {
    await delay(warmup * 1000)
    const before = used()
    await delay(seconds * 1000)
    return { cpuPercent: (used() - before) / seconds / 10_000 }
  } finally {
    await cluster.stop()
  }
}

function sampleOf(result: Result): Sample {
  if (result.lost > 0) throw new Error(`${result.lost} of ${result.sent} messages were lost`)
  return {
    perSecond: result.receivedPerSecond,
    cpuMicros: result.cpuMicrosPerMessage ?? undefined,
    p50Micros: result.latency?.p50,
    cpuPercent: result.brokerCpuPercent ?? undefined,
    rssMib: result.rssMib?.peak,
    writesPerByte: result.extra.writesPerByte,
  }
}

/** Formats the median of each metric, and then the ratios of the current build's medians to the others'. */
export function baselineText(results: readonly Series[]): string {
  const metrics = Object.keys(METRICS) as Metric[]
  const median = (name: string, build: string, metric: Metric) => {
    const runs = results.find((series) => series.name === name && series.build === build)?.runs ?? []
    return medianOf(runs.flatMap((run) => run[metric] ?? []))
  }
  const cell = (value: number) => (Number.isFinite(value) ? formatNumber(value) : '')
  const rows = results.map(({ name, build, runs, problems }) => [
    name,
    build,
    `${runs.length}/${runs.length + problems.length}`,
    ...metrics.map((metric) => cell(median(name, build, metric))),
  ])
  const ratios = results
    .filter(({ build }) => build !== 'current')
    .map(({ name, build }) => [
      name,
      build,
      ...metrics.map((metric) => cell(median(name, 'current', metric) / median(name, build, metric))),
    ])
  const medians = table(['scenario', 'build', 'runs', ...Object.values(METRICS)], rows)
  if (ratios.length === 0) return medians
  return `${medians}\n\n${table(['scenario', 'current divided by', ...Object.values(METRICS)], ratios)}`
}
