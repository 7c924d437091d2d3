/** `scale-model`: whether more machines carry more. Each process gets an equal CPU quota, and stands for one machine. */
import { writeFileSync } from 'node:fs'
import { type Command, InvalidArgumentError, Option } from 'commander'
import { log } from '../../features/stream/load.ts'
import { flockmqProgram } from '../../harness/brokers/flockmq.ts'
import { formatNumber, medianOf, table } from '../../harness/report.ts'
import { type Measurement, type MeasureOptions, measureShape, type Shape } from './measure.ts'
import { WORKLOADS, type WorkloadName } from './workloads.ts'

interface Options extends MeasureOptions {
  shapes: string[]
  workloads: WorkloadName[]
  rounds: number
  baseline?: string
  json?: string
}

interface Run extends Measurement {
  shape: string
  isBaseline: boolean
  workload: WorkloadName
}

/** The shapes whose rates are compared, larger first. */
const COMPARISONS = [
  ['3', '1'],
  ['6', '3'],
  ['1w4', '1'],
] as const

export function scaleModelCommand(program: Command): void {
  const names = Object.keys(WORKLOADS)
  program
    .command('scale-model')
    .description('rates of clusters whose processes each have a CPU quota, and their ratios; requires root on Linux')
    .addOption(
      new Option('--shapes <shapes...>', 'clusters: a number of nodes, or 1w4 for one node with four workers').default([
        '1',
        '3',
        '6',
        '1w4',
      ]),
    )
    .addOption(new Option('--workloads <names...>', 'in order, on one cluster').choices(names).default(names))
    .option('--rounds <n>', 'alternating runs of each cluster; the median is reported', atLeast(1), 3)
    .option('--baseline <directory>', 'also run the FlockMQ built in this checkout')
    .option('--cores <n>', 'CPU quota of each process; 0 for none', atLeast(0), 0.25)
    .option('--warmup <seconds>', 'load without the quota', atLeast(0), 30)
    .option('--settle <seconds>', 'load with the quota, before the measurement', atLeast(0), 10)
    .option('--seconds <n>', 'duration of each measurement', atLeast(1), 10)
    .option('--pairs <n>', 'publishers, each with one message in flight', atLeast(1), 2000)
    .option('--devices <n>', 'new devices that arrive within a second, in "arrivals"', atLeast(1), 4000)
    .option('--set <key=value>', 'FlockMQ setting (repeatable)', (value, all: string[]) => [...all, value], [])
    .option('--profile <directory>', 'run "perf record" during each measurement')
    .option('--json <file>', 'write all runs as JSON')
    .action(async (options: Options) => {
      const runs = await runAll(options)
      process.stdout.write(`${resultText(runs, options)}\n`)
      if (options.json !== undefined) writeFileSync(options.json, `${JSON.stringify(runs, null, 2)}\n`)
    })
}

async function runAll(options: Options): Promise<Run[]> {
  const { baseline, rounds, workloads } = options
  // Fail before the first run if a shape is misspelled or the baseline is not built.
  const shapes = options.shapes.map((name) => [name, parseShape(name)] as const)
  flockmqProgram(baseline)
  const runs: Run[] = []
  for (let round = 1; round <= rounds; round++) {
    for (const [name, shape] of shapes) {
      for (const checkout of baseline === undefined ? [undefined] : [undefined, baseline]) {
        for await (const [workload, measurement] of measureShape(shape, workloads, checkout, options)) {
          const run = { shape: name, isBaseline: checkout !== undefined, workload, ...measurement }
          runs.push(run)
          log(`${round}/${rounds} ${progressLine(run)}`)
        }
      }
    }
  }
  return runs
}

function progressLine({ shape, isBaseline, workload, perSecond, cpuMicros, cores, counts, ranges }: Run): string {
  const perOperation = Object.entries(counts).map(([name, count]) => `${name} ${formatNumber(count)}`)
  return [
    `${shape}${isBaseline ? ' baseline' : ''} ${workload}: ${formatNumber(perSecond)}/s, ${formatNumber(cpuMicros)} us`,
    `cores ${cores.map((used) => used.toFixed(2)).join(' ')}`,
    perOperation.join(', '),
    ranges.join(' '),
  ].join('; ')
}

function resultText(runs: readonly Run[], { shapes, workloads, baseline }: Options): string {
  const of = (workload: WorkloadName, shape: string, isBaseline = false) =>
    runs.filter((run) => run.workload === workload && run.shape === shape && run.isBaseline === isBaseline)
  const rows = workloads.flatMap((workload) =>
    shapes.map((shape) => {
      const values: ((run: Run) => number)[] = [
        ({ perSecond }) => perSecond,
        ({ cpuMicros }) => cpuMicros,
        ({ counts }) => counts.frames,
        ({ counts }) => counts.entries,
        ({ counts }) => counts.syncs,
        ({ ranges }) => ranges.length,
      ]
      return [workload, shape, ...values.map((value) => formatNumber(medianOf(of(workload, shape).map(value))))]
    }),
  )
  const ratios = workloads.flatMap((workload) => [
    ...COMPARISONS.filter((pair) => pair.every((shape) => shapes.includes(shape))).map(([larger, smaller]) => [
      `${workload}: ${larger} against ${smaller}`,
      ...ratioCells(of(workload, larger), of(workload, smaller)),
    ]),
    ...(baseline === undefined ? [] : shapes).map((shape) => [
      `${workload}: ${shape} against the baseline`,
      ...ratioCells(of(workload, shape), of(workload, shape, true)),
    ]),
  ])
  return [
    table(['workload', 'shape', 'per second', 'CPU us', 'frames', 'entries', 'syncs', 'ranges'], rows),
    'Each value is a median. CPU time, frames, entries and syncs are per operation.',
    table(['ratio of rates', 'median', 'each round'], ratios),
  ].join('\n\n')
}

/** Returns the median of the ratios within each round, and those ratios. */
function ratioCells(runs: readonly Run[], references: readonly Run[]): string[] {
  const ratios = runs.map(({ perSecond }, round) => perSecond / references[round]!.perSecond)
  return [medianOf(ratios).toFixed(2), ratios.map((ratio) => ratio.toFixed(2)).join(' ')]
}

function parseShape(text: string): Shape {
  const [, nodes, workers = '0'] = /^([1-9]\d*)(?:w([2-9]|[1-9]\d+))?$/.exec(text) ?? []
  if (nodes === undefined) throw new Error(`Invalid shape "${text}": use a number of nodes, or a form such as 1w4`)
  return { nodes: Number(nodes), workers: Number(workers) }
}

function atLeast(min: number): (text: string) => number {
  return (text) => {
    if (text.trim() !== '' && Number(text) >= min) return Number(text)
    throw new InvalidArgumentError(`Must be a number of at least ${min}.`)
  }
}
