/** The `isolation` benchmark: the latency of a quiet tenant while a noisy tenant runs at its quotas. */
import { once } from 'node:events'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { Argument, type Command } from 'commander'
import { completeSpec, type Latency } from '../../src/loadgen/spec.ts'
import { type Broker, startBroker } from '../harness/brokers/index.ts'
import { tlsListener } from '../harness/brokers/tls.ts'
import { generatorCore, keepAwake, mayGoFirst, startPinned, useBothCores } from '../harness/child.ts'
import { latencyOf, Probe, type Second } from '../harness/clients/probe.ts'
import type { StormOrder, StormResult } from '../harness/generator/storm.ts'
import { count, formatNumber, table } from '../harness/report.ts'
import { generate } from '../harness/scenarios/run.ts'

interface Load {
  seconds: number
  rounds: number
  warmup: number
  /** Quotas of the noisy tenant. */
  messages: number
  connects: number
  connections: number
  /** The broker and its workers may also use the core of the clients. */
  bothCores?: boolean
  /** Extra `--set` arguments for the broker. */
  set: string[]
}

/**
 * Starts a kind of noise and resolves once measuring can begin. The returned function stops it and describes the noisy
 * tenant's throughput.
 */
type Noise = (broker: Broker, tenant: string, load: Load) => Promise<() => Promise<string>>

interface Windows {
  alone: Second[]
  beside: Second[]
  /** The noisy tenant's throughput in the last window. */
  got: string
}

/** Number of the noisy tenant's clients that reconnect continuously. */
const stormingClients = 500
/** Delay before each window, in which the noisy clients start and use up their tenant's burst allowance. */
const leadSeconds = 3
/**
 * Delay after many clients have connected, so that the resulting garbage collection and compilation are not measured.
 */
const settleSeconds = 15
/**
 * Factor by which the warm-up tenant's quotas exceed the noisy tenant's, so that the same code paths run more often.
 */
const warmTimes = 20
const goalRatio = 1.25
/** Minimum fraction of seconds without CPU steal time. Below it, the remaining seconds are probably disturbed too. */
const countedMin = 0.4
const stormProgram = fileURLToPath(new URL('../harness/generator/storm.ts', import.meta.url))

const noises = { flood, storm, crowd, 'tls-storm': storm } satisfies Record<string, Noise>
type Name = keyof typeof noises

export function isolationCommand(program: Command): void {
  const names = Object.keys(noises) as Name[]
  program
    .command('isolation')
    .description("measure one tenant's latency while another floods, reconnects or holds connections at its quotas")
    .addArgument(new Argument('[noises...]', 'what the other tenant does').choices(names).default(names))
    .option('--seconds <n>', 'duration of each window; a throttled connection is refused after 8', Number, 8)
    .option('--rounds <n>', 'rounds, each with one window alone and one with the noise', Number, 9)
    .option('--warmup <n>', 'unmeasured rounds first, while the broker compiles its code', Number, 6)
    .option('--messages <n>', "the noisy tenant's quota of messages per second", Number, 10_000)
    .option('--connects <n>', "the noisy tenant's quota of connects per second", Number, 100)
    .option('--connections <n>', "the noisy tenant's quota of connections", Number, 15_000)
    .option('--one-core', 'keep the broker on its own core, which is the default')
    .option('--both-cores', "let the broker and its workers use the clients' core too")
    .option('--set <key=value>', 'FlockMQ setting (repeatable)', (one, all: string[]) => [...all, one], [])
    .action(async (chosen: Name[], load: Load) => {
      if (!mayGoFirst)
        process.stderr.write('Without root and taskset, other programs on this machine add to the measured latencies\n')
      const rows: string[][] = []
      for (const name of chosen) rows.push(rowOf(name, await measure(name, load)))
      const head = ['beside a', 'p50 ms', 'alone', 'p99 ms', 'alone', 'ratio', `goal ${goalRatio}`]
      head.push('seconds', 'ratio of all', 'the other tenant')
      process.stdout.write(`${table(head, rows)}\n`)
    })
}

