import { type Command, InvalidArgumentError, Option } from 'commander'
import { completeSpec, type Qos, type ScenarioName, type Spec } from '../../src/loadgen/spec.ts'
import { describeSpec, formatNumber, progressLine, resultText } from '../harness/report.ts'
import { type ScaleOptions, scale, scaleText } from './scale.ts'
import { load, start, subscriptions } from './workloads.ts'

interface Given {
  nodes: number
  set: string[]
  cpuProf?: string
  quiet?: boolean
  qos?: Qos
  rate?: number
  connections?: number
  inFlight?: number
  seconds?: number
  warmup?: number
  sessions?: number
  payload?: number
  spread: boolean
  count: number
  rounds: number
}

const log = (line: string) => process.stderr.write(`${line}\n`)
/** When the `kill` scenario kills a node. The load has reached its full rate by then. */
const KILL_AFTER_SECONDS = 8

interface Scenario {
  name: string
  about: string
  scenario: ScenarioName
  defaults: Partial<Spec>
  kill?: boolean
}

/** The cluster scenarios. By default, each service has three ranges with different leaders. */
const scenarios: Scenario[] = [
  {
    name: 'pairs',
    about: 'publishers on one node, their subscribers on another',
    scenario: 'pairs',
    defaults: { placing: 'across', warmup: 3 },
  },
  {
    name: 'fan-out',
    about: 'one publisher, 300 subscribers on all nodes',
    scenario: 'fan-out',
    defaults: { placing: 'spread', connections: 300, warmup: 3 },
  },
  {
    name: 'persistent-online',
    about: 'QoS 1 pairs with persistent sessions, each subscriber on another node than its publisher',
    scenario: 'persistent-online',
    defaults: { placing: 'spread', inFlight: 16, warmup: 3 },
  },
  {
    name: 'persistent-shared',
    about: 'QoS 1 from publishers on all nodes to one $share group of 4 persistent members',
    scenario: 'persistent-shared',
    defaults: { placing: 'spread', inFlight: 16, warmup: 3 },
  },
  {
    name: 'offline-acks',
    about: 'QoS 1 to offline persistent sessions, replicated to three nodes',
    scenario: 'offline-acks',
    defaults: { placing: 'spread', payload: 256 },
  },
  {
    name: 'latency',
    about: 'publishers on one node and their subscribers on another, at a fixed rate',
    scenario: 'latency',
    defaults: { placing: 'across', rate: 2_000, warmup: 3 },
  },
  {
    name: 'kill',
    about: 'offline-acks at 5,000/s on all nodes but the last, which is killed during the run',
    scenario: 'offline-acks',
    defaults: { placing: 'survivors', rate: 5_000, seconds: 10 },
    kill: true,
  },
  {
    name: 'flood',
    about: 'saturate the nodes for minutes, and count elections and suspicions',
    scenario: 'pairs',
    defaults: { placing: 'spread', seconds: 300 },
  },
]

/** Adds `cluster` to the command line. */
export function clusterCommands(parent: Command): void {
  const cluster = parent.command('cluster').description('benchmark a local cluster with clients on several nodes')
  for (const each of scenarios) {
    common(cluster.command(each.name).description(each.about))
      .addOption(new Option('--qos <n>', 'QoS').choices(['0', '1', '2']).argParser(Number))
      .option('--rate <n>', 'total messages per second; 0 for a closed loop', number)
      .option('--connections <n>', 'pairs, subscribers or publishers', number)
      .option('--in-flight <n>', 'maximum messages in flight per publisher', number)
      .option('--payload <bytes>', 'payload size', number)
      .option('--sessions <n>', 'offline sessions', number)
      .option('--seconds <n>', 'duration of the measurement', number)
      .option('--warmup <n>', 'seconds of load before the measurement', number)
      .option('--no-spread', 'keep one range per service instead of splitting and spreading the leaders')
      .action(async (given: Given) => await run(each, given))
  }
  common(cluster.command('start').description('measure the time from process start until all nodes are ready'))
    .option('--rounds <n>', 'number of starts', number, 3)
    .action(async (given: Given) => {
      for (let i = 0; i < given.rounds; i++) show(await start(flockOf(given)))
    })
  common(cluster.command('subscriptions').description('measure many subscribers of one filter across all nodes'))
    .option('--count <n>', 'subscribers', number, 100_000)
    .action(async (given: Given) => show(await subscriptions({ ...flockOf(given), count: given.count }, log)))
  scaleCommand(cluster)
}

