/**
 * `npm run sim -- scale`: saturates a cluster whose nodes have a finite CPU and disk, and counts its work for each
 * persistent message and for each arriving device.
 */
import { table } from '../../bench/report.ts'
import { RULES } from '../../src/kv/balance/rules.ts'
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
  /** The most messages per simulated second. By default the pairs saturate the cluster. */
  rate?: number
  devices: number
  /** See `Costs.slowdown`. */
  slowdown: number
  /** The simulated time for which the pairs publish before the counts are taken, so that the balancers can act. */
  seconds: number
}

export const SCALE_DEFAULTS: ScaleOptions = { seed: 1, nodes: 6, pairs: 60, devices: 100, slowdown: 80, seconds: 60 }

/** The messages are counted in one final window of this length. */
const WINDOW_MS = 10_000
const IDLE_MS = 3_000
/** The number of devices that arrive at the same time. */
const ARRIVING = 50
const ARRIVAL_MS_MAX = 300_000

export interface ScaleResult {
  /** The work of one node in one second, before any client has connected. */
  idle: Counts
  message: Counts
  arrival: Counts
  messagesPerSecond: number
  arrivalsPerSecond: number
  /** The CPU use of the busiest node in the final window. */
  busiestPercent: number
  inboxRanges: number
  /** The balancer actions in the final window. A balancer that has come to rest has none. */
  lateActions: string[]
  /** Lost messages, disconnected clients, and live nodes that were treated as failed. */
  faults: string[]
}

type Log = (line: string) => void

export async function simulateScale(options: ScaleOptions, log: Log = () => {}): Promise<ScaleResult> {
  // Each simulated write stands for `slowdown` real ones. The default is scaled, because a stored `spreadLoad` would
  // make the balancers split without CPU pressure.
  const { spreadLoad } = RULES
  RULES.spreadLoad = spreadLoad / options.slowdown
  try {
    return await measure(options, log)
  } finally {
    RULES.spreadLoad = spreadLoad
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

  const pairs = await Pairs.connect(it, options.pairs)
  for (const { budget } of it.machines) Object.assign(budget!.costs, slowedBy(slowdown))
  pairs.start(options.rate)
  for (let leftMs = options.seconds * 1_000; leftMs > 0; leftMs -= WINDOW_MS) {
    await measureMessages(it, counts, pairs, Math.min(leftMs, WINDOW_MS), log)
  }
  const messages = await measureMessages(it, counts, pairs, WINDOW_MS, log)
  const messageFaults = await pairs.stop()
  const { faults: arrivalFaults, ...arrivals } = await measureArrivals(it, counts, options.devices)
  return { idle, ...messages, ...arrivals, faults: [...messageFaults, ...arrivalFaults, ...liveness.incidents] }
}

async function measureMessages(it: BrokerWorld, counts: ScaleCounts, pairs: Pairs, ms: number, log: Log) {
  const busyMs = () => it.machines.map(({ process }) => process.loop!.busyMs)
  const before = { delivered: pairs.delivered, actions: counts.actions.length, busyMs: busyMs() }
  const work = counts.begin()
  await it.world.run(ms)
  const delivered = pairs.delivered - before.delivered
  const percents = busyMs().map((busy, i) => Math.round(((busy - before.busyMs[i]!) / ms) * 100))
  const messagesPerSecond = (delivered / ms) * 1_000
  const inboxRanges = led(it).filter(({ service }) => service === 'inbox').length
  const lateActions = counts.actions.slice(before.actions)
  const state = `messages/s=${Math.round(messagesPerSecond)} inboxRanges=${inboxRanges} actions=${lateActions.length}`
  log(`${Math.round(it.world.elapsedMs / 1_000)} s: ${state} cpu=${percents.join('/')}%`)
  const busiestPercent = Math.max(...percents)
  return { message: per(work(), delivered), messagesPerSecond, busiestPercent, inboxRanges, lateActions }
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
