/**
 * `npm run sim -- scale`: saturates a cluster whose nodes have a finite CPU and disk, and counts its work for each
 * persistent message and for each arriving device.
 */
import { table } from '../../../bench/harness/report.ts'
import { RULES } from '../../../src/kv/balance/rules.ts'
import { SAMPLING } from '../../../src/kv/store/replica/load-stats.ts'
import { slowedBy } from './budget.ts'
import { Fleet } from './fleet.ts'
import { LivenessWatch } from './liveness.ts'
import { Pairs } from './pairs.ts'
import { type Counts, per, ScaleCounts } from './scale-counts.ts'
import { settle } from './settled-cluster.ts'
import { balancerAdminOf, led, until } from './spread-cluster.ts'
import { BrokerWorld } from './world.ts'

export interface ScaleOptions {
  seed: number
  nodes: number
  pairs: number
  /** If set, all publishers send to one shared group with this many persistent members. */
  members?: number
  /** The most messages per simulated second. By default the pairs saturate the cluster. */
  rate?: number
  devices: number
  /** See `Costs.slowdown`. */
  slowdown: number
  /** The simulated time within which the balancers must have come to rest for a whole window. */
  seconds: number
  /** The length of the final window, in which the messages are counted. It must exceed the balancers' reaction time. */
  windowSeconds: number
}

export const SCALE_DEFAULTS: ScaleOptions = {
  seed: 1,
  nodes: 6,
  pairs: 60,
  devices: 100,
  slowdown: 80,
  seconds: 180,
  windowSeconds: 25,
}

const STEP_MS = 5_000
/** At the simulated rates, it takes this much longer until a new partition appears in the sample that selects a split key. */
const SAMPLING_SECONDS = 20
const IDLE_MS = 3_000
/** The number of devices that arrive at the same time. */
const ARRIVING = 50
const ARRIVAL_MS_MAX = 300_000

interface MessageResult {
  message: Counts
  messagesPerSecond: number
  /** The CPU use of each node. */
  cpuPercents: number[]
  inboxRanges: number
  /** The balancer actions in the window. A balancer that has come to rest has none. */
  lateActions: string[]
}

export interface ScaleResult extends MessageResult {
  /** The work of one node in one second, before any client has connected. */
  idle: Counts
  arrival: Counts
  arrivalsPerSecond: number
  /** Lost messages, disconnected clients, and live nodes that were treated as failed. */
  faults: string[]
}

type Log = (line: string) => void

export async function simulateScale(options: ScaleOptions, log: Log = () => {}): Promise<ScaleResult> {
  // Each simulated write stands for `slowdown` real ones. The default is scaled, because a stored `spreadLoad` would
  // make the balancers split without CPU pressure.
  const { spreadLoad } = RULES
  RULES.spreadLoad = spreadLoad / options.slowdown
  // Without this, a split key would be the median of a few dozen samples, and the halves would be uneven.
  const { commandsPerKey } = SAMPLING
  SAMPLING.commandsPerKey = Math.ceil(commandsPerKey / options.slowdown)
  try {
    return await measure(options, log)
  } finally {
    RULES.spreadLoad = spreadLoad
    SAMPLING.commandsPerKey = commandsPerKey
  }
}

async function measure(options: ScaleOptions, log: Log): Promise<ScaleResult> {
  const { seed, nodes, slowdown } = options
  const it = await settle(new BrokerWorld({ seed, nodes, costs: slowedBy(0) }))
  await it.world.resolve(balancerAdminOf(it.machines[0]!.node!).unset('coolDownMs'))
  const counts = new ScaleCounts(it)
  const liveness = new LivenessWatch(it)
  const idleWork = counts.begin()
  await it.world.run(IDLE_MS)
  const idle = per(idleWork(), (nodes * IDLE_MS) / 1_000)

  const pairs = await Pairs.connect(it, options.pairs, options.members)
  for (const { budget } of it.machines) Object.assign(budget!.costs, slowedBy(slowdown))
  pairs.start(options.rate)
  const messages = await measureMessages(it, counts, pairs, options, log)
  const messageFaults = await pairs.stop()
  await untilUsageIsStored(it)
  const { faults: arrivalFaults, ...arrivals } = await measureArrivals(it, counts, options.devices)
  return { idle, ...messages, ...arrivals, faults: [...messageFaults, ...arrivalFaults, ...liveness.incidents] }
}

