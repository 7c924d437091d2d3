/**
 * `fleet sessions`: a cluster that stores many offline sessions, each with a route. One node starts from a filled data
 * directory, and two empty ones join it. Some of the devices then resume and send messages, while a fourth node joins and
 * nodes are killed.
 */
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { COLLECT_ON_SIGNAL, liveBytes } from '../../harness/brokers/heap.ts'
import { removeDirectory, temporaryDirectory } from '../../harness/brokers/index.ts'
import { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { createAccounts, initSecure, type SecureSetup, secured } from '../../harness/brokers/security.ts'
import { fleetSpec } from '../../harness/clients/devices.ts'
import { formatNumber, table } from '../../harness/report.ts'
import { until } from '../../harness/until.ts'
import { checkSessions, untilRoutes } from './check-sessions.ts'
import { fillDirectory } from './fill.ts'
import { inboxLeader, restartAll } from './storm.ts'
import { runTrials, type TrialEvent, type TrialOptions, type TrialsResult, trialsText } from './trials.ts'
import { killAndTimeWill } from './will-probe.ts'

export const SESSION_TRIALS = ['kill', 'add', 'restart'] as const
type SessionTrial = (typeof SESSION_TRIALS)[number]

export interface SessionsOptions extends TrialOptions {
  trials: SessionTrial[]
  sessions: number
  /** The sessions that resume. With 0, only the steps without traffic run. */
  devices: number
  interval: number
  /** Where filled data directories are kept for later runs. */
  keep?: string
  fillOnly?: boolean
  secure?: boolean
  set: string[]
  checkout?: string
  cpuProf?: string
}

/** A step without traffic. The memory and the disk are those of the largest node afterwards. */
interface Step {
  name: string
  seconds: number
  cpuSeconds: number
  residentMib: number
  liveMib: number
  diskMib: number
}

export interface SessionsResult {
  steps: Step[]
  /** `willSeconds` is the time from the kill to the will of a client that does not return. */
  traffic: (TrialsResult & { willSeconds: number | null }) | null
}

const MIB = 2 ** 20
const ARRIVALS_PER_SECOND = 200
const STATUS_POLL_MS = 500

export async function storedSessions(options: SessionsOptions): Promise<SessionsResult> {
  const { sessions, devices, keep, set, checkout, cpuProf, secure = false, log } = options
  if (devices >= sessions) throw new Error('--devices must be less than --sessions')
  if (options.fillOnly && keep === undefined) throw new Error('--fill-only needs --keep')
  const parent = keep ?? temporaryDirectory('filled')
  const firstData = join(parent, `sessions-${sessions}${secure ? '-secure' : ''}`)
  const profile = cpuProf === undefined ? [] : ['--cpu-prof', `--cpu-prof-dir=${cpuProf}`]
  const nodeOptions = { set, checkout, nodeOptions: [...COLLECT_ON_SIGNAL, ...profile], msMax: options.limit * 1000 }
  try {
    mkdirSync(parent, { recursive: true })
    if (!existsSync(firstData)) await fillDirectory(firstData, { sessions, hasUsers: secure }, nodeOptions, log)
    if (options.fillOnly) return { steps: [], traffic: null }
    const setup = secure ? await initSecure(checkout) : undefined
    const cluster = await LocalCluster.start({ ...nodeOptions, nodes: 1, firstData, tlsConfig: setup?.config })
    try {
      return await measure(cluster, setup, options)
    } finally {
      for (const { name, child } of cluster.nodes) log(`last output of ${name}:\n${child.output()}`)
      await cluster.stop()
    }
  } finally {
    if (keep === undefined) removeDirectory(parent)
  }
}

async function measure(
  cluster: LocalCluster,
  setup: SecureSetup | undefined,
  options: SessionsOptions,
): Promise<SessionsResult> {
  const { sessions, devices, log } = options
  const steps: Step[] = []
  const record = async (name: string, ms: number, cpuMicros: number) => {
    const residentMib = Math.max(...cluster.rssMib())
    const live = await Promise.all(cluster.nodes.map((node) => liveBytes(cluster, [node])))
    const diskMib = Math.max(...cluster.nodes.map(({ target }) => diskMibOf(target.directory!)))
    steps.push({
      name,
      seconds: ms / 1000,
      cpuSeconds: cpuMicros / 1e6,
      residentMib,
      liveMib: Math.max(...live) / MIB,
      diskMib,
    })
    log(JSON.stringify(steps.at(-1)))
  }
  const untilLoaded = () => untilRoutes(cluster, sessions, options.limit)
  const grow = async (nodes: number) => {
    await cluster.grow(nodes)
    await untilReplicated(cluster, options.limit)
    await untilLoaded()
  }
  const readyAtMs = performance.now()
  await untilLoaded()
  log(`ready after ${formatNumber(cluster.readyMs / 1000)} s`)
  await record('start one node', cluster.replicatedMs + performance.now() - readyAtMs, cluster.cpuMicros())
  if (setup) log(`creating ${sessions} users`)
  const accounts = setup && (await createAccounts(cluster, setup, sessions))
  const check = () => checkSessions(cluster, devices, sessions, accounts)
  await check()
  const before = { ms: performance.now(), cpuMicros: cluster.cpuMicros() }
  await grow(3)
  await record('grow to three nodes', performance.now() - before.ms, cluster.cpuMicros() - before.cpuMicros)
  await check()
  if (devices === 0) return { steps, traffic: null }

  const arrivalSeconds = Math.ceil(devices / ARRIVALS_PER_SECOND)
  const spec = fleetSpec(cluster.nodes, { devices, arrivalSeconds, intervalSeconds: options.interval })
  let will: Promise<number | null> = Promise.resolve(null)
  const kill = async () => {
    const node = await inboxLeader(cluster)
    will = killAndTimeWill(cluster, node, options.limit, accounts?.backEnd)
    await Promise.race([will, once(node.child.process, 'exit')])
  }
  const startKilled = async () => {
    for (const node of cluster.nodes) if (!cluster.running.includes(node)) cluster.relaunch(node)
    await untilLoaded()
  }
  const eventsOf: Record<SessionTrial, TrialEvent[]> = {
    kill: [
      ['kill -9 of a node', kill],
      ['wait for its wills', async () => await will],
      ['start it again', startKilled],
    ],
    add: [['add a node', () => grow(cluster.nodes.length + 1)]],
    restart: [restartAll(cluster)],
  }
  const events = options.trials.flatMap((trial) => eventsOf[trial])
  const traffic = await runTrials(cluster, secured(spec, cluster.nodes, accounts), events, options)
  const { resumed, arrivals } = traffic.fleet
  if (resumed < arrivals) throw new Error(`${arrivals - resumed} of ${arrivals} arrivals did not find their session`)
  await check()
  return { steps, traffic: { ...traffic, willSeconds: await will } }
}

/** Waits until every range has three voters, and the balancers have no pending change. */
export function untilReplicated(cluster: LocalCluster, secondsMax: number): Promise<void> {
  const { host, apiPort } = cluster.target
  const isBalanced = async () => {
    await delay(STATUS_POLL_MS)
    const response = await fetch(`http://${host}:${apiPort}/api/v1/status`)
    const { balancing } = (await response.json()) as { balancing?: { finished: boolean } }
    return balancing?.finished === true && (await cluster.ranges.list()).every(({ voters }) => voters === 3)
  }
  return until('balancing has finished', isBalanced, secondsMax * 1000)
}

function diskMibOf(directory: string): number {
  return Number.parseInt(execFileSync('du', ['-sk', directory], { encoding: 'utf8' }), 10) / 1024
}

export function sessionsText({ steps, traffic }: SessionsResult): string {
  const rows = steps.map(({ name, ...values }) => [name, ...Object.values(values).map(formatNumber)])
  const head = ['without traffic', 'seconds', 'CPU seconds', 'resident MiB', 'live heap MiB', 'disk MiB']
  if (traffic === null) return table(head, rows)
  if (traffic.willSeconds === null) return [table(head, rows), trialsText(traffic)].join('\n\n')
  const will = `The will of a client that did not return arrived ${formatNumber(traffic.willSeconds)} s after the kill.`
  return [table(head, rows), trialsText(traffic), will].join('\n\n')
}
