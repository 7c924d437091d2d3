/** `queues`: what it costs any MQTT broker to queue messages for offline back ends, and to deliver them later. */
import { randomBytes } from 'node:crypto'
import { setTimeout as delay } from 'node:timers/promises'
import { type Command, Option } from 'commander'
import { STAMP_BYTES } from '../../../src/loadgen/codec.ts'
import { cpuMicros, rssMib } from '../../../src/loadgen/proc.ts'
import { integerFrom, positive } from '../../harness/arguments.ts'
import { bytesWritten, directoryBytes } from '../../harness/generator/disk-cost.ts'
import { count, formatNumber, medianOf, table } from '../../harness/report.ts'
import { type BrokerChoice, chosenBrokers, type MeasuredBroker } from './brokers.ts'
import { QueueLoad, type QueueLoadOptions } from './load.ts'

interface Given extends BrokerChoice, Omit<QueueLoadOptions, 'run'> {
  rounds: number
  settle: number
  /** False with `--no-drain`. */
  drain: boolean
  quiet?: boolean
}

/** The results by their labels. NaN means that a value cannot be read from this broker. */
type Results = Record<string, number>

const SAMPLE_MS = 200
const SAMPLES_PER_LINE = 10
const MIB = 2 ** 20

const log = (text: string) => process.stderr.write(`${text}\n`)
const collect = (one: string, all: string[]) => [...all, one]

export function queuesCommand(program: Command): void {
  program
    .command('queues')
    .description('fill the queues of offline back ends, then drain them: rates, CPU time, memory and disk use')
    .option('--messages <n>', 'messages in all queues together', positive, 1_000_000)
    .option('--queues <n>', 'queues; each message goes to one', positive, 1)
    .option('--gateways <n>', 'publishers', positive, 20)
    .option('--in-flight <n>', 'maximum unacknowledged messages per publisher', positive, 100)
    .option('--payload <bytes>', `payload size, at least ${STAMP_BYTES}`, integerFrom(STAMP_BYTES), 200)
    .option('--members <n>', 'read each queue through a shared subscription with this many members', positive, 0)
    .option('--ordered', 'with --members: use $oshare')
    .option('--draining <n>', 'queues that drain at a time', positive, 64)
    .addOption(new Option('--version <level>', '4 is MQTT 3.1.1, 5 is 5.0').argParser(versionOf).default(4))
    .option('--window <n>', 'Receive Maximum of the back ends, in MQTT 5', positive, 0)
    .option('--no-drain', 'delete the sessions instead of draining them')
    .option('--settle <seconds>', 'wait after each phase; its CPU time and writes count', integerFrom(0), 2)
    .option('--rounds <n>', 'runs per broker, in alternation; the median is reported', positive, 1)
    .option('--nodes <n>', 'nodes of FlockMQ and NATS', positive, 1)
    .option('--set <key=value>', 'FlockMQ setting (repeatable)', collect, [])
    .option('--node-option <flag>', 'Node.js flag for FlockMQ (repeatable)', collect, [])
    .option('--baseline <directory>', 'also measure this checkout with a built FlockMQ')
    .option('--nats', 'also measure NATS; needs nats-server on the PATH')
    .option('--mosquitto', 'also measure one Mosquitto, which keeps the queues in memory')
    .option('--others-only', 'leave out this build')
    .option('--url <urls...>', 'measure the running broker with these nodes instead of this build')
    .option('--pid <ids...>', 'with --url: its processes', (one, all: number[] = []) => [...all, positive(one)])
    .option('--directory <paths...>', 'with --url: its data directories')
    .option('--quiet', 'do not print progress')
    .action(async (given: Given) => void process.stdout.write(`${await compare(given)}\n`))
}

function versionOf(text: string): number {
  if (text === '4' || text === '5') return Number(text)
  throw new Error('--version must be 4 or 5')
}