/** Runs until a whole window has passed without a balancer action, or until the time is up. Returns the last window's results. */
async function measureMessages(it: BrokerWorld, counts: ScaleCounts, pairs: Pairs, options: ScaleOptions, log: Log) {
  const windows: (() => MessageResult)[] = []
  for (let ms = STEP_MS; ; ms += STEP_MS) {
    windows.push(beginWindow(it, counts, pairs))
    await it.world.run(STEP_MS)
    const { messagesPerSecond, inboxRanges, lateActions, cpuPercents } = windows.at(-1)!()
    const state = `messages/s=${Math.round(messagesPerSecond)} inboxRanges=${inboxRanges} actions=${lateActions.length}`
    log(`${ms / 1_000} s: ${state} cpu=${cpuPercents.join('/')}%`)
    const windowSeconds = options.windowSeconds + (options.members === undefined ? 0 : SAMPLING_SECONDS)
    const result = windows.at(-Math.ceil((windowSeconds * 1_000) / STEP_MS))?.()
    if (result !== undefined && (result.lateActions.length === 0 || ms >= options.seconds * 1_000)) return result
  }
}

/** Returns a function that returns the results since this call. */
function beginWindow(it: BrokerWorld, counts: ScaleCounts, pairs: Pairs): () => MessageResult {
  const busyMs = () => it.machines.map(({ process }) => process.loop!.busyMs)
  const before = { ms: it.world.elapsedMs, delivered: pairs.delivered, actions: counts.actions.length, busy: busyMs() }
  const work = counts.begin()
  return () => {
    const ms = it.world.elapsedMs - before.ms
    const delivered = pairs.delivered - before.delivered
    return {
      message: per(work(), delivered),
      messagesPerSecond: (delivered / ms) * 1_000,
      cpuPercents: busyMs().map((busy, i) => Math.round(((busy - before.busy[i]!) / ms) * 100)),
      inboxRanges: led(it).filter(({ service }) => service === 'inbox').length,
      lateActions: counts.actions.slice(before.actions),
    }
  }
}

/** The nodes store the tenants' usage every 30 s. That work would distort the counts of arrivals that take a few seconds. */
async function untilUsageIsStored({ machines, world }: BrokerWorld): Promise<void> {
  const { records } = machines[0]!.node!.ranges.meta
  for (let revision = -1; revision !== records.revision; await world.run(IDLE_MS)) revision = records.revision
}

async function measureArrivals(it: BrokerWorld, counts: ScaleCounts, devices: number) {
  const fleet = new Fleet(it, { devices, intervalMs: 1_000 * ARRIVAL_MS_MAX })
  const startMs = it.world.elapsedMs
  const work = counts.begin()
  fleet.arriveInTurn(ARRIVING)
  await until(it, () => fleet.allOnline, ARRIVAL_MS_MAX)
  const failures = fleet.counts.attempts - devices
  return {
    arrival: per(work(), devices),
    arrivalsPerSecond: (devices / (it.world.elapsedMs - startMs)) * 1_000,
    faults: failures === 0 ? [] : [`${failures} failed connection attempts`],
  }
}

export function formatScale(result: ScaleResult): string {
  const { idle, message, arrival, messagesPerSecond, arrivalsPerSecond, inboxRanges, lateActions, faults } = result
  const row = (name: string, { frames, entries, syncs, cpuMs }: Counts, rate?: number) => [
    name,
    ...[frames, entries, syncs, cpuMs].map((count) => count.toPrecision(3)),
    rate?.toFixed(0) ?? '',
  ]
  const rows = [
    row('idle node and second', idle),
    row('persistent message', message, messagesPerSecond),
    row('arrival', arrival, arrivalsPerSecond),
  ]
  return [
    table(['for each', 'RPC frames', 'Raft entries', 'syncs', 'simulated CPU ms', 'per second'], rows),
    '',
    `inbox ranges: ${inboxRanges}`,
    `balancer actions in the final window: ${lateActions.join(', ') || 'none'}`,
    `faults: ${faults.join(', ') || 'none'}`,
  ].join('\n')
}
