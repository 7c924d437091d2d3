/**
 * `fleet cost`: what one device costs the broker. Devices arrive at an even rate, vanish together so that their wills
 * are published, and resume with the same subscription and will. CPU time and memory are summed over the nodes.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { BackEnd } from '../../../src/loadgen/fleet/back-end.ts'
import { Fleet } from '../../../src/loadgen/fleet/fleet.ts'
import { startBackEnd } from '../../../src/loadgen/fleet/run.ts'
import type { FleetSpec } from '../../../src/loadgen/fleet/spec.ts'
import { flockmqProgram } from '../../harness/brokers/flockmq.ts'
import { COLLECT_ON_SIGNAL, liveBytes } from '../../harness/brokers/heap.ts'
import { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { createAccounts, initSecure, type SecureSetup, secured } from '../../harness/brokers/security.ts'
import { fleetSpec, untilOnline } from '../../harness/clients/devices.ts'
import { formatNumber, medianOf, table } from '../../harness/report.ts'
import { until } from '../../harness/until.ts'
import { PRESENCE_ON, untilPresenceIsOn } from './presence.ts'

export const SESSION_KINDS = ['persistent', 'clean'] as const
type SessionKind = (typeof SESSION_KINDS)[number]

export interface CostOptions {
  nodes: number[]
  sessions: SessionKind[]
  devices: number
  /** Arrivals per second. */
  rate: number
  /** Devices that arrive before the measurement, so that V8 has compiled the path. They stay connected. */
  warmup: number
  rounds: number
  backEnd?: boolean
  secure?: boolean
  baseline?: string
  /** If set, the current build runs with presence on, and the baseline is the same build with presence off. */
  presence?: boolean
  /** Does not apply to the build in `baseline`, which may not know the keys. */
  set: string[]
  cpuProf?: string
}

const METRICS = {
  arrivalMicros: 'CPU us per first arrival',
  resumeMicros: 'CPU us per resume',
  willMicros: 'CPU us per will',
  arrivalCommands: 'Raft commands per first arrival',
  resumeCommands: 'Raft commands per resume',
  willCommands: 'Raft commands per will',
  residentKib: 'resident KiB per device',
  liveKib: 'live heap KiB per device',
} as const
type Metric = keyof typeof METRICS
type Cost = Record<Metric, number>

/** The largest ratios to the baseline that meet the goals. */
const GOALS: Partial<Cost> = { arrivalMicros: 1 / 2, resumeMicros: 1 / 3, residentKib: 1 / 2 }
const PRESENCE_GOALS: Partial<Cost> = { arrivalMicros: 1.3 }
/** A step ends when the ranges accept fewer commands than this in `QUIET_MS`. Deferred writes take up to a second. */
const QUIET_COMMANDS = 20
const QUIET_MS = 1000
const LATE_SECONDS_MAX = 120

export interface CostSeries {
  nodes: number
  sessions: SessionKind
  current: Cost[]
  baseline: Cost[]
}

export async function measureCosts(options: CostOptions, log: (line: string) => void): Promise<CostSeries[]> {
  const { baseline, presence, set, rounds, cpuProf } = options
  // Fail before the first run if the baseline is not built.
  flockmqProgram(baseline)
  const builds = baseline === undefined && !presence ? (['current'] as const) : (['current', 'baseline'] as const)
  const results = options.nodes.flatMap((nodes) =>
    options.sessions.map((sessions): CostSeries => ({ nodes, sessions, current: [], baseline: [] })),
  )
  const variants = presence
    ? { current: { set: [...set, PRESENCE_ON] }, baseline: { set } }
    : { current: { set }, baseline: { set: [], checkout: baseline } }
  const profile = cpuProf === undefined ? [] : ['--cpu-prof', `--cpu-prof-dir=${cpuProf}`]
  for (let round = 1; round <= rounds; round++) {
    for (const series of results) {
      for (const build of builds) {
        const nodeOptions = [...COLLECT_ON_SIGNAL, ...profile]
        const setup = options.secure ? await initSecure(build === 'baseline' ? baseline : undefined) : undefined
        const cluster = await LocalCluster.start({
          ...variants[build],
          nodes: series.nodes,
          nodeOptions,
          tlsConfig: setup?.config,
        })
        const cost = await measure(cluster, setup, series.sessions === 'clean', {
          ...options,
          presence: presence === true && build === 'current',
        }).finally(() => cluster.stop())
        series[build].push(cost)
        const values = Object.entries(cost).map(([name, value]) => `${name} ${formatNumber(value)}`)
        log(`${round}/${rounds} ${series.nodes} nodes, ${series.sessions}, ${build}: ${values.join(', ')}`)
      }
    }
  }
  return results
}

