/** The `ordinary` benchmark: what a few hundred devices and one persistent back end cost, far below saturation. */

import { setTimeout as delay } from 'node:timers/promises'
import type { Command } from 'commander'
import { setOnLost } from '../../src/loadgen/link.ts'
import type { Target } from '../../src/loadgen/spec.ts'
import { LocalCluster } from '../harness/brokers/local-cluster.ts'
import { NatsCluster } from '../harness/brokers/nats.ts'
import { BackEnd } from '../harness/clients/back-end.ts'
import { TimedClient } from '../harness/clients/timed-client.ts'
import { bytesWritten, metricOf } from '../harness/generator/disk-cost.ts'
import { formatNumber, medianOf, table } from '../harness/report.ts'
import { until } from '../harness/until.ts'
import { untilServing } from './requests/cases.ts'

interface Given {
  nodes: number
  rate: number
  devices: number
  warmup: number
  seconds: number
  rounds: number
  baseline?: string
  nats?: boolean
  nodeOption: string[]
}

type Sample = Record<string, number>

/** The servers of one run. */
interface Servers {
  targets: readonly Target[]
  /** Returns the index of the back end's server. */
  follower(): Promise<number>
  cpuMicros(): number
  metricPages(): Promise<string[]>
  stop(): Promise<void>
}

/** For this long after the measurement, a further client publishes one message at a time beside the devices. */
const SERIAL_MS = 2_000

export function ordinaryCommand(program: Command): void {
  program
    .command('ordinary')
    .description('CPU, frames, syncs and disk writes per message of devices that publish to one persistent back end')
    .option('--nodes <n>', 'cluster size', Number, 3)
    .option('--rate <n>', 'messages per second of all devices', Number, 100)
    .option('--devices <n>', 'publishers', Number, 200)
    .option('--warmup <n>', 'seconds of load before the measurement', Number, 10)
    .option('--seconds <n>', 'duration of each measurement', Number, 10)
    .option('--rounds <n>', 'runs per build; the median is reported', Number, 1)
    .option('--baseline <directory>', 'also measure the FlockMQ built in this checkout, in alternation')
    .option('--nats', 'also measure three NATS servers, in alternation')
    .option('--node-option <option...>', 'options for Node.js, as in --node-option=--cpu-prof', [])
    .action(async (given: Given) => void process.stdout.write(`${await compare(given)}\n`))
}

async function compare(given: Given): Promise<string> {
  const brokers = [{ name: 'current', start: () => startFlockmq(undefined, given), samples: [] as Sample[] }]
  if (given.baseline !== undefined)
    brokers.push({ name: 'baseline', start: () => startFlockmq(given.baseline, given), samples: [] })
  if (given.nats) brokers.push({ name: 'nats', start: startNats, samples: [] })
  for (let round = 0; round < given.rounds; round++) {
    // Each device publishes at a fixed interval, from a random offset that is the same for all brokers.
    const phases = Array.from({ length: given.devices }, Math.random).sort((a, b) => a - b)
    for (const { start, samples } of brokers) samples.push(await measure(await start(), phases, given))
  }
  const rows = Object.keys(brokers[0]!.samples[0]!).map((name) => {
    const [current, ...others] = brokers.map(({ samples }) => medianOf(samples.map((sample) => sample[name]!)))
    const compared = others.flatMap((other) =>
      other ? [formatNumber(other), (current! / other).toFixed(2)] : ['', ''],
    )
    return [name, formatNumber(current!), ...compared]
  })
  return table(['', 'current', ...brokers.slice(1).flatMap(({ name }) => [name, 'ratio'])], rows)
}

async function startFlockmq(checkout: string | undefined, given: Given): Promise<Servers> {
  const cluster = await LocalCluster.start({ nodes: given.nodes, set: [], nodeOptions: given.nodeOption, checkout })
  return {
    targets: cluster.nodes.map(({ target }) => target),
    async follower() {
      const { leader } = (await cluster.ranges.list()).find(({ service }) => service === 'inbox')!
      return cluster.nodes.findIndex(({ name }) => name === leader) + 1
    },
    cpuMicros: () => cluster.cpuMicros(),
    metricPages: () => cluster.metricPages(),
    stop: () => cluster.stop(),
  }
}

