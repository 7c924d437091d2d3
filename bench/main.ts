/** The command line of the benchmarks: one command per scenario, `compare` and `goals`. */

import { writeFileSync } from 'node:fs'
import { Command, InvalidArgumentError, Option } from 'commander'
import { STAMP_BYTES } from '../src/loadgen/codec.ts'
import {
  type BrokerName,
  brokerNames,
  completeSpec,
  type ScenarioName,
  type Spec,
  scenarioNames,
} from '../src/loadgen/spec.ts'
import { broadcastCostCommand } from './cluster/broadcast-cost.ts'
import { clusterCommands } from './cluster/commands.ts'
import { consumersCommand } from './cluster/consumers/command.ts'
import { distanceCommand } from './cluster/distance.ts'
import { gatewayCommand } from './cluster/gateway.ts'
import { idleNodesCommand } from './cluster/idle.ts'
import { ordinaryCommand } from './cluster/ordinary.ts'
import { rangesCommands } from './cluster/ranges/commands.ts'
import { requestsCommand } from './cluster/requests/command.ts'
import { retainQuotaCommand } from './cluster/retain-quota.ts'
import { securedCommand } from './cluster/secured.ts'
import { caseNames, compareWithBaseline } from './comparisons/baseline.ts'
import { compare } from './comparisons/compare.ts'
import { durableTable, goals, goalTable } from './comparisons/goals.ts'
import { workCommand } from './comparisons/work/command.ts'
import { apiCommands } from './features/api/publish.ts'
import { scrapeCommand } from './features/api/scrape.ts'
import { sessionsCommand } from './features/api/sessions.ts'
import { usersCommand } from './features/api/users.ts'
import { backupCommand } from './features/backup/command.ts'
import { connectorCommands } from './features/connectors/commands.ts'
import { consoleCommand } from './features/console/command.ts'
import { delayedCommand } from './features/delayed.ts'
import { growthCommand } from './features/growth/command.ts'
import { queuesCommand } from './features/queues/command.ts'
import { largeQueuesCommand } from './features/queues/large/command.ts'
import { rulesCommand } from './features/rules/command.ts'
import { streamsCommands } from './features/stream/commands.ts'
import type { BrokerOptions } from './harness/brokers/index.ts'
import { describeSpec, progressLine, resultText } from './harness/report.ts'
import { runOnce } from './harness/scenarios/run.ts'
import { bystanderCommand } from './isolation/bystander/command.ts'
import { isolationCommand } from './isolation/noisy-tenant.ts'
import { overheadCommand } from './isolation/overhead.ts'
import { slowNodeCommand } from './isolation/slow-node/command.ts'
import { fleetCommands } from './scale/fleet/commands.ts'
import { millionCommand } from './scale/million/command.ts'
import { scaleModelCommand } from './scale/scale-model/command.ts'
import { tenantsCommand } from './scale/tenants/command.ts'
import { definitionsCommand } from './scale/tenants/definitions.ts'
import { idleTenantsCommand } from './scale/tenants/idle.ts'
import { workersCommand } from './scale/workers.ts'

interface Given extends Partial<Omit<Spec, 'scenario'>> {
  broker?: BrokerName
  brokers?: BrokerName[]
  rounds?: number
  baseline?: string
  host: string
  port: number
  pid: number
  apiPort: number
  set: string[]
  mosquittoConf: string[]
  json?: string
  quiet?: boolean
}

const about: Record<ScenarioName, string> = {
  pairs: 'each publisher sends to its own subscriber',
  'fan-out': 'one publisher to all subscribers',
  'fan-in': 'all publishers to one subscriber with a + filter',
  shared: 'all publishers to one $share group',
  wildcard: 'pairs over many filters with + and #',
  'persistent-online': 'pairs whose subscribers have connected persistent sessions',
  'persistent-fan-in': 'all publishers to one subscriber with a persistent session',
  'persistent-shared': 'all publishers to one $share group whose members have persistent sessions',
  latency: 'pairs at a fixed rate, with latency from the scheduled send time',
  flood: 'pairs that saturate the broker; reports its event loop delay',
  'persistent-offline': 'queue messages for offline persistent sessions, then drain them',
  'offline-acks': 'PUBLISH to PUBACK for offline persistent sessions; reports CPU, fdatasyncs and disk bytes',
  'offline-fan-out': 'each message goes to many offline persistent sessions',
  long: 'queues that fill and drain for minutes: rate, latency, memory and disk over time',
  'queue-fill': 'fill queues with --queue-bytes, then drain them: disk writes per byte, memory and reclaimed space',
  retained: 'store retained messages, then read them all through a wildcard',
  connect: 'connects per second',
  idle: 'memory of idle connections',
  start: 'time from the start of the broker to the first message',
  restart: 'time from a restart with a full data directory to the first resumed session',
}

