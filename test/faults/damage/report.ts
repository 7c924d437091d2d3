import { describePlan } from './plan.ts'
import type { Result } from './sweep.ts'
import { OUTCOMES } from './trial.ts'

const COLUMNS = [...OUTCOMES, 'failed']

export function formatResult({ plan, damage, outcome, exits, failure, seconds }: Result): string {
  const restarts = exits.length === 0 ? '' : `, restarted after ${exits.join(', ')}`
  const line = `${describePlan(plan)} (${damage ?? 'no damage'}): ${outcome} in ${seconds.toFixed(0)} s${restarts}`
  return failure === null ? line : `${line}\n  ${failure}\n  replay: npm run damage -- --seed ${plan.seed}`
}

/** Counts the outcomes and the supervisor's restarts by each dimension of the plans. */
export function formatCounts(results: readonly Result[]): string {
  const lines: string[] = []
  for (const dimension of ['engine', 'kind', 'fault', 'role', 'state'] as const) {
    lines.push(formatRow(dimension.toUpperCase(), ['seeds', ...COLUMNS, 'restarts']))
    for (const value of [...new Set(results.map(({ plan }) => plan[dimension]))].sort()) {
      lines.push(formatRow(value, countsOf(results.filter(({ plan }) => plan[dimension] === value))))
    }
    lines.push('')
  }
  return [...lines, formatRow('total', countsOf(results))].join('\n')
}

function countsOf(results: readonly Result[]): number[] {
  const outcomes = COLUMNS.map((column) => results.filter(({ outcome }) => outcome === column).length)
  return [results.length, ...outcomes, results.flatMap(({ exits }) => exits).length]
}

function formatRow(name: string, cells: readonly (string | number)[]): string {
  return name.padEnd(14) + cells.map((cell) => String(cell).padStart(11)).join('')
}
