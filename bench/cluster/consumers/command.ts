/** The `consumers` benchmark: what ordinary consumers receive from nodes with realistic links and disks. */

import { writeFileSync } from 'node:fs'
import { type Command, Option } from 'commander'
import { setOnLost } from '../../../src/loadgen/link.ts'
import { integerFrom } from '../../harness/arguments.ts'
import { formatNumber, medianOf } from '../../harness/report.ts'
import { CASES, type Case, type Load, type Metrics, RATE } from './cases.ts'
import { Cloud, type Site, startMosquitto, startSingleNode } from './sites.ts'
import { Trial } from './trial.ts'

const BROKERS = ['mosquitto', 'baseline', 'flockmq'] as const
type Broker = (typeof BROKERS)[number]

interface Given extends Load {
  brokers?: Broker[]
  baseline?: string
  apart?: number
  rounds: number
  set: string[]
  nodeOption: string[]
  logs?: boolean
  json?: string
}

interface Outcome {
  metrics: Metrics
  /** An error, or a reason to distrust the metrics. */
  note?: string
}

interface Result extends Outcome {
  name: string
  broker: Broker
}

const DEFAULT_CASES = [
  ...['steady', 'drain', 'drain-group', 'drain-1', 'forget', 'workers', 'hang', 'ping'],
  ...['pause', 'pause-group', 'far', 'far-large'],
]

export function consumersCommand(program: Command): void {
  const cases = Object.entries(CASES).map(
    ([name, { about, apartMs }]) => `  ${name.padEnd(22)} ${about} (${apartMs ? `${apartMs} ms apart` : 'one node'})`,
  )
  program
    .command('consumers')
    .description('consumers with small windows, pauses and late acknowledgements, on nodes with slow links and disks')
    .argument('[case...]', 'names from the list below; a final * matches any ending', DEFAULT_CASES)
    .addOption(new Option('--brokers <names...>', 'brokers to measure (default: all)').choices(BROKERS))
    .option('--baseline <directory>', 'also measure the FlockMQ built in this checkout')
    .option('--apart <ms>', 'round-trip time between the three nodes; 0 for one node on loopback', integerFrom(0))
    .option('--rate <n>', 'messages per second', integerFrom(1))
    .option('--seconds <n>', 'duration of the load; for a drain, the longest wait', integerFrom(1))
    .option('--messages <n>', 'queued messages', integerFrom(1))
    .option('--rounds <n>', 'runs per case and broker', integerFrom(1), 1)
    .option('--set <key=value...>', 'FlockMQ settings', [])
    .option('--node-option <option...>', 'options for Node.js, as in --node-option=--perf-basic-prof', [])
    .option('--logs', "print the end of each node's log")
    .option('--json <file>', 'write the results as JSON')
    .addHelpText('after', `\nCases:\n${cases.join('\n')}`)
    .action(async (patterns: string[], given: Given) => {
      const names = patterns.flatMap(casesMatching)
      const brokers = given.brokers ?? BROKERS.filter((name) => name !== 'baseline' || given.baseline !== undefined)
      if (brokers.includes('baseline') && given.baseline === undefined)
        throw new Error('The broker "baseline" needs --baseline')
      // The clients reconnect.
      setOnLost(() => {})
      const results: Result[] = []
      for (const broker of BROKERS) if (brokers.includes(broker)) await measure(broker, names, given, results)
      if (given.json !== undefined) writeFileSync(given.json, `${JSON.stringify(results, null, 2)}\n`)
    })
}

/** Runs the cases, and prints and appends their results. Consecutive runs share their nodes unless one is killed. */
async function measure(broker: Broker, names: string[], given: Given, results: Result[]): Promise<void> {
  const apartMsOf = (name: string) => (broker === 'mosquitto' ? 0 : (given.apart ?? CASES[name]!.apartMs))
  const runs = names
    .filter((name) => CASES[name]!.victim === undefined || apartMsOf(name) > 0)
    .flatMap((name) => Array<string>(given.rounds).fill(name))
  let site: Site | undefined
  for (const [index, name] of runs.entries()) {
    site ??= await startSite(broker, apartMsOf(name), given)
    const outcome = await runCase(CASES[name]!, site, `run${index}`, given).catch((error: Error) => {
      process.exitCode = 1
      return { metrics: {}, note: `failed: ${error.message}` }
    })
    results.push({ name, broker, ...outcome })
    process.stdout.write(`${describe(results.at(-1)!, results)}\n`)
    const next = runs[index + 1]
    if (next !== undefined && apartMsOf(next) === apartMsOf(name) && CASES[name]!.victim === undefined) continue
    if (given.logs) process.stderr.write(site.logs())
    await site.stop()
    site = undefined
  }
}

function startSite(broker: Broker, apartMs: number, { baseline, set, nodeOption }: Given): Promise<Site> {
  if (broker === 'mosquitto') return startMosquitto()
  const build = { checkout: broker === 'baseline' ? baseline : undefined, set, nodeOptions: nodeOption }
  return apartMs === 0 ? startSingleNode(build) : Cloud.start(build, apartMs)
}

async function runCase(selected: Case, site: Site, name: string, load: Load): Promise<Outcome> {
  const trial = new Trial(site, name, selected)
  try {
    const measured = await selected.run(trial, load)
    const { acknowledged, missing, duplicated } = trial.ledger
    const metrics = { ...measured, acknowledged, [trial.isSettled ? 'lost' : 'not awaited']: missing, duplicated }
    const isOnLeader = site instanceof Cloud && (await site.isOnLeader(trial.subscription))
    return isOnLeader ? { metrics, note: "the consumer's node became the leader" } : { metrics }
  } finally {
    await trial.stop()
  }
}

function describe({ name, broker, metrics, note }: Result, all: readonly Result[]): string {
  const references = all.filter((other) => other.name === name && other.broker === 'mosquitto' && RATE in other.metrics)
  const reference = broker === 'mosquitto' ? NaN : medianOf(references.map((other) => other.metrics[RATE]!))
  const parts = Object.entries(metrics).map(([label, value]) => {
    const ratio = label === RATE && reference > 0 ? ` (${(value / reference).toFixed(2)} of Mosquitto)` : ''
    return `${formatNumber(value)} ${label}${ratio}`
  })
  return `${name.padEnd(22)} ${broker.padEnd(10)} ${[...parts, ...(note ? [note] : [])].join(', ')}`
}

function casesMatching(pattern: string): string[] {
  const matches = (name: string) => (pattern.endsWith('*') ? name.startsWith(pattern.slice(0, -1)) : name === pattern)
  const names = Object.keys(CASES).filter(matches)
  if (names.length === 0) throw new Error(`Unknown case "${pattern}": "consumers --help" lists the cases`)
  return names
}