const log = (text: string) => process.stderr.write(`${text}\n`)

const program = new Command('bench')
  .description('Benchmark FlockMQ and other MQTT brokers. Results go to stdout, and progress to stderr.')
  .showHelpAfterError()

for (const name of scenarioNames) {
  const command = brokerOptions(loadOptions(program.command(name).description(about[name])))
  command
    .addOption(new Option('--broker <name>', 'broker under test').choices(brokerNames).default('flockmq'))
    .action(async (given: Given) => {
      const spec = specOf(name, given)
      log(`${given.broker}, ${describeSpec(spec)}`)
      const result = await runOnce(brokerOf(given.broker!, given), spec, (line) => {
        if (!given.quiet) log(progressLine(line))
      })
      process.stdout.write(`${given.broker}, ${describeSpec(spec)}\n${resultText(result)}\n`)
      writeJson(given, result)
    })
}

brokerOptions(loadOptions(program.command('compare').argument('[scenario...]', scenarioNames.join(', '))))
  .description('run the same scenarios against several brokers, in alternation')
  .addOption(
    new Option('--brokers <names...>', 'brokers to compare')
      .choices(brokerNames)
      .default(['flockmq', 'mosquitto', 'aedes']),
  )
  .option(
    '--rounds <n>',
    'runs per scenario and broker; the median is reported (default: 1, or 5 with --baseline)',
    positive,
  )
  .option(
    '--baseline <directory>',
    `compare with the FlockMQ built in this checkout, in the scenarios ${caseNames.join(', ')}`,
  )
  .action(async (names: string[], given: Given) => {
    if (given.baseline !== undefined) {
      const { baseline, rounds = 5 } = given
      const broker = brokerOf('flockmq', given)
      const { results, text } = await compareWithBaseline({ baseline, names, rounds, broker, load: loadOf(given), log })
      process.stdout.write(`${text}\n`)
      writeJson(given, results)
      if (results.some(({ problems }) => problems.length > 0)) process.exitCode = 1
      return
    }
    const scenarios = names.length > 0 ? names.map(scenarioName) : scenarioNames.filter((name) => name !== 'flood')
    const brokers = given.brokers!.map((name) => brokerOf(name, given))
    const specs = scenarios.map((name) => specOf(name, given))
    const { results, text } = await compare({ brokers, specs, rounds: given.rounds ?? 1, log })
    process.stdout.write(`${text}\n`)
    writeJson(given, results)
  })

brokerOptions(program.command('goals'))
  .description('measure the performance goals and report which are met')
  .option('--durable', 'use the goals in which every acknowledgement waits for the disk')
  .option('--seconds <n>', 'duration of each measurement', positive, 4)
  .option('--flood-seconds <n>', 'duration of the flood scenario', positive, 60)
  .option('--rounds <n>', 'runs per scenario and broker; the median is reported', positive, 1)
  .option('--only <text>', 'only goals whose name contains this')
  .action(async (given: Given & { floodSeconds: number; only?: string; durable?: boolean }) => {
    const { rows, text } = await goals({
      table: given.durable ? durableTable : goalTable,
      seconds: given.seconds!,
      floodSeconds: given.floodSeconds,
      rounds: given.rounds!,
      only: given.only ?? '',
      broker: (name) => brokerOf(name, given),
      log,
    })
    process.stdout.write(`${text}\n`)
    writeJson(given, rows)
  })

workCommand(program)
rangesCommands(program)
clusterCommands(program)
idleNodesCommand(program)
ordinaryCommand(program)
securedCommand(program)
requestsCommand(program)
distanceCommand(program)
consumersCommand(program)
slowNodeCommand(program)
fleetCommands(program)
millionCommand(program)
broadcastCostCommand(program)
retainQuotaCommand(program)
gatewayCommand(program)
apiCommands(program)
scrapeCommand(program)
sessionsCommand(program)
usersCommand(program)
growthCommand(program)
tenantsCommand(program)
idleTenantsCommand(program)
definitionsCommand(program)
isolationCommand(program)
bystanderCommand(program)
overheadCommand(program)
workersCommand(program)
scaleModelCommand(program)
connectorCommands(program)
queuesCommand(program)
largeQueuesCommand(program)
backupCommand(program)
delayedCommand(program)
streamsCommands(program)
rulesCommand(program)
consoleCommand(program)

