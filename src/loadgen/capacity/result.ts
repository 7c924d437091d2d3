/** The result of `flockmq bench capacity`, which `--json` prints unchanged, and its text form. */
import { type BenchRun, describeMissing, formatCount, formatLatency, formatMicros } from '../remote/result.ts'
import { boundsOf, type Limit, type Step } from './search.ts'

export interface CapacityResult extends BenchRun<'capacity'> {
  devices: number
  targetMs: number
  /** The highest rate that held, or null if none did. */
  heldPerSecond: number | null
  /** Null if the search ended early. */
  limit: Limit | null
  cleanedUp: boolean
  steps: Step[]
}

export const STEP_COLUMNS: readonly string[] = ['rate/s', 'received/s', 'p50', 'p99', 'max', 'generator', 'result']
const COLUMN_WIDTH = 10

/** Returns a result as pairs of label and text. */
export function capacityRows({ steps, devices, targetMs, limit }: CapacityResult): [string, string][] {
  const { held, missed } = boundsOf(steps)
  const rows: [string, string][] = [['target', `every message arrives, and 99 % within ${formatCount(targetMs)} ms`]]
  if (held === undefined) rows.push(['held', 'no rate'])
  else {
    const each = Number((held.rate / devices).toPrecision(3))
    rows.push(['held', `${formatCount(held.rate)} messages/s, or ${each} per device`])
    if (held.latencyMicros !== null) rows.push(['latency', formatLatency(held.latencyMicros)])
  }
  if (missed !== undefined) rows.push(['missed', `${formatCount(missed.rate)} messages/s: ${describeMiss(missed)}`])
  // A rate can hold on its second test, which must not hide what the first one lost.
  const lost = steps.reduce((sum, step) => sum + (step.lost ?? 0), 0)
  const possiblyLate = steps.reduce((sum, step) => sum + (step.possiblyLate ?? 0), 0)
  if (lost > 0) rows.push(['all steps', describeMissing({ missing: lost, lost, possiblyLate })])
  return [...rows, ['limit', describeLimit(limit, missed)]]
}

function describeMiss({ miss, complete, late }: Step): string {
  return complete ? `${miss} (${formatCount(late ?? 0)} late, 0 lost)` : `${miss}`
}

function describeLimit(limit: Limit | null, missed: Step | undefined): string {
  if (limit === null) return 'unknown, because the search ended early'
  if (missed === undefined) return 'not found, because --max-rate held'
  const { generatorCpuPercent: cpu, generatorLagMicros: lag } = missed
  if (cpu === null || lag === null) return 'the broker'
  const usage = `used ${cpu.toFixed(0)} % of a core and lagged by ${formatMicros(lag)}`
  if (limit === 'broker') return `the broker; the generator ${usage}`
  return `the generator, which ${usage}; the broker may hold more, so run several generators on other machines`
}

/** Returns the text of a step for each of {@link STEP_COLUMNS}. */
export function stepCells(step: Step): string[] {
  const { rate, receivedPerSecond, latencyMicros: latency, generatorCpuPercent: cpu, duplicated, miss } = step
  return [
    formatCount(rate),
    receivedPerSecond === null ? '-' : formatCount(receivedPerSecond),
    ...(['p50', 'p99', 'max'] as const).map((name) => (latency === null ? '-' : formatMicros(latency[name]))),
    cpu === null ? '-' : `${cpu.toFixed(0)} % CPU`,
    (miss === null ? 'held' : `missed: ${describeMiss(step)}`) +
      (duplicated ? ` (${formatCount(duplicated)} duplicated)` : ''),
  ]
}

/** Aligns cells in columns of a fixed width, because each step is printed before the next is known. */
export function formatCells(cells: readonly string[]): string {
  return cells.map((cell, i) => (i === cells.length - 1 ? ` ${cell}` : cell.padStart(COLUMN_WIDTH))).join(' ')
}
