/** The result of `flockmq bench`, which `--json` prints unchanged, and its text form. It holds no credentials. */
import { SILENCE_MS_MAX } from '../context.ts'
import type { Latency, ScenarioName } from '../spec.ts'
import type { Sample } from './timeline.ts'

/** What was run. */
export interface BenchRun<Scenario extends string = string> {
  scenario: Scenario
  urls: string[]
  startedAt: string
  /** The settings that the benchmark scenario used. Each key is a command-line flag's name in camel case. */
  settings: Record<string, string | number | true>
  topicPrefix: string
  clientIdPrefix: string
}

export interface BenchResult extends BenchRun {
  /** The name of the scenario in the Open MQTT Benchmark Suite, if it is one of those. */
  useCase?: string
  /** The duration of the measurement. `received` and `receivedPerSecond` cover only this period. */
  seconds: number
  /**
   * The number of messages that subscribers received. In the benchmark scenarios `connect` and `idle`, it is the number
   * of accepted connections instead.
   */
  received: number
  receivedPerSecond: number
  /** What `receivedPerSecond` should be at the requested rate. Null without a fixed rate. */
  requestedPerSecond: number | null
  /** Covers every message that was pending during the measurement, including the late and the `missing` ones. */
  latencyMicros: Latency | null
  /**
   * `sent`, `lost`, `duplicated`, `outOfOrder` and `rejected` count messages over the whole benchmark run, including
   * the warm-up.
   */
  sent: number
  lost: number
  /** The part of `lost` that no later message has overtaken, and that a stalled broker may still deliver. */
  possiblyLate: number
  /** Messages that arrived, but after more than 1 s. Null in a scenario without a steady flow. */
  late: number | null
  duplicated: number
  outOfOrder: number
  /** Publishes that an MQTT 5 broker acknowledged with an error. */
  rejected: number
  /** QoS 1 and 2 publishes that got no response. Like rejected ones, they do not count as lost. */
  unacknowledged: number
  /** Messages that were due, and that the broker's flow control held back until the end. */
  unsent: number
  /** Deliveries that were due and never happened, because the message was lost, unacknowledged or unsent. */
  missing: number
  /**
   * Messages stored per second in the benchmark scenarios `persistent-offline` and `retained`. Null in other scenarios.
   */
  storedPerSecond: number | null
  generatorCpuPercent: number
  /** The p99 of how far the generator was behind its schedule. Null without a fixed rate. */
  generatorLagMicros: number | null
  warnings: string[]
  cleanedUp: boolean
  timeline: Sample[]
}

/** If the load generator uses this percentage of a core or more, it may be the benchmark's bottleneck. */
export const GENERATOR_BUSY_PERCENT = 90
/** A rate counts as reached if this share of its messages arrives during the measurement. */
const REACHED_SHARE = 0.95

/** One message is excused, because at a low rate it matters on which side of the window's edge it arrives. */
export function isRateReached(due: number, received: number): boolean {
  return received + 1 >= REACHED_SHARE * due
}

export function warningsOf(result: Omit<BenchResult, 'warnings'>): string[] {
  const { requestedPerSecond: requested, received, receivedPerSecond, seconds, missing } = result
  const rate = Number(result.settings.rate)
  const warnings: string[] = []
  // In fan-out, a message is received once per subscriber.
  if (requested !== null && !isRateReached(rate * seconds, received / (requested / rate))) {
    const rates = `${formatCount(receivedPerSecond)} of ${formatCount(requested)} messages/s`
    warnings.push(`The requested rate was not reached: ${rates} arrived during the measurement`)
  }
  if (missing > 0) {
    warnings.push(
      `${formatCount(missing)} messages never arrived (${describeMissing(result)}): the latency counts them with the time that the run waited`,
    )
  }
  return warnings
}

/** Divides the messages that never arrived by what is known about them. */
export function describeMissing(counts: Pick<BenchResult, 'missing' | 'lost' | 'possiblyLate'>): string {
  const { missing, lost, possiblyLate } = counts
  const parts = [
    [lost - possiblyLate, 'lost'],
    [possiblyLate, `lost or over ${SILENCE_MS_MAX / 1000} s late`],
    [missing - lost, 'not accepted by the broker'],
  ] as const
  return parts.flatMap(([count, fate]) => (count > 0 ? `${formatCount(count)} ${fate}` : [])).join(', ')
}

