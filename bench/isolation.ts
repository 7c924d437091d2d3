/** `isolation`: how long messages of one tenant take while another one is at its limits, or storms with connects. */
import { once } from 'node:events'
import { setTimeout as delay } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { Argument, type Command } from 'commander'
import { generatorCore, keepAwake, startPinned } from './brokers/child.ts'
import { type Broker, startBroker } from './brokers/index.ts'
import type { Stormed, StormOrder } from './generator/storm.ts'
import { Probe } from './probe.ts'
import { count, figure, table } from './report.ts'
import { generate } from './run.ts'
import { completeSpec, type Latency } from './spec.ts'

interface Load {
  seconds: number
  rounds: number
  warmup: number
  /** Quotas of the noisy tenant. */
  messages: number
  connects: number
  connections: number
}

/** Resolves when a window may begin, with what ends the noise and tells what the tenant got. */
type Noise = (broker: Broker, tenant: string, load: Load) => Promise<() => Promise<string>>

interface Round {
  alone: Latency
  beside: Latency
  got: string
}

/** Clients of the noisy tenant that connect again as soon as they are refused. */
const stormingClients = 500
/** Before each window: the noisy clients have begun by then, and have used what their tenant had saved up. */
const leadSeconds = 3
/** After a crowd has come all at once, the broker collects and compiles for some seconds: that is not what holding it costs. */
const settleSeconds = 15
/** The tenant that warms the broker up has so many times the rates: it takes the same ways, and more often. */
const warmTimes = 20
const goalRatio = 1.25
/** Between the quartiles of the p99 alone; beyond, a ratio says nothing. */
const spreadMax = 1.5
const stormProgram = fileURLToPath(new URL('./generator/storm.js', import.meta.url))

const noises = { flood, storm, crowd } satisfies Record<string, Noise>
type Name = keyof typeof noises

export function isolationCommand(program: Command): void {
  const names = Object.keys(noises) as Name[]
  program
    .command('isolation')
    .description('latency of one tenant while another one floods, storms with connects or holds many, at its quotas')
    .addArgument(new Argument('[noises...]', 'what the other tenant does').choices(names).default(names))
    .option('--seconds <n>', 'of each window; who waits to connect is refused after 8', Number, 8)
    .option('--rounds <n>', 'of a window alone and one beside the noise; the median counts', Number, 9)
    .option('--warmup <n>', 'rounds before, while the broker compiles its code on the same core', Number, 6)
    .option('--messages <n>', 'that the noisy tenant may publish a second', Number, 10_000)
    .option('--connects <n>', 'that it may make a second', Number, 100)
    .option('--connections <n>', 'that it may have', Number, 15_000)
    .action(async (chosen: Name[], load: Load) => {
      const rows: string[][] = []
      for (const name of chosen) rows.push(rowOf(name, await measure(name, load)))
      const head = ['beside a', 'p50 ms', 'alone', 'p99 ms', 'alone', 'ratio', `goal ${goalRatio}`, 'the other tenant']
      process.stdout.write(`${table(head, rows)}\n`)
    })
}

/** Windows take turns, as what the host itself does to a p99 changes from minute to minute. */
async function measure(name: Name, load: Load): Promise<Round[]> {
  const set = [
    ...rates('noisy', load, 1),
    ...rates('warm', load, warmTimes),
    `tenants.crowded.connectionsMax=${load.connections}`,
  ]
  const broker = await startBroker({
    ...{ name: 'flockmq', host: '127.0.0.1', port: 0, pid: 0, apiPort: 0, mosquittoConf: [], set },
  })
  const letSleep = keepAwake()
  let probe: Probe | null = null
  try {
    probe = await Probe.start(broker.target)
    const rounds: Round[] = []
    for (let round = -load.warmup; round < load.rounds; round++) {
      const alone = await probe.measure(load.seconds)
      const end = await noises[name](broker, round < 0 && round % 2 === 0 ? 'warm' : 'noisy', load)
      const beside = await probe.measure(load.seconds)
      const got = await end()
      const p99s = `p99 ${figure(beside.p99 / 1000)} ms, alone ${figure(alone.p99 / 1000)}`
      process.stderr.write(`${name}, ${round < 0 ? 'warm-up' : `round ${round + 1}`}: ${p99s}\n`)
      if (round >= 0) rounds.push({ alone, beside, got })
    }
    return rounds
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

/** Each round is compared with its own p99 alone. */
function rowOf(name: Name, rounds: readonly Round[]): string[] {
  const quantile = (part: number, of: (round: Round) => number) =>
    rounds.map(of).sort((a, b) => a - b)[Math.floor(rounds.length * part)]!
  const median = (of: (round: Round) => number) => quantile(0.5, of)
  const ms = (key: 'p50' | 'p99') =>
    (['beside', 'alone'] as const).map((window) => figure(median((round) => round[window][key]) / 1000))
  const ratio = median(({ beside, alone }) => beside.p99 / alone.p99)
  const spread = quantile(0.75, ({ alone }) => alone.p99) / quantile(0.25, ({ alone }) => alone.p99)
  const verdict = spread > spreadMax ? 'host too noisy' : ratio <= goalRatio ? 'met' : 'missed'
  return [name, ...ms('p50'), ...ms('p99'), figure(ratio), verdict, rounds.at(-1)!.got]
}

async function flood(broker: Broker, tenant: string, { seconds }: Load) {
  const spec = completeSpec('pairs', { tenant, warmup: leadSeconds, seconds })
  const flooding = generate(broker, spec, () => {}, { yields: true })
  await Promise.race([delay(leadSeconds * 1000), flooding])
  return async () => `${count((await flooding).receivedPerSecond)} messages/s got through`
}

/** Clients that connect, and connect again, whatever they are told. */
async function storm({ target }: Broker, tenant: string) {
  const end = await connect({ target, username: `${tenant}/bench`, clients: stormingClients, stay: false })
  return async () => {
    const { accepted, refused, seconds } = await end()
    return `${count(accepted / seconds)} connects/s accepted, ${count(refused / seconds)} refused`
  }
}

/** Clients that stay, and say nothing. Their tenant has no rate, or they would take minutes to come. */
async function crowd({ target }: Broker, _tenant: string, { connections }: Load) {
  const end = await connect({ target, username: 'crowded/bench', clients: connections, stay: true })
  await delay(settleSeconds * 1000)
  return async () => {
    const { accepted } = await end()
    // Until the broker has seen them go.
    await delay(leadSeconds * 1000)
    return `${count(accepted)} connections`
  }
}

async function connect(order: StormOrder): Promise<() => Promise<Stormed>> {
  const child = startPinned(generatorCore, process.execPath, [stormProgram], { ipc: true, yields: true })
  const ended = once(child.process, 'exit').then(() => null)
  const ask = async (question: StormOrder | 'end') => {
    const answered = once(child.process, 'message')
    child.process.send(question, () => {})
    const answer = await Promise.race([answered, ended])
    if (answer === null) throw new Error(`The noisy clients stopped: ${child.output()}`)
    return answer[0] as Stormed
  }
  await ask(order)
  await delay(leadSeconds * 1000)
  return () => ask('end').finally(() => child.stop())
}