for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(130))
await program.parseAsync().catch((error: unknown) => {
  log(error instanceof Error ? error.message : String(error))
  process.exit(1)
})

function loadOptions(command: Command): Command {
  const level = (text: string) => Number(text)
  return command
    .addOption(
      new Option('--version <level>', '3 is MQTT 3.1, 4 is 3.1.1, 5 is 5.0').choices(['3', '4', '5']).argParser(level),
    )
    .addOption(new Option('--qos <n>', 'QoS of publishes and subscriptions').choices(['0', '1', '2']).argParser(level))
    .option('--payload <bytes>', `payload size, at least ${STAMP_BYTES}`, atLeast(STAMP_BYTES))
    .option(
      '--connections <n>',
      'pairs; subscribers (fan-out); publishers (fan-in, shared, retained); clients (idle)',
      positive,
    )
    .option('--in-flight <n>', 'maximum messages in flight per publisher, or concurrent connects', positive)
    .option('--rate <n>', 'total messages per second (open loop); 0 for a closed loop', atLeast(0))
    .option('--burst <n>', 'messages per burst, in an open loop', positive)
    .option('--seconds <n>', 'duration of the measurement', positive)
    .option('--warmup <n>', 'seconds of load before the measurement', atLeast(0))
    .option('--one-per-segment', 'write each message separately; defaults to 1 in flight and 500 pairs')
    .option('--group <n>', 'members of the shared group', positive)
    .option('--filters <n>', 'filters in "wildcard"', positive)
    .option(
      '--messages <n>',
      'messages per subscriber (persistent-offline) or in total (retained, restart, offline-fan-out)',
      positive,
    )
    .option('--sessions <n>', 'offline sessions (offline-acks, offline-fan-out, long, restart)', positive)
    .option('--queue-bytes <n>', 'queued payload bytes at which the sessions reconnect (long, queue-fill)', positive)
    .option('--will', 'CONNECT with a will')
    .option('--tls', 'connect with TLS (FlockMQ or an external broker); requires openssl')
}

function brokerOptions(command: Command): Command {
  return command
    .option('--host <name>', 'host of an external broker', '127.0.0.1')
    .option('--port <n>', 'MQTT port of an external broker', positive, 1883)
    .option('--pid <n>', 'process id of an external broker, to read its CPU time and memory', atLeast(0), 0)
    .option('--api-port <n>', 'HTTP port of an external FlockMQ', atLeast(0), 0)
    .option('--set <key=value>', 'FlockMQ setting (repeatable)', collect, [])
    .option('--mosquitto-conf <line>', 'extra line for mosquitto.conf (repeatable)', collect, [])
    .option('--json <file>', 'write the results as JSON; "-" for stdout')
    .option('--quiet', 'do not print progress')
}

function specOf(scenario: ScenarioName, given: Given): Spec {
  return completeSpec(scenario, loadOf(given))
}

/** Returns the load options that the command line sets. */
function loadOf(given: Given): Partial<Spec> {
  const { version, qos, payload, connections, inFlight, rate, seconds, warmup } = given
  const { onePerSegment, group, filters, messages, sessions, queueBytes, will, tls } = given
  const all = {
    version,
    qos,
    payload,
    connections,
    inFlight,
    rate,
    seconds,
    warmup,
    onePerSegment,
    group,
    filters,
    messages,
    sessions,
    queueBytes,
    will,
    tls,
  }
  return Object.fromEntries(Object.entries(all).filter(([, value]) => value !== undefined))
}

function brokerOf(name: BrokerName, given: Given): BrokerOptions {
  const { host, port, pid, apiPort, set, mosquittoConf } = given
  return { name, host, port, pid, apiPort, set, mosquittoConf }
}

function scenarioName(name: string): ScenarioName {
  const found = scenarioNames.find((known) => known === name)
  if (!found) throw new Error(`Unknown scenario "${name}": use ${scenarioNames.join(', ')}`)
  return found
}

function atLeast(min: number): (text: string) => number {
  return (text) => {
    const value = Number(text)
    if (text.trim() === '' || !(value >= min)) throw new InvalidArgumentError(`Must be a number of at least ${min}.`)
    return value
  }
}

function collect(value: string, all: string[]): string[] {
  return [...all, value]
}

function positive(text: string): number {
  return atLeast(1)(text)
}

function writeJson(given: Given, value: unknown): void {
  if (given.json === undefined) return
  const text = `${JSON.stringify(value, null, 2)}\n`
  if (given.json === '-') process.stdout.write(text)
  else writeFileSync(given.json, text)
}