/** Alternates quiet and noisy windows, because the machine's own effect on the p99 changes from minute to minute. */
async function measure(name: Name, load: Load): Promise<Windows> {
  const secure = name === 'tls-storm' ? await tlsListener() : null
  const set = [
    ...rates('noisy', load, 1),
    ...rates('warm', load, warmTimes),
    `tenants.crowded.connectionsMax=${load.connections}`,
    ...(secure?.set ?? []),
    ...load.set,
  ]
  const broker = await startBroker({
    name: 'flockmq',
    host: '127.0.0.1',
    port: 0,
    pid: 0,
    apiPort: 0,
    mosquittoConf: [],
    set,
    first: true,
  })
  if (load.bothCores) useBothCores(broker.target.pid)
  // Both tenants use this listener.
  const target = secure === null ? broker.target : { ...broker.target, port: secure.port, tls: true }
  const letSleep = keepAwake()
  let probe: Probe | null = null
  try {
    probe = await Probe.start(target)
    const windows: Windows = { alone: [], beside: [], got: '' }
    for (let round = -load.warmup; round < load.rounds; round++) {
      const alone = await probe.measure(load.seconds)
      const end = await noises[name]({ ...broker, target }, round < 0 && round % 2 === 0 ? 'warm' : 'noisy', load)
      const beside = await probe.measure(load.seconds)
      windows.got = await end()
      const p99s = `p99 ${formatNumber(latencyOf(beside)!.p99 / 1000)} ms, alone ${formatNumber(latencyOf(alone)!.p99 / 1000)}`
      process.stderr.write(`${name}, ${round < 0 ? 'warm-up' : `round ${round + 1}`}: ${p99s}\n`)
      if (round < 0) continue
      windows.alone.push(...alone)
      windows.beside.push(...beside)
    }
    return windows
  } finally {
    await probe?.stop()
    await Promise.all([broker.stop(), letSleep()])
  }
}

function rates(tenant: string, { messages, connects }: Load, times: number): string[] {
  return [
    `tenants.${tenant}.inboundMessagesPerSecondMax=${messages * times}`,
    `tenants.${tenant}.connectsPerSecondMax=${connects * times}`,
  ]
}

function rowOf(name: Name, { alone, beside, got }: Windows): string[] {
  const { latencies, ratio, ratioOfAll, counted, verdict } = compare({ alone, beside })
  const ms = (key: 'p50' | 'p99') =>
    latencies.map((latency) => (latency === null ? '' : formatNumber(latency[key] / 1000)))
  const seconds = `${counted} of ${alone.length + beside.length}`
  return [name, ...ms('p50'), ...ms('p99'), formatNumber(ratio), verdict, seconds, formatNumber(ratioOfAll), got]
}

/** Compares the p99 with noise to the p99 without. Seconds with CPU steal time are excluded, whatever their latency. */
export function compare({ alone, beside }: Pick<Windows, 'alone' | 'beside'>) {
  const whole = [beside, alone].map((seconds) => seconds.filter(({ stolen }) => !stolen))
  const ratioOf = ([noisy, calm]: (Latency | null)[]) => (noisy?.p99 ?? Number.NaN) / (calm?.p99 ?? Number.NaN)
  const latencies = whole.map(latencyOf)
  const ratio = ratioOf(latencies)
  const hasEnoughSamples =
    whole[0]!.length >= beside.length * countedMin && whole[1]!.length >= alone.length * countedMin
  const verdict = !hasEnoughSamples ? 'host too noisy' : ratio <= goalRatio ? 'met' : 'missed'
  return {
    latencies,
    ratio,
    ratioOfAll: ratioOf([beside, alone].map(latencyOf)),
    counted: whole.flat().length,
    verdict,
  }
}

async function flood(broker: Broker, tenant: string, { seconds }: Load) {
  const spec = completeSpec('pairs', { tenant, warmup: leadSeconds, seconds })
  const flooding = generate(broker, spec, () => {}, { yields: true })
  await Promise.race([delay(leadSeconds * 1000), flooding])
  return async () => `${count((await flooding).receivedPerSecond)} messages/s got through`
}

/** Runs clients that reconnect continuously, whether they are accepted or refused. */
async function storm({ target }: Broker, tenant: string) {
  const end = await connect({ target, username: `${tenant}/bench`, clients: stormingClients, stay: false })
  return async () => {
    const { accepted, refused, seconds } = await end()
    return `${count(accepted / seconds)} connects/s accepted, ${count(refused / seconds)} refused`
  }
}

/** Opens idle connections. Their tenant has no connect rate limit, or they would take minutes to connect. */
async function crowd({ target }: Broker, _tenant: string, { connections }: Load) {
  const end = await connect({ target, username: 'crowded/bench', clients: connections, stay: true })
  await delay(settleSeconds * 1000)
  return async () => {
    const { accepted } = await end()
    // Wait for the broker to process the disconnects.
    await delay(leadSeconds * 1000)
    return `${count(accepted)} connections`
  }
}

async function connect(order: StormOrder): Promise<() => Promise<StormResult>> {
  const child = startPinned(generatorCore, process.execPath, [stormProgram], { ipc: true, yields: true })
  const ended = once(child.process, 'exit').then(() => null)
  const request = async (question: StormOrder | 'end') => {
    const answered = once(child.process, 'message')
    child.process.send(question, () => {})
    const answer = await Promise.race([answered, ended])
    if (answer === null) throw new Error(`The noisy clients stopped: ${child.output()}`)
    return answer[0] as StormResult
  }
  await request(order)
  await delay(leadSeconds * 1000)
  return () => request('end').finally(() => child.stop())
}
