/** The result of `flockmq bench`, which `--json` prints unchanged, and its text form. It holds no credentials. */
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

export interface BenchResult extends BenchRun<ScenarioName> {
  /** The duration of the measurement. `received`, `receivedPerSecond` and the latency cover only this period. */
  seconds: number
  /**
   * The number of messages that subscribers received. In the benchmark scenarios `connect` and `idle`, it is the number
   * of accepted connections instead.
   */
  received: number
  receivedPerSecond: number
  latencyMicros: Latency | null
  /**
   * `sent`, `lost`, `duplicated`, `outOfOrder` and `rejected` count messages over the whole benchmark run, including
   * the warm-up.
   */
  sent: number
  lost: number
  duplicated: number
  outOfOrder: number
  /** Publishes that an MQTT 5 broker acknowledged with an error. */
  rejected: number
  /** QoS 1 and 2 publishes that got no response. Like rejected ones, they do not count as lost. */
  unacknowledged: number
  /**
   * Messages stored per second in the benchmark scenarios `persistent-offline` and `retained`. Null in other scenarios.
   */
  storedPerSecond: number | null
  generatorCpuPercent: number
  cleanedUp: boolean
  timeline: Sample[]
}

/**
 * If the load generator uses more than this percentage of a core, it may be the benchmark's bottleneck. Fixed-rate
 * (open-loop) runs are exempt, because they use CPU to poll the clock.
 */
const generatorBusyPercent = 90

export function countsConnections(scenario: ScenarioName): boolean {
  return scenario === 'connect' || scenario === 'idle'
}

/** Returns a benchmark's result as pairs of label and text, for the terminal and the HTML report. */
export function summaryRows(result: BenchResult): [string, string][] {
  const { latencyMicros: latency, storedPerSecond, generatorCpuPercent } = result
  const connects = countsConnections(result.scenario)
  const total = `${formatCount(result.received)} in ${result.seconds.toFixed(2)} s`
  const rows: [string, string][] = [
    ['throughput', `${formatCount(result.receivedPerSecond)} ${connects ? 'connections' : 'messages'}/s (${total})`],
  ]
  if (latency !== null) rows.push(['latency', formatLatency(latency)])
  if (storedPerSecond !== null) rows.push(['stored', `${formatCount(storedPerSecond)} messages/s`])
  if (!connects) {
    const { sent, lost, duplicated, outOfOrder, rejected } = result
    const counts = Object.entries({ sent, lost, duplicated, 'out of order': outOfOrder, rejected })
    if (result.unacknowledged > 0) counts.push(['unacknowledged', result.unacknowledged])
    rows.push(['messages', counts.map(([name, count]) => `${formatCount(count)} ${name}`).join(', ')])
  }
  const isBusy = generatorCpuPercent >= generatorBusyPercent && !result.settings.rate
  const advice = isBusy
    ? '; the load generator may be the bottleneck, so run several `flockmq bench` processes in parallel'
    : ''
  rows.push(['generator', `${generatorCpuPercent.toFixed(0)} % of a core${advice}`])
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
