/** The `bystander` benchmark: what a quiet tenant notices while another one runs heavy jobs on the same node. */
import { setTimeout as delay } from 'node:timers/promises'
import { Argument, type Command } from 'commander'
import { setOnLost } from '../../../src/loadgen/link.ts'
import { positive } from '../../harness/arguments.ts'
import { LOCAL_BROKER, startBroker } from '../../harness/brokers/index.ts'
import { tlsListener } from '../../harness/brokers/tls.ts'
import { formatNumber, medianOf, table } from '../../harness/report.ts'
import { connect, JOBS, type JobName, type Site } from './jobs.ts'

interface Options {
  connections: number
  checkout?: string
  set: string[]
}

const PROBE_INTERVAL_MS = 20

export function bystanderCommand(program: Command): void {
  const names = Object.keys(JOBS) as JobName[]
  program
    .command('bystander')
    .description("time one tenant's retained publishes during another tenant's heavy jobs, and count its disconnects")
    .addArgument(new Argument('[jobs...]', 'what the other tenant does').choices(names).default(names))
    .option('--connections <n>', 'TLS clients that disconnect together', positive, 15_000)
    .option('--checkout <directory>', 'run the FlockMQ that is built in this checkout')
    .option('--set <key=value>', 'FlockMQ setting (repeatable)', (one, all: string[]) => [...all, one], [])
    .action(async (chosen: JobName[], options: Options) => {
      const rows: string[][] = []
      for (const name of chosen) rows.push([name, ...(await measure(name, options))])
      const head = ['job', 'job s', 'publishes', 'median ms', 'max ms', 'failed', 'disconnected']
      process.stdout.write(`${table(head, rows)}\n`)
    })
}

async function measure(name: JobName, { connections, checkout, set }: Options): Promise<string[]> {
  const secure = await tlsListener()
  // An older checkout must close the TLS sockets on its own event loop too.
  const settings = [...secure.set, ...set]
  const broker = await startBroker({ ...LOCAL_BROKER, name: 'flockmq', set: settings, checkout })
  const site: Site = { target: broker.target, tlsPort: secure.port, connections, checkout, stops: [] }
  let lost = 0
  setOnLost(() => lost++)
  try {
    const quiet = await connect(site, { clientId: 'quiet', username: 'quiet/probe', clean: false, keepalive: 5 })
    // Each publish then writes to both `retain` and `inbox`.
    await quiet.subscribeAsync('state', { qos: 1 })
    const run = await JOBS[name](site)
    const beganMs = performance.now()
    let seconds = 0
    const job = run().finally(() => {
      seconds = (performance.now() - beganMs) / 1_000
    })
    const latenciesMs: number[] = []
    let failed = 0
    const probe = async () => {
      const closed = new Promise<void>((resolve) => quiet.once('close', resolve))
      for (; seconds === 0 && quiet.connected; await delay(PROBE_INTERVAL_MS)) {
        const sentMs = performance.now()
        await Promise.race([quiet.publishAsync('state', 'on', { qos: 1, retain: true }).catch(() => failed++), closed])
        latenciesMs.push(performance.now() - sentMs)
      }
    }
    await Promise.all([job, probe()])
    const times = [medianOf(latenciesMs), Math.max(...latenciesMs)].map(formatNumber)
    return [
      formatNumber(seconds),
      String(latenciesMs.length),
      ...times,
      String(failed),
      String(lost + (quiet.connected ? 0 : 1)),
    ]
  } finally {
    if (lost > 0) process.stderr.write(broker.output())
    await Promise.all(site.stops.map((stop) => stop()))
    await broker.stop()
  }
}