async function compare(given: Given): Promise<string> {
  const brokers = chosenBrokers(given)
  const runs = new Map(brokers.keys().map((name) => [name, [] as Results[]]))
  for (let round = 0; round < given.rounds; round++) {
    for (const [name, start] of brokers) {
      const broker = await start()
      if (!given.quiet) log(`${name}: pid ${broker.pids.join(' ')}, data in ${broker.directories.join(' ')}`)
      runs.get(name)!.push(await measure(broker, given).finally(broker.stop))
    }
  }
  const columns = [...runs.values()]
  const rows = Object.keys(columns[0]![0]!).map((label) => {
    const medians = columns.map((results) => medianOf(results.map((each) => each[label]!)))
    return [label, ...medians.map((median) => (Number.isNaN(median) ? '-' : formatNumber(median)))]
  })
  return table([`${formatNumber((given.messages * given.payload) / MIB)} MiB of payload`, ...runs.keys()], rows)
}

async function measure(broker: MeasuredBroker, given: Given): Promise<Results> {
  const load = new QueueLoad(broker.addresses, { ...given, run: randomBytes(3).toString('hex') })
  const phase = (name: string, run: () => Promise<void>, done: () => number) =>
    measurePhase(broker, given, { name, run, done })
  await load.prepare()
  const fill = await phase('fill', load.fill.bind(load), () => load.acknowledged)
  if (!given.drain) return { ...fill, ...(await phase('delete', load.deleteSessions.bind(load), () => 0)) }
  const drain = await phase('drain', load.drain.bind(load), () => load.tally.arrivals)
  await load.deleteSessions()
  return { ...fill, ...drain, 'drain: longest wait for a first message, ms': load.tally.firstMessageMsMax }
}

/** CPU time is the total of all nodes. Memory and disk results are those of the node with the highest value. */
async function measurePhase(
  { pids, directories }: MeasuredBroker,
  { messages, payload, settle, quiet }: Given,
  { name, run, done }: { name: string; run(): Promise<void>; done(): number },
): Promise<Results> {
  const highest = (values: number[]) => (values.length === 0 ? Number.NaN : Math.max(...values))
  const cpu = () => (pids.length === 0 ? Number.NaN : pids.reduce((sum, pid) => sum + (cpuMicros(pid) ?? 0), 0))
  const written = () => pids.map((pid) => bytesWritten(pid) ?? Number.NaN)
  const memoryMib = () => highest(pids.map((pid) => rssMib(pid) ?? 0))
  const diskMib = () => highest(directories.map((directory) => directoryBytes(directory) / MIB))
  const before = { cpu: cpu(), written: written(), own: process.cpuUsage(), ms: performance.now() }
  const peak = { memoryMib: memoryMib(), diskMib: diskMib() }
  let samples = 0
  let reported = { done: 0, ms: before.ms }
  const sampler = setInterval(() => {
    peak.memoryMib = Math.max(peak.memoryMib, memoryMib())
    if (++samples % SAMPLES_PER_LINE !== 0) return
    const disk = diskMib()
    peak.diskMib = Math.max(peak.diskMib, disk)
    const now = { done: done(), ms: performance.now() }
    const rate = count(((now.done - reported.done) * 1000) / (now.ms - reported.ms))
    const sizes = `memory ${formatNumber(memoryMib())} MiB, disk ${formatNumber(disk)} MiB`
    if (!quiet) log(`  ${name}: ${count(now.done)}, ${rate}/s, ${sizes}`)
    reported = now
  }, SAMPLE_MS)
  try {
    await run()
    const seconds = (performance.now() - before.ms) / 1000
    const own = process.cpuUsage(before.own)
    await delay(settle * 1000)
    const disk = diskMib()
    const results = {
      'messages a second': messages / seconds,
      'CPU time per message, µs': (cpu() - before.cpu) / messages,
      "generator's share of a core, %": (own.user + own.system) / seconds / 1e4,
      'peak memory, MiB': peak.memoryMib,
      'data directory afterwards, MiB': disk,
      'data directory at its peak, MiB': Math.max(peak.diskMib, disk),
      'bytes written per payload byte':
        highest(written().map((bytes, i) => bytes - before.written[i]!)) / (messages * payload),
    }
    return Object.fromEntries(Object.entries(results).map(([label, value]) => [`${name}: ${label}`, value]))
  } finally {
    clearInterval(sampler)
  }
}
