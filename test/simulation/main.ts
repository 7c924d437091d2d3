/**
 * The simulation CLI (`npm run sim`). Runs many seeds of the store or broker simulation in worker processes, and
 * reports failures and event counts.
 */

import { type ChildProcess, fork } from 'node:child_process'
import { Argument, Command, InvalidArgumentError, Option } from 'commander'
import { GATE_RELEASES, type GateRelease } from '../support/released-gates.ts'
import type { Outcome, Task } from './worker.ts'
import { LONG, SLOW_NODES } from './world/plan.ts'

interface Given {
  seeds: number
  from: number
  seed?: number
  nodes?: number
  long?: true
  divide?: true
  broadcasts?: true
  members?: number
  slowNodes?: true
  release?: GateRelease
  pairs?: number
  rate?: number
  seconds?: number
  scenario?: string
  devices?: number
  slowdown?: number
  presence?: true
  withoutAdmission?: true
  workers: number
}

const WORKERS = 2
const WORKER = new URL('./worker.ts', import.meta.url)
const PROGRESS_MS = 2_000
/** Timeout for one run. A typical run takes a second. */
const RUN_MS_MAX = 300_000

const integer = (text: string): number => {
  const number = Number(text)
  if (!Number.isInteger(number) || number < 1) throw new InvalidArgumentError('It must be an integer above 0.')
  return number
}

const command = new Command('sim')
  .description('Simulate stores or whole brokers under faults. Exits with 1 if a seed fails; replay it with --seed.')
  .addHelpText(
    'after',
    '\nThe world "scale" runs one seed of a saturated cluster, and counts its work per message and per arrival.' +
      '\nThe world "overload" runs one seed of a fleet of devices on nodes with a finite CPU, and prints a timeline.',
  )
  .addArgument(
    new Argument('[world]', 'what to simulate')
      .choices(['stores', 'broker', 'streams', 'rules', 'changed', 'consumers', 'damage', 'scale', 'overload'])
      .default('stores'),
  )
  .option('--seeds <count>', 'number of seeds to run', integer, 100)
  .option('--from <seed>', 'first seed', integer, 1)
  .option('--seed <seed>', 'run only this seed', integer)
  .option('--nodes <count>', 'stores or nodes per run (default: derived from the seed; for scale, 6)', integer)
  .option(
    '--long',
    'broker, streams, rules, changed and consumers only: keep nodes offline for longer than a node lease',
  )
  .option(
    '--slow-nodes',
    'broker and consumers only: make one node at a time slow, or cut one link, for long enough to demote it',
  )
  .addOption(
    new Option('--release <name>', 'broker and stores only: open only the feature gates of this release').choices(
      GATE_RELEASES.slice(-2),
    ),
  )
  .option('--divide', "broker and consumers only: keep dividing the groups' queues, and splitting their ranges")
  .option('--broadcasts', 'broker only: deliver every message in slices, as if it had a million receivers')
  .option('--members <count>', 'scale only: deliver all messages to one shared group with this many members', integer)
  .option('--pairs <count>', 'scale only: publishers, each with a persistent subscriber', integer)
  .option('--rate <count>', 'scale only: the most messages per simulated second (default: no limit)', integer)
  .option(
    '--seconds <count>',
    'scale only: simulated time within which the balancers must rest (default: 180)',
    integer,
  )
  .option('--scenario <name>', 'overload only: what happens to the fleet (default: arrival)')
  .option('--devices <count>', 'overload and scale only: size of the fleet', integer)
  .option('--slowdown <factor>', 'overload and scale only: number of real clients that each one stands for', integer)
  .option('--presence', 'overload only: turn presence on')
  .option('--without-admission', 'overload only: remove admission control')
  .option('--workers <count>', 'processes', integer, WORKERS)
  .parse()
const {
  seeds,
  from,
  seed,
  nodes,
  long,
  slowNodes,
  release,
  divide,
  broadcasts,
  workers,
  scenario,
  devices,
  slowdown,
  presence,
  withoutAdmission,
  ...load
} = command.opts<Given>()
const world = command.processedArgs[0] as Task['world'] | 'scale' | 'overload'
if (long && !['broker', 'streams', 'rules', 'changed', 'consumers'].includes(world))
  command.error('error: --long is for the worlds "broker", "streams", "rules", "changed" and "consumers"')
if (slowNodes && world !== 'broker' && world !== 'consumers')
  command.error('error: --slow-nodes is for the worlds "broker" and "consumers"')
if (broadcasts && world !== 'broker') command.error('error: --broadcasts is for the world "broker"')
if (release && world !== 'broker' && world !== 'stores')
  command.error('error: --release is for the worlds "broker" and "stores"')
