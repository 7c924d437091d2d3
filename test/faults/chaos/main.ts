/**
 * The `npm run chaos` command: runs real nodes under load and seeded faults, writes a report, and exits with 1 if a
 * guarantee was violated.
 */
import { writeFileSync } from 'node:fs'
import { Command, InvalidArgumentError, Option } from 'commander'
import { CpuQuotas } from '../../../bench/harness/cpu-quotas.ts'
import { hasMosquittoBroker } from '../../clients/libraries/programs.ts'
import { skipsKafka } from '../../support/kafka/server.ts'
import { skipsPostgres } from '../../support/postgres.ts'
import { SlowDisk } from '../../support/slow-disk.ts'
import { type CheckName, checkNames } from './checker.ts'
import { ENGINE_CHOICES, type EngineChoice } from './cluster.ts'
import { describeOutage, planOutages } from './connectors/outages.ts'
import { type TargetType, targetTypes } from './connectors/target.ts'
import { describeFault, planRound } from './plan.ts'
import { markdown, saveFindings, verdict } from './report.ts'
import { chaos } from './run.ts'

interface Given {
  minutes: number
  seed: number
  nodes: number
  engine: EngineChoice
  workers: number
  rate: number
  round: number
  network: boolean
  storm: number | false
  slowDisks: boolean
  slowNodeEvery: number
  presence: boolean
  delayed: boolean
  streams: boolean
  rules: boolean
  consumers: boolean
  divide?: true
  set: string[]
  without: CheckName[]
  connectors?: TargetType[] | false
  report?: string
  plan?: boolean
}

const positive = (text: string): number => {
  const number = Number(text)
  if (!(number > 0)) throw new InvalidArgumentError('It must be a number above 0.')
  return number
}

const count = (text: string): number => {
  if (!Number.isInteger(positive(text))) throw new InvalidArgumentError('It must be an integer.')
  return Number(text)
}

const given = new Command('chaos')
  .description(
    'Run real nodes under load and inject faults. Exits with 1 if a guarantee is violated. The same seed gives the same fault plan.',
  )
  .option('--minutes <n>', 'start no new round after this many minutes', positive, 1)
  .option('--seed <n>', 'seed of the fault plan', positive, 1)
  .option('--nodes <n>', 'number of nodes', positive, 3)
  .addOption(
    new Option('--engine <name>', 'storage engine of the nodes; with mixed, every second node runs LMDB')
      .choices(ENGINE_CHOICES)
      .default('rocksdb'),
  )
  .option('--workers <n>', 'node.workers of every node', positive, 1)
  .option('--rate <n>', 'total publishes per second', positive, 200)
  .option('--round <seconds>', 'length of the part of each round in which faults start', positive, 40)
  .option('--no-network', 'inject no network faults, and run the nodes on loopback')
  .option('--storm <devices>', 'number of short-lived devices that arrive together, once per round', count, 1_000)
  .option('--no-storm', 'add no storms')
  .option('--no-slow-disks', 'slow no disks')
  .option(
    '--slow-node-every <rounds>',
    'make one node slow until it is demoted in every nth round, instead of other faults',
    count,
    4,
  )
  .option('--no-presence', 'leave presence off, so that clean sessions without a will are not stored')
  .option('--no-delayed', 'publish no delayed messages')
  .option('--no-streams', 'write and read no streams')
  .option('--divide', "with four nodes or more: divide the shared group's queue, and balance the ranges by load")
  .option('--no-rules', 'send no messages through rules')
  .option('--no-consumers', 'run no consumers with small windows and queues')
  .option(
    '--set <key=value>',
    'set a configuration option on all nodes (repeatable)',
    (value, all: string[]) => [...all, value],
    [],
  )
  .addOption(new Option('--without <check...>', 'skip these checks').choices(checkNames).default([]))
  .addOption(
    new Option(
      '--connectors <type...>',
      'connectors to run (default: http, and the others if Mosquitto, Kafka and PostgreSQL are installed)',
    ).choices(targetTypes),
  )
  .option('--no-connectors', 'run no connectors')
  .option('--report <file>', 'write the report to a file, as JSON if it ends in .json (default: Markdown on stdout)')
  .option('--plan', 'print the faults of the first rounds and exit')
  .parse()
  .opts<Given>()

const log = (line: string) => process.stderr.write(`${(performance.now() / 1_000).toFixed(1).padStart(7)}  ${line}\n`)

const IS_INSTALLED: Record<TargetType, () => boolean> = {
  http: () => true,
  mqtt: () => hasMosquittoBroker,
  kafka: () => !skipsKafka(),
  postgres: () => !skipsPostgres(),
}
const isInstalled = (type: TargetType): boolean => IS_INSTALLED[type]()
const connectors = given.connectors === false ? [] : (given.connectors ?? targetTypes.filter(isInstalled))
const noSlowDisks = given.slowDisks ? SlowDisk.unavailableReason() : 'disabled with --no-slow-disks'
if (noSlowDisks !== null) log(`no disk is slowed: ${noSlowDisks}`)
const throttles = CpuQuotas.isAvailable()
if (!throttles) log('no CPU is throttled: that needs root and a writable cgroup file system')
const { slowNodeEvery } = given
const overloads = { storm: given.storm || 0, slowDisks: noSlowDisks === null, throttles, slowNodeEvery }

if (given.plan) {
  for (let round = 1; round <= Math.max(3, given.minutes); round++) {
    const powers = { cuts: given.network, slows: given.network }
    const plan = planRound(given.seed, round, { nodes: given.nodes, ms: given.round * 1_000, powers, ...overloads })
    const outages = connectors.length > 0 ? planOutages(given.seed, round, plan) : []
    const lines = [...plan.map(describeFault), ...outages.map(describeOutage)]
    process.stdout.write(`round ${round}\n${lines.map((line) => `  ${line}\n`).join('')}`)
  }
} else {
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(130))
  const { minutes, round, plan: _plan, ...rest } = given
  const report = await chaos({ ...rest, ...overloads, connectors, ms: minutes * 60_000, roundMs: round * 1_000 }, log)
  const text = given.report?.endsWith('.json') ? `${JSON.stringify(report, null, 2)}\n` : `${markdown(report)}\n`
  if (given.report === undefined) process.stdout.write(text)
  else writeFileSync(given.report, text)
  log(verdict(report))
  const saved = saveFindings(report)
  if (saved !== null) log(`The full report is in ${saved}`)
  process.exitCode = report.findings.length > 0 ? 1 : 0
}
