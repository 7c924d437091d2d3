/** `isolation`: how long messages of one tenant take while another one is at its limits, or storms with connects. */
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import type { Command } from 'commander'
import { generatorCore, startPinned } from './brokers/child.ts'
import { type Broker, startBroker } from './brokers/index.ts'
import type { Stormed, StormOrder } from './generator/storm.ts'
import { count, figure } from './report.ts'
import { generate } from './run.ts'
import { completeSpec, type Latency, type Target } from './spec.ts'

interface Load {
  seconds: number
  rounds: number
  cold?: boolean
  /** Quotas of the noisy tenant. */
  messages: number
  connects: number
}

/** Clients of the noisy tenant that connect again as soon as they are refused. */
const stormingClients = 500
/** Before each window: the noisy clients have begun by then, and have used what their tenant had saved up. */
const leadSeconds = 3
const goalRatio = 1.25
const storm = fileURLToPath(new URL('./generator/storm.js', import.meta.url))

export function isolationCommand(program: Command): void {
  const number = (text: string) => Number(text)
  program
    .command('isolation')
    .description('latency of one tenant while another one floods or storms with connects, above its quotas')
    .option('--seconds <n>', 'measured window of each run', number, 4)
    .option('--rounds <n>', 'of each; the median counts', number, 5)
    .option('--messages <n>', 'that the noisy tenant may publish a second', number, 10_000)
    .option('--connects <n>', 'that it may make a second', number, 100)
    .option('--cold', 'on a broker that has just started, and compiles its code on the same core meanwhile')
    .action(async (load: Load) => void process.stdout.write(`${await measure(load)}\n`))
}

async function measure(load: Load): Promise<string> {
  const set = [
    `tenants.noisy.inboundMessagesPerSecondMax=${load.messages}`,
    `tenants.noisy.connectsPerSecondMax=${load.connects}`,
  ]
  const broker = await startBroker({
    ...{ name: 'flockmq', host: '127.0.0.1', port: 0, pid: 0, apiPort: 0, mosquittoConf: [], set },
  })
  try {
    if (!load.cold) await warmUp(broker, load)
    const found = { alone: [] as Latency[], flood: [] as Latency[], storm: [] as Latency[] }
    let flooded = 0
    let connects = ''
    for (let round = 0; round < load.rounds; round++) {
      found.alone.push(await quiet(broker, load))
      const flood = generate(
        broker,
        completeSpec('pairs', { tenant: 'noisy', seconds: load.seconds + leadSeconds }),
        () => {},
        {
          yields: true,
        },
      )
      found.flood.push(await quiet(broker, load))
      flooded = (await flood).receivedPerSecond
      const endStorm = startStorm(broker.target, 'noisy')
      found.storm.push(await quiet(broker, load))
      connects = await endStorm()
    }
    const alone = median(found.alone)
    return [
      line('alone', found.alone, alone, ''),
      line('beside a flood', found.flood, alone, `${count(flooded)} messages/s got through`),
      line('beside a storm', found.storm, alone, connects),
    ].join('\n')
  } finally {
    await broker.stop()
  }
}

/** A tenant without limits does for some seconds what the noisy one will do. */
async function warmUp(broker: Broker, load: Load): Promise<void> {
  await generate(broker, completeSpec('pairs', { tenant: 'warm', seconds: 2 }), () => {})
  const endStorm = startStorm(broker.target, 'warm')
  await quiet(broker, load)
  await endStorm()
}

/** Sleeps between messages, as all do that are not on the `one` node: the noisy clients have only what is left of its core. */
async function quiet(broker: Broker, { seconds }: Load): Promise<Latency> {
  const spec = completeSpec('latency', {
    tenant: 'quiet',
    connections: 10,
    rate: 1_000,
    seconds,
    warmup: leadSeconds,
    placing: 'spread',
  })
  return (await generate(broker, spec, () => {})).latency!
}

function median(found: readonly Latency[]): Latency {
  return found.toSorted((a, b) => a.p99 - b.p99)[found.length >> 1]!
}

function line(what: string, rounds: readonly Latency[], alone: Latency, more: string): string {
  const { p50, p99 } = median(rounds)
  const each = rounds.map((round) => figure(round.p99 / 1000)).join(' ')
  const ratio = p99 / alone.p99
  const verdict =
    what === 'alone' ? '' : `, ${figure(ratio)} of alone: ${ratio <= goalRatio ? 'met' : 'missed'}; ${more}`
  return `${what.padEnd(14)} p50 ${figure(p50 / 1000)} ms, p99 ${figure(p99 / 1000)} ms (${each})${verdict}`
}

/** Clients that connect, and connect again, whatever they are told. */
function startStorm(target: Target, tenant: string): () => Promise<string> {
  const child = startPinned(generatorCore, process.execPath, [storm], { ipc: true, yields: true })
  child.process.send({ target, username: `${tenant}/bench`, clients: stormingClients } satisfies StormOrder)
  return async () => {
    const told = once(child.process, 'message')
    child.process.send('end')
    const [{ acceptedPerSecond, refusedPerSecond }] = (await told) as [Stormed]
    await child.stop()
    return `${count(acceptedPerSecond)} connects/s accepted, ${count(refusedPerSecond)} refused`
  }
}