for (const [name, value] of Object.entries({
  scenario,
  presence,
  'without-admission': withoutAdmission,
})) {
  if (value !== undefined && world !== 'overload') command.error(`error: --${name} is for the world "overload"`)
}
const sizes = { ...(devices && { devices }), ...(slowdown && { slowdown }) }
if (world === 'scale') {
  const { formatScale, SCALE_DEFAULTS, simulateScale } = await import('./world/scale.ts')
  const given = { ...SCALE_DEFAULTS, ...load, ...sizes, ...(seed && { seed }), ...(nodes && { nodes }) }
  if (given.nodes < 3) command.error('error: the world "scale" needs at least three nodes')
  const result = await simulateScale(given, (line) => process.stderr.write(`${line}\n`))
  await new Promise((resolve) => process.stdout.write(`${formatScale(result)}\n`, resolve))
  process.exit(result.faults.length + result.lateActions.length === 0 ? 0 : 1)
}
for (const name of Object.keys(load)) command.error(`error: --${name} is for the world "scale"`)
if (world === 'overload') {
  if (nodes !== undefined) command.error('error: the world "overload" always has three nodes')
  const { OVERLOAD_DEFAULTS, SCENARIOS, simulateOverload } = await import('./world/overload.ts')
  const names = Object.keys(SCENARIOS) as (keyof typeof SCENARIOS)[]
  const name = names.find((each) => each === (scenario ?? 'arrival'))
  if (name === undefined) command.error(`error: --scenario must be one of ${names.join(', ')}`)
  const given = {
    ...OVERLOAD_DEFAULTS,
    admission: !withoutAdmission,
    ...(seed && { seed }),
    ...sizes,
    ...(presence && { presence }),
  }
  const missed = await simulateOverload(name!, given, (line) => process.stderr.write(`${line}\n`))
  await new Promise((resolve) => process.stdout.write(`${missed.join('\n') || 'All goals are met.'}\n`, resolve))
  process.exit(missed.length === 0 ? 0 : 1)
}
for (const name of Object.keys(sizes)) command.error(`error: --${name} is for the worlds "overload" and "scale"`)

const options = {
  ...(long && LONG),
  ...(slowNodes && SLOW_NODES),
  ...(release && { release }),
  ...(broadcasts && { broadcasts }),
  ...(divide && { divides: true }),
  ...(nodes !== undefined && { stores: nodes, nodes }),
}
const todo = seed === undefined ? Array.from({ length: seeds }, (_, i) => from + i) : [seed]
const total = todo.length
const sums = new Map<string, number>()
const failed: number[] = []
const beganMs = performance.now()
let cpuMs = 0
let ended = 0

function take({ seed: at, counts, error, cpuMs: took }: Outcome): void {
  ended++
  cpuMs += took
  for (const [name, count] of Object.entries(counts ?? {})) sums.set(name, (sums.get(name) ?? 0) + count)
  if (counts !== null) return
  failed.push(at)
  const more =
    (nodes === undefined ? '' : ` --nodes ${nodes}`) +
    (long ? ' --long' : '') +
    (slowNodes ? ' --slow-nodes' : '') +
    (release ? ` --release ${release}` : '') +
    (broadcasts ? ' --broadcasts' : '') +
    (divide ? ' --divide' : '')
  process.stderr.write(`\nseed ${at} failed; replay: npm run sim -- ${world} --seed ${at}${more}\n${error}\n`)
}

/** Runs seeds in one worker process until none is left, replacing the process after a timeout. */
async function work(world: Task['world']): Promise<void> {
  let child: ChildProcess | null = null
  for (let at = todo.shift(); at !== undefined; at = todo.shift()) {
    child ??= fork(WORKER, { execArgv: ['--max-semi-space-size=32'] })
    const outcome = await runIn(child, { world, seed: at, options })
    take(outcome)
    if (outcome.cpuMs === 0) {
      child.kill('SIGKILL')
      child = null
    }
  }
  child?.disconnect()
}

function runIn(child: ChildProcess, task: Task): Promise<Outcome> {
  return new Promise((resolve) => {
    const end = (outcome: Outcome) => {
      clearTimeout(timer)
      child.removeAllListeners()
      resolve(outcome)
    }
    const lost = (error: string) => end({ seed: task.seed, counts: null, error, cpuMs: 0 })
    const timer = setTimeout(() => lost(`It did not end within ${RUN_MS_MAX} ms`), RUN_MS_MAX)
    child.on('message', (outcome) => end(outcome as Outcome))
    child.on('exit', (code) => lost(`The process ended with ${code}`))
    child.send(task)
  })
}

const progress = setInterval(() => {
  const rate = (ended / (performance.now() - beganMs)) * 1_000
  process.stderr.write(`${ended} of ${total} seeds, ${rate.toFixed(1)}/s, ${failed.length} failed\n`)
}, PROGRESS_MS)

await Promise.all(Array.from({ length: Math.min(workers, total) }, () => work(world)))
clearInterval(progress)
for (const [name, sum] of [...sums].sort(([a], [b]) => (a < b ? -1 : 1))) process.stdout.write(`${name}: ${sum}\n`)
const wallSeconds = (performance.now() - beganMs) / 1_000
process.stdout.write(
  `${total} seeds, ${failed.length} failed, ${wallSeconds.toFixed(0)} s, CPU ${(cpuMs / 1_000).toFixed(0)} s\n`,
)
if (failed.length > 0) process.stdout.write(`failed: ${failed.sort((a, b) => a - b).join(', ')}\n`)
process.exitCode = failed.length > 0 ? 1 : 0
