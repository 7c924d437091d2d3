/** The `ranges` benchmarks, which run replicated ranges in local processes without the MQTT layer. */
import { type Command, InvalidArgumentError, Option } from 'commander'
import { type FailureOptions, failures, idle, move, throughput } from './workloads.ts'

interface Given {
  stores: number
  ranges: number
  rate: number
  inFlight: number
  seconds: number
  warmup: number
  rounds: number
  failure: FailureOptions['failure']
  mebibytes: number
  cpuProf?: string
  heap?: number
}

const log = (text: string) => process.stderr.write(`${text}\n`)

/** Adds `ranges` to the command line. */
export function rangesCommands(parent: Command): void {
  const ranges = parent
    .command('ranges')
    .description('benchmark replicated ranges with real processes, RocksDB, RPC links and fdatasync')

  common(ranges.command('throughput').description('measure the rate of committed mutations'), 8)
    .option('--rate <n>', 'mutations per second; 0 for a closed loop', number, 0)
    .option('--in-flight <n>', 'maximum mutations in flight', number, 512)
    .option('--warmup <n>', 'seconds of load before the measurement; the JIT needs about 10', number, 10)
    .option('--seconds <n>', 'duration of the measurement', number, 10)
    .action(async (given: Given) => {
      const { rate, inFlight, seconds, warmup } = given
      const load = { rate, inFlight, warmupMs: warmup * 1_000, ms: seconds * 1_000 }
      show(await throughput({ ...fleetOf(given), ...load }, log))
    })

  common(
    ranges
      .command('failures')
      .description('measure recovery after repeated failures of the store with the most leaders'),
    8,
  )
    .addOption(
      new Option('--failure <kind>', 'kill: SIGKILL; stop: SIGSTOP; cut: block its links')
        .choices(['kill', 'stop', 'cut'])
        .default('kill'),
    )
    .option('--rounds <n>', 'number of failures', number, 50)
    .option('--rate <n>', 'mutations per second', number, 1_000)
    .action(async (given: Given) => {
      const { rounds, failure, rate } = given
      const { recoveriesMs, ...audit } = await failures({ ...fleetOf(given), rounds, failure, rate }, log)
      const sorted = recoveriesMs.toSorted((a, b) => a - b)
      show({ ...audit, medianMs: sorted[Math.floor(sorted.length / 2)]!, slowestMs: sorted.at(-1)! })
    })

  common(ranges.command('move').description('measure moving a replica of a large range to a new store under load'), 1)
    .option('--mebibytes <n>', 'size of the range', number, 1_024)
    .option('--rate <n>', 'mutations per second', number, 2_000)
    .action(async (given: Given) => {
      const { rssMib, metrics } = await move(
        { ...fleetOf({ heap: 256, ...given }), bytes: given.mebibytes * 1_048_576, rate: given.rate, beforeMs: 5_000 },
        log,
      )
      show(metrics)
      for (const row of rssMib) log(row.join(' '))
    })

  common(ranges.command('idle').description('measure the cost of idle ranges'), 1_000)
    .option('--warmup <n>', 'seconds to wait for the ranges to quiesce', number, 30)
    .option('--seconds <n>', 'duration of the measurement', number, 20)
    .action(async (given: Given) => {
      const { warmup, seconds } = given
      show(await idle({ ...fleetOf(given), settleMs: warmup * 1_000, ms: seconds * 1_000 }, log))
    })
}

function common(command: Command, ranges: number): Command {
  return command
    .option('--stores <n>', 'store processes; every range has a voter on each', number, 3)
    .option('--ranges <n>', 'ranges', number, ranges)
    .option('--cpu-prof <directory>', 'write a CPU profile of each process to this directory')
    .option('--heap <n>', 'old generation limit of each store, in MiB (default for move: 256)', number)
}

function fleetOf({ stores, ranges, cpuProf, heap }: Partial<Given>) {
  const nodeOptions: string[] = []
  if (cpuProf !== undefined) nodeOptions.push('--cpu-prof', `--cpu-prof-dir=${cpuProf}`)
  if (heap !== undefined) nodeOptions.push(`--max-old-space-size=${heap}`)
  return { stores: stores!, ranges: ranges!, nodeOptions }
}

function show(metrics: Record<string, number | string>): void {
  const width = Math.max(...Object.keys(metrics).map((key) => key.length))
  for (const [key, value] of Object.entries(metrics)) process.stdout.write(`${key.padEnd(width)}  ${value}\n`)
}

function number(text: string): number {
  const value = Number(text)
  if (text.trim() === '' || !(value >= 0)) throw new InvalidArgumentError('Must be a non-negative number.')
  return value
}