async function measure(
  cluster: LocalCluster,
  setup: SecureSetup | undefined,
  clean: boolean,
  { devices, rate, warmup, presence, backEnd: hasBackEnd }: CostOptions,
): Promise<Cost> {
  const specOf = (count: number, prefix: string) =>
    fleetSpec(cluster.nodes, {
      devices: count,
      clean,
      arrivalSeconds: count / rate,
      intervalSeconds: 0,
      timeoutSeconds: LATE_SECONDS_MAX,
      topicPrefix: prefix && `${prefix}/`,
      clientIdPrefix: prefix,
    })
  const accounts = setup && (await createAccounts(cluster, setup, devices + warmup))
  const spec = secured(specOf(devices, ''), cluster.nodes, accounts)
  const backEnd = hasBackEnd ? new BackEnd(spec) : null
  const fleets: Fleet[] = []
  const resident = () => cluster.rssMib().reduce((sum, mib) => sum + mib * 1024, 0)
  try {
    if (presence) await untilPresenceIsOn(cluster)
    if (backEnd !== null) await startBackEnd(backEnd, spec)
    await step(cluster, 1, () => arrive(secured(specOf(warmup, 'warm'), cluster.nodes, accounts, devices), fleets))
    const before = { live: await liveBytes(cluster), resident: resident() }
    const arrival = await step(cluster, devices, () => arrive(spec, fleets))
    const after = { resident: resident(), live: await liveBytes(cluster) }
    const will = await step(cluster, devices, () => fleets.pop()!.stop(false))
    const resume = await step(cluster, devices, () => arrive(spec, fleets))
    const { resumed } = fleets.at(-1)!.recorder.counts
    if (!clean && resumed !== devices) throw new Error(`Only ${resumed} of ${devices} devices found their session`)
    return {
      arrivalMicros: arrival.micros,
      resumeMicros: resume.micros,
      willMicros: will.micros,
      arrivalCommands: arrival.commands,
      resumeCommands: resume.commands,
      willCommands: will.commands,
      residentKib: (after.resident - before.resident) / devices,
      liveKib: (after.live - before.live) / 1024 / devices,
    }
  } finally {
    await Promise.all([backEnd?.stop(true), ...fleets.map((fleet) => fleet.stop(true))])
  }
}

/** Starts a fleet, adds it to `fleets`, and throws unless every device comes online at its first attempt. */
async function arrive(spec: FleetSpec, fleets: Fleet[]): Promise<void> {
  const fleet = new Fleet(spec)
  fleets.push(fleet)
  await fleet.start()
  await untilOnline(fleet, spec.arrivalSeconds + LATE_SECONDS_MAX)
  const { online, attempts } = fleet.recorder.counts
  if (online === spec.devices && attempts === online) return
  throw new Error(
    `${online} of ${spec.devices} devices are online after ${attempts} attempts: lower --rate or --devices`,
  )
}

/** Returns the CPU time and the Raft commands per device, from the start of `run` until the cluster is quiet. */
async function step(cluster: LocalCluster, devices: number, run: () => Promise<void>) {
  const commands = () => cluster.metric('flockmq_range_commands_total')
  const before = { commands: await commands(), micros: cluster.cpuMicros() }
  await run()
  const after = { commands: await commands(), micros: 0 }
  await until('the cluster is quiet', async () => {
    const last = after.commands
    await delay(QUIET_MS)
    after.micros = cluster.cpuMicros()
    after.commands = await commands()
    return after.commands - last < QUIET_COMMANDS
  })
  return { micros: (after.micros - before.micros) / devices, commands: (after.commands - before.commands) / devices }
}

/** Formats the median of each metric and, if there is a baseline, their ratio and its goal. */
export function costText(results: readonly CostSeries[], presence = false): string {
  const hasBaseline = results.some(({ baseline }) => baseline.length > 0)
  const rows = results.flatMap((series) =>
    (Object.keys(METRICS) as Metric[]).map((metric) => {
      const current = medianOf(series.current.map((cost) => cost[metric]))
      const baseline = medianOf(series.baseline.map((cost) => cost[metric]))
      const own = [METRICS[metric], String(series.nodes), series.sessions, formatNumber(current)]
      if (!hasBaseline) return own
      const goal = (presence ? PRESENCE_GOALS : GOALS)[metric]
      const verdict =
        goal === undefined ? [] : [`<= ${formatNumber(goal)}`, current / baseline <= goal ? 'met' : 'missed']
      return [...own, formatNumber(baseline), formatNumber(current / baseline), ...verdict]
    }),
  )
  const [current, baseline] = presence ? ['presence on', 'presence off'] : ['current', 'baseline']
  return table(
    ['measure', 'nodes', 'sessions', current, ...(hasBaseline ? [baseline, 'ratio', 'goal', 'result'] : [])],
    rows,
  )
}
