/** `work`: what a node allocates, executes and writes per message and per connection, on a machine of any speed. */
import type { Command } from 'commander'
import { flockmqProgram } from '../../harness/brokers/flockmq.ts'
import { formatNumber, table } from '../../harness/report.ts'
import { type Counts, countsOf, measures, recordCounts, recordedCounts, runLoads, type Works } from './counts.ts'

interface Given {
  record?: boolean
  baseline?: string
  explain?: string
}

const FUNCTIONS_SHOWN = 30

export function workCommand(program: Command): void {
  program
    .command('work')
    .description('count the work per message and per connection, as ratios to the counts that CI compares with')
    .option('--baseline <directory>', 'compare with the FlockMQ built in this checkout instead')
    .option('--explain <load>', 'list the functions that do most, or that differ most from the baseline')
    .option('--record', 'record the counts for CI')
    .action(async ({ record, baseline, explain }: Given) => {
      if (record && explain !== undefined) throw new Error('Cannot use --record with --explain, which adds allocations')
      const options = { samples: explain !== undefined }
      const works = await runLoads(flockmqProgram(), options)
      const others = baseline === undefined ? null : await runLoads(flockmqProgram(baseline), options)
      const counts = countsOf(works)
      process.stdout.write(`${countsText(counts, others === null ? recordedCounts() : countsOf(others))}\n`)
      if (explain !== undefined) process.stdout.write(`\n${functionsText(explain, works, others)}\n`)
      if (record) recordCounts(counts)
    })
}

function countsText(counts: Counts, others: Counts): string {
  const rows = Object.entries(counts).map(([load, row]) => [
    load,
    ...measures.flatMap((name) => {
      const ratio = row[name] / (others[load]?.[name] ?? 0)
      return [String(row[name]), Number.isFinite(ratio) ? ratio.toFixed(3) : '']
    }),
  ])
  return table(['load', ...measures.flatMap((name) => [name, 'ratio'])], rows)
}

function functionsText(load: string, works: Works, others: Works | null): string {
  const work = works.get(load)
  if (work === undefined) throw new Error(`Unknown load "${load}": use one from the table`)
  const tables = (['allocations', 'operations'] as const).map((kind) => {
    const [own, other] = [work[kind], others?.get(load)?.[kind] ?? {}]
    const rows = Object.keys({ ...own, ...other })
      .map((name) => ({ name, amount: ((own[name] ?? 0) - (other[name] ?? 0)) / work.units }))
      .sort((a, b) => Math.abs(b.amount) - Math.abs(a.amount))
      .slice(0, FUNCTIONS_SHOWN)
    const heading = `${kind === 'allocations' ? 'heap bytes' : kind}${others === null ? '' : ' added'}`
    return table(
      ['function', heading],
      rows.map(({ name, amount }) => [name, formatNumber(amount)]),
    )
  })
  return tables.join('\n\n')
}
