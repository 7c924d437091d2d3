/** The result of `flockmq bench fleet`, which `--json` prints unchanged, and its text and HTML forms. */
import { htmlPage, latencyPlot, type Mark, type Plot } from '../remote/html-report.ts'
import {
  type BenchRun,
  describeMissing,
  formatCount,
  formatLatency,
  formatMicros,
  isRateReached,
} from '../remote/result.ts'
import type { Latency } from '../spec.ts'
import type { BackEndCounts } from './back-end.ts'
import type { FleetSample, Outage } from './recorder.ts'
import type { Counts } from './spec.ts'

/** The number of points in time at which the text shows how many devices were online. */
const POINTS_SHOWN = 10
const OUTAGES_SHOWN = 5
const REASONS_SHOWN = 5
const GENERATOR_BUSY_PERCENT = 80

export interface FleetMeasurement extends Counts {
  devices: number
  seconds: number
  /** The time until all devices were first online together, or null if they never were. */
  allOnlineSeconds: number | null
  outages: Outage[]
  /** The number of refusals, disconnects and local errors by reason, the most frequent first. */
  reasons: Record<string, number>
  /** From when a data message was due until its PUBACK, or until its device stopped waiting for that. */
  latencyMicros: Latency | null
  backEnd: BackEndCounts | null
  processes: number
  /** The CPU use of the busiest process, in percent of one core. */
  generatorCpuPercent: number
  warnings: string[]
  cleanedUp: boolean
  timeline: FleetSample[]
}

export type FleetResult = BenchRun<'fleet'> & FleetMeasurement

export function fleetWarnings(counts: Counts, backEnd?: BackEndCounts): string[] {
  const { lost = 0, possiblyLate = 0 } = backEnd ?? {}
  const { acknowledged, rejected, unacknowledged, unsent, overdue, localErrors } = counts
  const due = acknowledged + rejected + unacknowledged + unsent
  const warnings: string[] = []
  if (!isRateReached(due, acknowledged - overdue)) {
    const share = `${formatCount(acknowledged - overdue)} of ${formatCount(due)} messages`
    warnings.push(`The requested rate was not reached: ${share} were acknowledged during the run`)
  }
  if (lost > 0) {
    const fates = describeMissing({ missing: lost, lost, possiblyLate })
    warnings.push(`${formatCount(lost)} acknowledged messages never arrived at the back end (${fates})`)
  }
  if (localErrors > 0) {
    warnings.push(
      `${formatCount(localErrors)} attempts found no free port or file on this machine: add a --source-address`,
    )
  }
  return warnings
}

/** Returns a result as pairs of label and text. */
export function fleetRows(result: Omit<FleetMeasurement, 'cleanedUp'>): [string, string][] {
  const { devices, online, allOnlineSeconds, outages, latencyMicros, backEnd, unacknowledged, unsent } = result
  const { arrivals, refusals, timeouts, disconnects, ackTimeouts, acknowledged, rejected } = result
  // The last sample covers the wait for the remaining PUBACKs.
  const timeline = result.timeline.filter(({ at }) => at <= result.seconds)
  const step = Math.ceil(timeline.length / POINTS_SHOWN)
  const points = timeline.filter((_, i) => (i + 1) % step === 0)
  const reasons = Object.entries(result.reasons).slice(0, REASONS_SHOWN)
  const isBusy = result.generatorCpuPercent >= GENERATOR_BUSY_PERCENT
  const rows: [string, string | null][] = [
    ['all online', allOnlineSeconds === null ? 'never' : `after ${allOnlineSeconds.toFixed(1)} s`],
    ['at the end', `${formatCount(online)} of ${formatCount(devices)} online`],
    ['online', points.map((sample) => `${sample.at.toFixed(0)} s: ${formatCount(sample.online)}`).join('; ')],
    ...outages.slice(0, OUTAGES_SHOWN).map((outage): [string, string] => ['outage', formatOutage(outage)]),
    ['outages', outages.length > OUTAGES_SHOWN ? `${outages.length - OUTAGES_SHOWN} more` : null],
    [
      'attempts',
      `${formatCount(result.attempts)}: ${list({ 'came online': arrivals, refused: refusals, 'timed out': timeouts })}`,
    ],
    ['TLS sessions', result.tlsResumed === 0 ? null : `${formatCount(result.tlsResumed)} resumed`],
    ['went offline', list({ disconnected: disconnects, 'timed out': ackTimeouts })],
    ['reasons', list(Object.fromEntries(reasons))],
    ['messages', list({ acknowledged, rejected, unacknowledged, 'never sent': unsent })],
    ['latency', latencyMicros && formatLatency(latencyMicros)],
    ['back end', backEnd && formatBackEnd(backEnd)],
    [
      'generator',
      `${result.generatorCpuPercent.toFixed(0)} % of a core` +
        (result.processes > 1 ? ` in the busiest of ${result.processes} processes` : '') +
        (isBusy ? '; it may be the bottleneck, so raise --processes' : ''),
    ],
    ...result.warnings.map((warning): [string, string] => ['warning', warning]),
  ]
  return rows.filter((row): row is [string, string] => Boolean(row[1]))
}

export function formatFleetSample(sample: FleetSample): string {
  const { at, online, attempts, refusals, timeouts, disconnects, ackTimeouts, latencyMicros } = sample
  const counts = {
    online,
    attempts,
    refused: refusals,
    'timed out': timeouts,
    'went offline': disconnects + ackTimeouts,
  }
  return [
    `${at.toFixed(0).padStart(4)} s`,
    ...Object.entries(counts).map(([name, count]) => `${formatCount(count).padStart(7)} ${name}`),
    ...(latencyMicros === null ? [] : [`p99 ${formatMicros(latencyMicros.p99)}`]),
  ].join('  ')
}

export function fleetHtml(result: FleetResult, marks: readonly Mark[] = []): string {
  const samples = result.timeline.map((sample, i) => {
    const previous = result.timeline[i - 1]
    return { ...sample, previous, seconds: sample.at - (previous?.at ?? 0) }
  })
  type Step = (typeof samples)[number]
  const rate = (name: keyof Counts) => (step: Step) => (step[name] - (step.previous?.[name] ?? 0)) / step.seconds
  const plots: Plot<Step>[] = [
    { title: 'Devices', lines: { online: (step) => step.online }, format: formatCount },
    { title: 'Messages per second', lines: { acknowledged: rate('acknowledged') }, format: formatCount },
    {
      title: 'Attempts per second',
      lines: { all: rate('attempts'), refused: rate('refusals'), 'timed out': rate('timeouts') },
      format: formatCount,
    },
    latencyPlot,
  ]
  return htmlPage(result, fleetRows(result), plots, samples, marks)
}

function formatOutage({ at, seconds, onlineMin }: Outage): string {
  const end = seconds === null ? 'did not recover' : `all online again after ${seconds.toFixed(1)} s`
  return `at ${at.toFixed(1)} s, down to ${formatCount(onlineMin)} online; ${end}`
}

function list(counts: Record<string, number>): string {
  return Object.entries(counts)
    .map(([name, count]) => `${formatCount(count)} ${name}`)
    .join(', ')
}

/** The verdict says which of the lost messages may only be late. */
function formatBackEnd({ possiblyLate: _, ...counts }: NonNullable<FleetResult['backEnd']>): string {
  return list(counts)
}
