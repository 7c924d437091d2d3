/**
 * The `rules` benchmark. One broker has rules and another has none, and they take turns under the same load. Every goal
 * is a ratio of medians within one run, so the speed of the machine cancels out.
 */
import { once } from 'node:events'
import { fileURLToPath } from 'node:url'
import { type Command, Option } from 'commander'
import { completeSpec, type Target } from '../../../src/loadgen/spec.ts'
import { positive } from '../../harness/arguments.ts'
import { type Broker, LOCAL_BROKER, startBroker } from '../../harness/brokers/index.ts'
import { generatorCore, moveToGeneratorCore, startPinned } from '../../harness/child.ts'
import { accounting, count, formatNumber, medianOf, table } from '../../harness/report.ts'
import { generate } from '../../harness/scenarios/run.ts'
import { log, verdict } from '../stream/load.ts'
import { saveRules } from './api.ts'
import { runSensors, type Sample, type SensorLoad } from './sensors.ts'

const PARTS = ['unmatched', 'rewrite', 'hot'] as const

interface Load {
  parts: (typeof PARTS)[number][]
  rounds: number
  seconds: number
  sensors: number
  baseline?: string
  set: string[]
}

interface Brokers {
  ruled: Target
  plain: Target
  baseline: Target | undefined
}

/** One side of a comparison. The side with rules must reach `goal` times its rate. */
interface Side {
  name: string
  goal?: number
  run(): Promise<Sample>
}

const LEGACY = { name: 'legacy', filter: 'old/+/+/data', set: { topic: 'site/{topic[2]}/{topic[1]}/state' } }
const HOT = {
  name: 'hot',
  filter: 'site/+/+/state',
  when: 'payload.temp > 30',
  publish: { topic: 'alerts/{topic[2]}', payload: "{'celsius': payload.temp, 'at': time}" },
}
const STAMP = { name: 'stamp', filter: 'site/#', set: { userProperties: { sender: '{clientId}' } } }
const GOALS = { unmatched: 0.95, rewrite: 0.5, hot: 2 }
const IN_FLIGHT = 64
/** Each measurement follows a warm-up of this share of its duration. */
const WARMUP_SHARE = 1 / 3
const ALERTER = fileURLToPath(new URL('./alerter.ts', import.meta.url))

export function rulesCommand(program: Command): void {
  program
    .command('rules')
    .description('measure topics that match no rule, a rewrite, and an alert by a rule against one by a client')
    .addOption(new Option('--parts <names...>', 'parts to run').choices(PARTS).default(PARTS))
    .option('--rounds <n>', 'runs per side, after one that is discarded; the median is reported', positive, 3)
    .option('--seconds <n>', 'duration of each measurement', Number, 1.5)
    .option('--sensors <n>', 'publishers, each with one subscriber', positive, 50)
    .option('--baseline <directory>', 'also compare unmatched topics with this checkout of a built FlockMQ')
    .option('--set <key=value>', 'FlockMQ setting (repeatable)', (one, all: string[]) => [...all, one], [])
    .action(async (load: Load) => void process.stdout.write(`${await measure(load)}\n`))
}

async function measure(load: Load): Promise<string> {
  const started: Broker[] = []
  const start = async (checkout?: string) => {
    started.push(await startBroker({ ...LOCAL_BROKER, name: 'flockmq', set: load.set, checkout }))
    return started.at(-1)!.target
  }
  try {
    const [ruled, plain] = [await start(), await start()]
    const brokers = { ruled, plain, baseline: load.baseline === undefined ? undefined : await start(load.baseline) }
    const rows: string[][] = []
    for (const part of PARTS.filter((each) => load.parts.includes(each))) {
      rows.push(...(await { unmatched, rewrite, hot }[part](brokers, load)))
    }
    return table(['', 'messages/s', 'broker CPU, us/message', 'with rules / this', 'goal'], rows)
  } finally {
    await Promise.all(started.map((broker) => broker.stop()))
  }
}