export function countsConnections(scenario: string): boolean {
  return scenario === 'connect' || scenario === 'idle' || scenario === 'open-connections'
}

/** Returns a benchmark's result as pairs of label and text, for the terminal and the HTML report. */
export function summaryRows(result: BenchResult): [string, string][] {
  const { latencyMicros: latency, storedPerSecond, generatorCpuPercent, generatorLagMicros } = result
  const connects = countsConnections(result.scenario)
  const total = `${formatCount(result.received)} in ${result.seconds.toFixed(2)} s`
  const rows: [string, string][] = [
    ['throughput', `${formatCount(result.receivedPerSecond)} ${connects ? 'connections' : 'messages'}/s (${total})`],
  ]
  if (latency !== null) rows.push(['latency', formatLatency(latency)])
  // The suite's published results have the mean.
  if (result.useCase !== undefined)
    rows.push([
      'suite',
      `${result.useCase} at ${result.settings.scale} %${latency === null ? '' : `, mean latency ${formatMicros(latency.mean)}`}`,
    ])
  if (storedPerSecond !== null) rows.push(['stored', `${formatCount(storedPerSecond)} messages/s`])
  if (!connects) {
    const { sent, lost, duplicated, outOfOrder, rejected } = result
    const counts = Object.entries({ sent, lost, duplicated, 'out of order': outOfOrder, rejected })
    if (result.late) counts.push(['over 1 s late', result.late])
    if (result.unacknowledged > 0) counts.push(['unacknowledged', result.unacknowledged])
    if (result.unsent > 0) counts.push(['never sent', result.unsent])
    rows.push(['messages', counts.map(([name, count]) => `${formatCount(count)} ${name}`).join(', ')])
  }
  const isBusy = generatorCpuPercent >= GENERATOR_BUSY_PERCENT
  const advice = isBusy
    ? '; the load generator may be the bottleneck, so run several `flockmq bench` processes in parallel'
    : ''
  const lag = generatorLagMicros === null ? '' : `, ${formatMicros(generatorLagMicros)} behind its schedule at p99`
  rows.push(['generator', `${generatorCpuPercent.toFixed(0)} % of a core${lag}${advice}`])
  for (const warning of result.warnings) rows.push(['warning', warning])
  return rows
}

/** Formats a benchmark's settings as command-line flags, with which the run can be repeated. */
export function formatSettings({ settings }: Pick<BenchRun, 'settings'>): string {
  return Object.entries(settings)
    .map(([name, value]) => (value === true ? flagOf(name) : `${flagOf(name)} ${value}`))
    .join(' ')
}

export function flagOf(setting: string): string {
  return `--${setting.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`
}

export function formatSample(sample: Sample, scenario: ScenarioName): string {
  const { at, phase, connections, sentPerSecond, receivedPerSecond, latencyMicros: latency } = sample
  const rate = (value: number) => `${formatCount(value).padStart(9)}/s`
  return [
    `${at.toFixed(1).padStart(6)} s`,
    phase.padEnd(10),
    `${formatCount(connections).padStart(6)} clients`,
    ...(countsConnections(scenario)
      ? [`connected ${rate(receivedPerSecond)}`]
      : [`sent ${rate(sentPerSecond)}`, `received ${rate(receivedPerSecond)}`]),
    ...(latency === null ? [] : [`p99 ${formatMicros(latency.p99)}`]),
  ].join('  ')
}

export function formatCount(value: number): string {
  return String(Math.round(value)).replace(/\B(?=(\d{3})+$)/g, ',')
}

export function formatLatency({ p50, p99, p999, max }: Latency): string {
  return Object.entries({ p50, p99, 'p99.9': p999, max })
    .map(([name, micros]) => `${name} ${formatMicros(micros)}`)
    .join(', ')
}

export function formatMicros(micros: number): string {
  const digits = (value: number) => Number(value.toPrecision(3))
  if (micros < 1000) return `${digits(micros)} µs`
  return micros < 1e6 ? `${digits(micros / 1000)} ms` : `${digits(micros / 1e6)} s`
}
