/**
 * The `overhead` benchmark: the throughput of `pairs` with and without quotas, events and scrapes, in alternating runs.
 */
import type { Command } from 'commander'
import { completeSpec, type Measured } from '../../src/loadgen/spec.ts'
import { type Broker, startBroker } from '../harness/brokers/index.ts'
import { count, formatNumber, table } from '../harness/report.ts'
import { generate } from '../harness/scenarios/run.ts'

interface Load {
  seconds: number
  rounds: number
}

/** The largest acceptable loss of throughput. */
const goalShare = 0.05
const scrapeEveryMs = 1_000
/** Settings that enable quotas too high to be reached, and a log sink for client events and dropped messages. */
const WATCHED = [
  'tenants.bench.inboundMessagesPerSecondMax=1000000000',
  'tenants.bench.inboundBytesPerSecondMax=1000000000000',
  'tenants.bench.transientFanoutBytesPerSecondMax=1000000000000',
  'tenants.bench.connectsPerSecondMax=1000000',
  'tenants.bench.transientSubscriptionsMax=1000000',
  'plugins.sinks.all.type=log',
  'plugins.sinks.all.types=["client.*","message.dropped"]',
]

export function overheadCommand(program: Command): void {
  program
    .command('overhead')
    .description('compare QoS 0 throughput with and without quotas, event logging and one scrape per second')
    .option('--seconds <n>', 'duration of each measurement', Number, 3)
    .option('--rounds <n>', 'runs per configuration; the median is reported', Number, 5)
    .action(async (load: Load) => void process.stdout.write(`${await measure(load)}\n`))
}

async function measure(load: Load): Promise<string> {
  const plain: Measured[] = []
  const watched: Measured[] = []
  for (let round = 0; round < load.rounds; round++) {
    plain.push(await run([], load))
    watched.push(await run(WATCHED, load))
  }
  const row = (name: string, runs: readonly Measured[]) => [
    name,
    count(median(runs.map(({ receivedPerSecond }) => receivedPerSecond))),
    formatNumber(median(runs.map(({ cpuMicrosPerMessage }) => cpuMicrosPerMessage ?? 0))),
  ]
  const pairs = plain.map(({ receivedPerSecond }, i) => 1 - watched[i]!.receivedPerSecond / receivedPerSecond)
  const cost = median(pairs)
  const verdict = `throughput is ${formatNumber(cost * 100)} % lower (median of ${load.rounds}); goal at most ${goalShare * 100} %`
  const rows = [row('without', plain), row('with all', watched)]
  return `${table(['', 'msg/s', 'CPU us'], rows)}\n${verdict}: ${cost <= goalShare ? 'met' : 'missed'}`
}

async function run(set: string[], { seconds }: Load): Promise<Measured> {
  const broker = await startBroker({
    name: 'flockmq',
    host: '127.0.0.1',
    port: 0,
    pid: 0,
    apiPort: 0,
    mosquittoConf: [],
    set,
  })
  const scrapes = set.length > 0 ? setInterval(() => scrape(broker).catch(() => {}), scrapeEveryMs) : undefined
  try {
    return await generate(broker, completeSpec('pairs', { tenant: 'bench', seconds }), () => {})
  } finally {
    clearInterval(scrapes)
    await broker.stop()
  }
}

async function scrape({ target }: Broker): Promise<void> {
  const answer = await fetch(`http://${target.host}:${target.apiPort}/metrics`)
  await answer.arrayBuffer()
}

function median(values: readonly number[]): number {
  return values.toSorted((a, b) => a - b)[values.length >> 1]!
}
