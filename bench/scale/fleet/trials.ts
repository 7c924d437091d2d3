/** Runs one event after another against a cluster with a fleet, and records how the devices fare in each. */
import { setTimeout as delay } from 'node:timers/promises'
import { untilDone } from '../../../src/loadgen/context.ts'
import { BackEnd } from '../../../src/loadgen/fleet/back-end.ts'
import { Fleet } from '../../../src/loadgen/fleet/fleet.ts'
import { type FleetMeasurement, fleetRows, formatFleetSample } from '../../../src/loadgen/fleet/result.ts'
import { measurementOf, startBackEnd } from '../../../src/loadgen/fleet/run.ts'
import type { Counts, FleetSpec } from '../../../src/loadgen/fleet/spec.ts'
import type { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { untilOnline } from '../../harness/clients/devices.ts'
import { formatNumber, table } from '../../harness/report.ts'
import { checkPresence, type PresenceCheck } from './presence.ts'
import { type ClusterEvents, ClusterWatcher } from './watcher.ts'

/** Time for the devices to notice an event, before their count is trusted. */
const NOTICE_MS = 1000

export interface TrialOptions {
  /** A trial fails if not all devices are online this long after its event. */
  limit: number
  /** Seconds for which a trial continues after all devices are online. */
  hold: number
  backEnd: boolean
  /** Whether to check the devices' presence states after the last trial, and again after they have left. */
  presence?: boolean
  processes?: number
  log(line: string): void
}

/** The counts cover the time from the event to the end of the hold. */
export interface Trial extends Counts, ClusterEvents {
  name: string
  /** The time from the start of the event until it had ended and all devices were online. Null if they never were. */
  seconds: number | null
  onlineMin: number
  /** Online devices that went offline, although their node kept running. */
  bystandersDropped: number
  /** The highest p99 of any second, and the highest single value, of the time from PUBLISH to PUBACK. */
  p99Millis: number
  maxMillis: number
  /** The CPU use of all nodes. */
  cores: number
  /** The highest resident memory of any node. */
  peakMib: number
}

export interface TrialsResult {
  trials: Trial[]
  fleet: Omit<FleetMeasurement, 'cleanedUp'>
  /** The checks of the presence states, by the state that was expected. Empty without presence. */
  presence: { online?: PresenceCheck; offline?: PresenceCheck }
}

/** What happens to the cluster. It resolves when it has ended. `dropsAll` is set if it disconnects each device once. */
export type TrialEvent = [name: string, happen: () => Promise<unknown>, dropsAll?: true]

/** Starts the fleet, and then causes each event. Stops at the first one from which the devices do not recover. */
export async function runTrials(
  cluster: LocalCluster,
  spec: FleetSpec,
  events: readonly TrialEvent[],
  options: TrialOptions,
): Promise<TrialsResult> {
  const backEnd = options.backEnd ? new BackEnd(spec) : null
  const watcher = new ClusterWatcher(cluster)
  const usage = { cpuMicros: 0, peakMib: 0, lastCpuMicros: cluster.cpuMicros() }
  if (backEnd !== null) await startBackEnd(backEnd, spec)
  // A scrape after the start would leave the first attempts and their time out of the first trial.
  const initial = await watcher.read()
  const fleet = new Fleet(spec, {
    processes: options.processes,
    onSample: (sample) => {
      const [cpuMicros, rssMib] = [cluster.cpuMicros(), cluster.rssMib()]
      // The sum falls when a node exits.
      const used = Math.max(0, cpuMicros - usage.lastCpuMicros)
      usage.lastCpuMicros = cpuMicros
      usage.cpuMicros += used
      usage.peakMib = Math.max(usage.peakMib, ...rssMib)
      const nodes = `nodes ${(used / 10_000).toFixed(0)} % CPU, ${rssMib.map(Math.round).join(' ')} MiB`
      options.log(`${formatFleetSample(sample)}  ${nodes}`)
    },
  })
  const trial = async (
    [name, happen, dropsAll]: TrialEvent,
    limit: number,
    earlier?: ClusterEvents,
  ): Promise<Trial> => {
    const { counts, timeline, drops } = fleet.recorder
    const before = { ...(earlier ?? (await watcher.read())), ...counts }
    const began = { seconds: fleet.seconds, samples: timeline.length }
    const nodes = cluster.running.map((node) => {
      const { child } = node
      const total = () => drops.get(cluster.nodes.indexOf(node)) ?? 0
      const first = total()
      return { isRunning: () => cluster.running.some((each) => each.child === child), dropped: () => total() - first }
    })
    const isNoticed = () =>
      nodes.every((node) => node.isRunning()) || nodes.some((node) => !node.isRunning() && node.dropped() > 0)
    Object.assign(usage, { cpuMicros: 0, peakMib: 0 })
    options.log(`--- ${name}`)
    await Promise.all([happen(), delay(NOTICE_MS)])
    // A killed node's connections stay open until its workers have exited too.
    await untilDone(isNoticed, () => 0)
    const isOnline = await untilOnline(fleet, limit)
    const seconds = isOnline ? fleet.seconds - began.seconds : null
    if (isOnline) await delay(options.hold * 1000)
    const after = { ...(await watcher.read()), ...counts }
    const samples = timeline.slice(began.samples)
    for (const key of Object.keys(after) as (keyof typeof after)[]) if (key !== 'online') after[key] -= before[key]
    options.log(`--- ${name}: ${seconds === null ? 'failed' : `${formatNumber(seconds)} s`} ${JSON.stringify(after)}`)
    const highest = (key: 'p99' | 'max') => Math.max(0, ...samples.map((each) => each.latencyMicros?.[key] ?? 0)) / 1000
    return {
      name,
      seconds,
      ...after,
      onlineMin: Math.min(before.online, ...samples.map(({ online }) => online)),
      bystandersDropped: dropsAll
        ? after.disconnects + after.ackTimeouts - before.online
        : nodes.filter((node) => node.isRunning()).reduce((sum, node) => sum + node.dropped(), 0),
      p99Millis: highest('p99'),
      maxMillis: highest('max'),
      cores: usage.cpuMicros / 1e6 / (fleet.seconds - began.seconds),
      peakMib: usage.peakMib,
    }
  }
  const trials: Trial[] = []
  const presence: TrialsResult['presence'] = {}
  let seconds = 0
  try {
    await fleet.start()
    trials.push(
      await trial(
        [`arrive within ${spec.arrivalSeconds} s`, async () => {}],
        spec.arrivalSeconds + options.limit,
        initial,
      ),
    )
    for (const event of events) if (trials.at(-1)!.seconds !== null) trials.push(await trial(event, options.limit))
    if (options.presence && trials.at(-1)!.seconds !== null) {
      presence.online = await checkPresence(cluster, spec, true, options.limit)
    }
    seconds = fleet.seconds
  } finally {
    await fleet.stop(true)
  }
  if (presence.online !== undefined) presence.offline = await checkPresence(cluster, spec, false, options.limit)
  const measured = await measurementOf(fleet, backEnd, seconds)
  await backEnd?.stop(true)
  return { trials, fleet: measured, presence }
}

/**
 * True if the devices recovered from every event, the back end received every acknowledged message, and no presence
 * state stayed wrong.
 */
export function hasPassed({ trials, fleet, presence }: TrialsResult): boolean {
  if (Object.values(presence).some(({ wrong }) => wrong > 0)) return false
  return trials.every(({ seconds }) => seconds !== null) && (fleet.backEnd?.lost ?? 0) === 0
}

/** Formats the same trials of a plain and a secured fleet, and the ratios of their times. */
export function comparisonText(plain: TrialsResult, secure: TrialsResult): string {
  const rows = secure.trials.map(({ name, seconds }, i) => {
    const plainSeconds = plain.trials[i]?.seconds ?? null
    return [name, cell(plainSeconds), cell(seconds), seconds && plainSeconds ? cell(seconds / plainSeconds) : '']
  })
  const ratios = table(['all online after, s', 'plain', 'secured', 'ratio'], rows)
  return [`plain\n${trialsText(plain)}`, `secured\n${trialsText(secure)}`, ratios].join('\n\n')
}

function cell(value: number | null): string {
  return value === null ? 'never' : formatNumber(value)
}

export function trialsText({ trials, fleet, presence }: TrialsResult): string {
  const rows: [string, (trial: Trial) => number | null][] = [
    ['all online after, s', (trial) => trial.seconds],
    ['fewest online', (trial) => trial.onlineMin],
    ['online at the end', (trial) => trial.online],
    ['attempts', (trial) => trial.attempts],
    ['attempts per device that came online', (trial) => trial.attempts / Math.max(1, trial.arrivals)],
    ['refused', (trial) => trial.refusals],
    ['timed out', (trial) => trial.timeouts],
    ['online and disconnected', (trial) => trial.disconnects],
    ['online and timed out', (trial) => trial.ackTimeouts],
    ['bystanders dropped', (trial) => trial.bystandersDropped],
    ['PUBACK, worst p99 of a second, ms', (trial) => trial.p99Millis],
    ['slowest PUBACK, ms', (trial) => trial.maxMillis],
    ['elections', (trial) => trial.elections],
    ['suspicions', (trial) => trial.suspicions],
    ['fences', (trial) => trial.fences],
    ['cores of all nodes', (trial) => trial.cores],
    ['largest node, MiB', (trial) => trial.peakMib],
  ]
  return [
    table(
      ['', ...trials.map(({ name }) => name)],
      rows.map(([name, read]) => [name, ...trials.map((trial) => cell(read(trial)))]),
    ),
    '',
    ...fleetRows(fleet).map(([name, value]) => `${name.padEnd(14)}${value}`),
    ...Object.entries(presence).map(
      ([state, { wrong, seconds }]) =>
        `${'presence'.padEnd(14)}${wrong === 0 ? 'all' : `${wrong} not`} ${state} after ${formatNumber(seconds)} s`,
    ),
  ].join('\n')
}