async function unmatched({ ruled, plain, baseline }: Brokers, load: Load): Promise<string[][]> {
  await setRules(ruled, [LEGACY, STAMP, HOT])
  const rows: string[][] = []
  for (const qos of [0, 1] as const) {
    const spec = completeSpec('pairs', { qos, connections: load.sensors, ...timesOf(load) })
    const side = (name: string, target: Target): Side => ({
      name: `QoS ${qos}, ${name}`,
      goal: GOALS.unmatched,
      run: async () => {
        const measured = await generate({ target }, spec, () => {})
        if (measured.lost + measured.duplicated + measured.outOfOrder > 0) throw new Error(accounting(measured))
        return { perSecond: measured.receivedPerSecond, cpuMicros: measured.cpuMicrosPerMessage ?? Number.NaN }
      },
    })
    const others = [side('no rules', plain), ...(baseline ? [side('baseline', baseline)] : [])]
    rows.push(...(await compare([side('rules that do not match', ruled), ...others], load)))
  }
  return rows
}

async function rewrite({ ruled, plain }: Brokers, load: Load): Promise<string[][]> {
  await setRules(ruled, [LEGACY])
  const direct = sensorLoad(load, 'readings')
  const legacy = { ...direct, topic: (sensor: string) => `old/${sensor}/a/data` }
  const sides = [
    { name: 'QoS 1, topic rewritten', run: () => runSensors(ruled, legacy) },
    { name: 'QoS 1, topic unchanged', run: () => runSensors(plain, direct), goal: GOALS.rewrite },
  ]
  return await compare(sides, load)
}

async function hot({ ruled, plain }: Brokers, load: Load): Promise<string[][]> {
  await setRules(ruled, [HOT])
  const busy = sensorLoad(load, 'alerts')
  const single = { ...busy, sensors: 1, inFlight: 2, warmup: busy.warmup / 3, seconds: busy.seconds / 3 }
  const sides = (name: string, each: SensorLoad): Side[] => [
    { name: `${name} by the rule`, run: () => runSensors(ruled, each) },
    { name: `${name} by mqtt.js`, run: () => runSensors(plain, each), goal: GOALS.hot },
  ]
  const alerter = startPinned(generatorCore, process.execPath, [ALERTER, `mqtt://${plain.host}:${plain.port}`], {
    ipc: true,
  })
  try {
    const [event] = await Promise.race([once(alerter.process, 'message'), once(alerter.process, 'exit')])
    if (event !== 'subscribed') throw new Error(`The mqtt.js client stopped: ${alerter.output()}`)
    return [
      ...(await compare(sides('alerts', busy), load)),
      ...(await compare(sides('one alert at a time', single), load)),
    ]
  } finally {
    await alerter.stop()
  }
}

/** Runs the sides in alternation, and returns their rows. The first side is the one with rules. */
async function compare(sides: readonly Side[], { rounds }: Load): Promise<string[][]> {
  const samples = sides.map((): Sample[] => [])
  for (let round = 0; round <= rounds; round++) {
    for (const [at, { name, run }] of sides.entries()) {
      const sample = await run()
      log(`${round === 0 ? 'warm-up' : `${round}/${rounds}`} ${name}: ${count(sample.perSecond)} messages/s`)
      if (round > 0) samples[at]!.push(sample)
    }
  }
  const median = (at: number, key: keyof Sample) => medianOf(samples[at]!.map((sample) => sample[key]))
  return sides.map(({ name, goal }, at) => [
    name,
    count(median(at, 'perSecond')),
    formatNumber(median(at, 'cpuMicros')),
    ...(at === 0 ? [] : verdict(median(0, 'perSecond') / median(at, 'perSecond'), '>=', goal!)),
  ])
}

function sensorLoad(load: Load, expects: SensorLoad['expects']): SensorLoad {
  // The sensors run in this process.
  moveToGeneratorCore(process.pid)
  const topic = (sensor: string) => `site/a/${sensor}/state`
  return { sensors: load.sensors, inFlight: IN_FLIGHT, topic, expects, ...timesOf(load) }
}

function timesOf({ seconds }: Load): { seconds: number; warmup: number } {
  return { seconds, warmup: seconds * WARMUP_SHARE }
}

function setRules({ host, apiPort }: Target, rules: readonly object[]): Promise<void> {
  return saveRules({ url: `http://${host}:${apiPort}` }, rules)
}