function scaleCommand(cluster: Command): void {
  const about = 'grow a cluster under persistent QoS 1 pairs, and report the work per node at each size'
  nodeOptions(cluster.command('scale').description(about))
    .option('--sizes <list>', 'cluster sizes in increasing order, separated by commas', sizes, [3, 6, 9])
    .option('--pairs <n>', 'publishers, each with its own persistent subscriber', integer(1, 10_000), 600)
    .option('--rate <n>', 'total messages per second', integer(1, 1_000_000), 2_000)
    .option('--tenants <n>', 'tenants that the pairs are spread over', integer(1, 10_000), 1)
    .option('--prefix-bytes <n>', 'length of a prefix that all client ids share', integer(0, 1_000), 0)
    .option('--settle-seconds <n>', 'time from adding nodes to the measurement', integer(0, 3_600), 90)
    .option('--seconds <n>', 'duration of the measurement at each size', integer(1, 3_600), 20)
    .option('--json', 'print the result as JSON')
    .action(async (given: Given & ScaleOptions & { json?: boolean }) => {
      const result = await scale({ ...given, ...flockOf(given) }, given.quiet ? () => {} : log)
      process.stdout.write(`${given.json ? JSON.stringify(result, null, 2) : scaleText(result)}\n`)
      const { lost, reordered, disconnects } = result.accounting
      if (lost + reordered + disconnects > 0) process.exitCode = 1
    })
}

async function run({ name, scenario, defaults, kill = false }: Scenario, given: Given): Promise<void> {
  const { qos, rate, connections, inFlight, seconds, warmup, sessions, payload } = given
  const own = { qos, rate, connections, inFlight, seconds, warmup, sessions, payload }
  const spec = completeSpec(scenario, {
    ...defaults,
    ...Object.fromEntries(Object.entries(own).filter(([, value]) => value !== undefined)),
  })
  const title = `cluster ${name}, ${given.nodes} nodes: ${describeSpec(spec)}`
  log(title)
  const options = { ...flockOf(given), spec, spread: given.spread }
  const killAfterSeconds = kill ? KILL_AFTER_SECONDS : null
  const onLine = (line: Parameters<typeof progressLine>[0]) => {
    if (!given.quiet) log(progressLine(line))
  }
  const result = await load({ ...options, killAfterSeconds }, onLine, log)
  process.stdout.write(`${title}\n${resultText(result)}\n`)
}

function common(command: Command): Command {
  return nodeOptions(command.option('--nodes <n>', 'number of nodes', number, 3))
}

function nodeOptions(command: Command): Command {
  return command
    .option('--set <key=value>', 'setting for all nodes (repeatable)', (value, all: string[]) => [...all, value], [])
    .option('--cpu-prof <directory>', 'write a CPU profile of each process to this directory')
    .option('--quiet', 'do not print progress')
}

function flockOf({ nodes, set, cpuProf }: Given) {
  return { nodes, set, nodeOptions: cpuProf === undefined ? [] : ['--cpu-prof', `--cpu-prof-dir=${cpuProf}`] }
}

function show(metrics: Record<string, number>): void {
  for (const [name, value] of Object.entries(metrics))
    process.stdout.write(`${name.padEnd(20)} ${formatNumber(value)}\n`)
}

function integer(min: number, max: number): (text: string) => number {
  return (text) => {
    if (/^\d+$/.test(text) && Number(text) >= min && Number(text) <= max) return Number(text)
    throw new InvalidArgumentError(`Must be an integer from ${min} to ${max}.`)
  }
}

function sizes(text: string): number[] {
  const all = text.split(',').map(integer(1, 32))
  if (all.some((size, i) => i > 0 && size <= all[i - 1]!)) throw new InvalidArgumentError('Sizes must increase.')
  return all
}

function number(text: string): number {
  const value = Number(text)
  if (text.trim() === '' || !(value >= 0)) throw new InvalidArgumentError('Must be a non-negative number.')
  return value
}
