/** The `requests` benchmark: what coming, going and lone requests cost a cluster of three. */
import { randomUUID } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { Argument, type Command, Option } from 'commander'
import { setOnLost } from '../../../src/loadgen/link.ts'
import { integerFrom } from '../../harness/arguments.ts'
import { formatNumber, medianOf, table } from '../../harness/report.ts'
import { CASES, type Case, type Outcome, runRequests, untilServing } from './cases.ts'
import { type Counts, countDuring, perRequest } from './counters.ts'
import { type Site, startFlockmq, startNats } from './sites.ts'

const BROKERS = ['flockmq', 'baseline', 'nats'] as const
type Broker = (typeof BROKERS)[number]

interface Given {
  brokers?: Broker[]
  baseline?: string
  requests?: number
  atOnce?: number
  gapMs?: number
  qos: '0' | '1'
  idleSeconds: number
  rounds: number
  set: string[]
  nodeOption: string[]
  json?: string
}

/** The time for the work that follows a response, such as removing the routes of a client that has left. */
const SETTLE_MS = 1_500
/** A range sends heartbeats for 5 s after its last request, and idling begins only then. */
const QUIESCE_MS = 6_000

export function requestsCommand(program: Command): void {
  const names = Object.keys(CASES)
  const cases = Object.entries(CASES).map(([name, { about }]) => `  ${name.padEnd(10)} ${about}`)
  program
    .command('requests')
    .description('CPU, waiting time, Raft entries, hops, wake-ups, system calls and syncs per request, on three nodes')
    .addArgument(new Argument('[case...]').choices(names).default(['app', 'return', 'publish', 'subscribe']))
    .addOption(new Option('--brokers <names...>', 'brokers to measure (default: the FlockMQ builds)').choices(BROKERS))
    .option('--baseline <directory>', 'also measure the FlockMQ built in this checkout, in alternation')
    .option('--requests <n>', 'measured requests', integerFrom(1))
    .option('--at-once <n>', 'concurrent requests in "app" and "return"', integerFrom(1))
    .option('--gap-ms <n>', 'time between the starts of lone requests', integerFrom(0))
    .addOption(new Option('--qos <n>', 'QoS of the subscriptions of clean sessions').choices(['0', '1']).default('0'))
    .option('--idle-seconds <n>', 'time for which idling is measured', integerFrom(1), 8)
    .option('--rounds <n>', 'runs per case and broker; the median is reported', integerFrom(1), 1)
    .option('--set <key=value...>', 'FlockMQ settings', [])
    .option('--node-option <option...>', 'options for Node.js, as in --node-option=--cpu-prof', [])
    .option('--json <file>', 'write the results of every run as JSON')
    .addHelpText('after', `\nCases:\n${cases.join('\n')}`)
    .action(async (selected: string[], given: Given) => {
      const brokers: Broker[] = given.brokers ?? (given.baseline === undefined ? ['flockmq'] : ['flockmq', 'baseline'])
      if (brokers.includes('baseline') && given.baseline === undefined)
        throw new Error('The broker "baseline" needs --baseline')
      const results: Record<string, unknown> = {}
      for (const name of selected) results[name] = await compare(name, brokers, given)
      if (given.json !== undefined) writeFileSync(given.json, `${JSON.stringify(results, null, 2)}\n`)
    })
}

/** Runs one case on the brokers in alternation, prints the medians, and returns the runs. */
async function compare(name: string, brokers: readonly Broker[], given: Given) {
  const results = brokers.map((broker) => ({ broker, runs: [] as Counts[] }))
  for (let round = 1; round <= given.rounds; round++) {
    for (const { broker, runs } of results) {
      process.stderr.write(`${round}/${given.rounds} ${name} ${broker}\n`)
      try {
        runs.push(await measure(CASES[name]!, broker, given))
      } catch (error) {
        process.exitCode = 1
        process.stderr.write(`failed: ${(error as Error).message}\n`)
      }
    }
  }
  const rows = Object.keys(results.flatMap(({ runs }) => runs)[0] ?? {}).map((label) => {
    const medians = results.map(({ runs }) => medianOf(runs.map((run) => run[label]!)))
    return [label, ...medians.map((value) => (Number.isNaN(value) ? '' : formatNumber(value)))]
  })
  process.stdout.write(`${table([`${name}, per request`, ...brokers], rows)}\n\n`)
  return results
}

async function measure(selected: Case, broker: Broker, given: Given): Promise<Counts> {
  const checkout = broker === 'baseline' ? given.baseline : undefined
  const set = [...(selected.hasSecret ? [`cluster.secret=${randomUUID()}`] : []), ...given.set]
  const site = await (broker === 'nats' ? startNats() : startFlockmq({ checkout, set, nodeOptions: given.nodeOption }))
  const failure = new Promise<never>((_, reject) => setOnLost(reject))
  try {
    return await Promise.race([run(selected, site, given), failure])
  } finally {
    setOnLost(() => {})
    await site.stop()
    // The clients must notice the end before the next run watches for lost connections.
    await delay(SETTLE_MS)
  }
}

async function run(selected: Case, site: Site, given: Given): Promise<Counts> {
  const { requests = selected.requests, atOnce = selected.atOnce, gapMs = selected.gapMs } = given
  const load = { requests, atOnce: selected.atOnce === 1 ? 1 : atOnce, gapMs }
  await untilServing(site)
  // The first scrape loads code.
  await site.scrape()
  process.stderr.write('  warming up\n')
  const request = await selected.prepare(site, load, given.qos === '0' ? 0 : 1)
  await delay(SETTLE_MS)
  process.stderr.write('  measuring\n')
  // The median second is typical only if every second has the same number of requests.
  const isSteady = gapMs > 0 && 1_000 % gapMs === 0
  let allMs = 0
  let outcome: Outcome = { waits: [], retries: 0 }
  const busy = await countDuring(site, isSteady ? 'median second' : 'mean', async () => {
    const beganMs = performance.now()
    outcome = await runRequests(load, request)
    allMs = performance.now() - beganMs
    if (!isSteady) await delay(SETTLE_MS)
  })
  await delay(QUIESCE_MS)
  const idle = await countDuring(site, 'median second', () => delay(given.idleSeconds * 1_000))
  return {
    ...perRequest(busy, idle, requests),
    retries: outcome.retries / requests,
    'wait p50 ms': medianOf(outcome.waits),
    'seconds for all': allMs / 1_000,
  }
}