async function startNats(): Promise<Servers> {
  const nats = await NatsCluster.start()
  return {
    targets: nats.targets,
    // NATS creates its streams, and elects their leaders, only for its first client.
    follower: () => untilServing(nats).then(() => 0),
    cpuMicros: () => nats.cpuMicros(),
    metricPages: async () => [],
    stop: () => nats.stop(),
  }
}

async function measure(servers: Servers, phases: readonly number[], given: Given): Promise<Sample> {
  const failure = new Promise<never>((_, reject) => setOnLost(reject))
  try {
    return await Promise.race([run(servers, phases, given), failure])
  } finally {
    setOnLost(() => {})
    await servers.stop()
  }
}

async function run(cluster: Servers, phases: readonly number[], given: Given): Promise<Sample> {
  const { targets } = cluster
  const at = (node: number, clientId: string) => {
    const { host, port } = targets[node % targets.length]!
    return { host, port, version: 4, clientId } as const
  }
  const follower = await cluster.follower()
  const backEnd = new BackEnd({ ...at(follower, 'back-end'), clean: false })
  await backEnd.open()
  await backEnd.subscribe(['data/#'], 1)
  const devices = phases.map((_, i) => new TimedClient(at(i, `device${i}`)))
  const serial = new TimedClient(at(follower, 'serial'))
  await Promise.all([...devices, serial].map((device) => device.open()))

  /** By the number of the message. */
  const latencies = new Map<number, number>()
  const periodMs = (1_000 * devices.length) / given.rate
  const beganMs = performance.now()
  let sent = 0
  const dueMs = () => beganMs + periodMs * (Math.floor(sent / devices.length) + phases[sent % devices.length]!)
  const publishDue = () => {
    for (; dueMs() <= performance.now(); sent++) {
      const [number, i] = [sent, sent % devices.length]
      void devices[i]!.publish(`data/${i}`).then((ms) => latencies.set(number, ms))
    }
    timer = setTimeout(publishDue, Math.max(1, dueMs() - performance.now())).unref()
  }
  let timer = setTimeout(publishDue)
  await delay(given.warmup * 1_000)

  // A scrape costs as much as dozens of messages, so the CPU time is read between the two scrapes.
  const before = await readCounters(cluster)
  const [cpuBefore, first] = [cluster.cpuMicros(), sent]
  await delay(given.seconds * 1_000)
  const cpuMicros = cluster.cpuMicros() - cpuBefore
  const end = sent
  const after = await readCounters(cluster)
  const perMessage = (name: keyof typeof after) =>
    (after[name] - before[name]) / (((after.atMs - before.atMs) / 1_000) * given.rate)

  let serialCount = 0
  for (const endMs = performance.now() + SERIAL_MS; performance.now() < endMs; serialCount++) {
    await serial.publish('data/serial')
  }
  clearTimeout(timer)
  const isComplete = async () => latencies.size === sent && backEnd.received === sent + serialCount
  await until('every message is acknowledged, and has arrived once', isComplete)
  const measured = Array.from({ length: end - first }, (_, i) => latencies.get(first + i)!).sort((a, b) => a - b)
  return {
    cores: cpuMicros / given.seconds / 1e6,
    'frames per message': perMessage('frames'),
    'syncs per message': perMessage('syncs'),
    'bytes written per message': perMessage('bytes'),
    'PUBACK p50 ms': medianOf(measured),
    'PUBACK p99 ms': measured[Math.floor(measured.length * 0.99)]!,
    'one at a time, per second': serialCount / (SERIAL_MS / 1_000),
  }
}

async function readCounters(cluster: Servers): Promise<Record<'atMs' | 'bytes' | 'frames' | 'syncs', number>> {
  const atMs = performance.now()
  const bytes = cluster.targets.reduce((sum, { pid }) => sum + (bytesWritten(pid!) ?? 0), 0)
  const pages = (await cluster.metricPages()).join('\n')
  const sum = (name: string) => metricOf(pages, name) ?? 0
  return { atMs, bytes, frames: sum('flockmq_rpc_frames_sent_total'), syncs: sum('flockmq_store_syncs_total') }
}
