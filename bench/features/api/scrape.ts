/**
 * The `api-metrics` benchmark: the time to scrape a node with many tenants, and the effect of scrapes on message
 * latency.
 */

import { setTimeout as delay } from 'node:timers/promises'
import type { Command } from 'commander'
import { connectAsync, type MqttClient } from 'mqtt'
import { clockMicros, LatencyRecorder } from '../../../src/loadgen/latency.ts'
import type { Latency, Target } from '../../../src/loadgen/spec.ts'
import { startBroker } from '../../harness/brokers/index.ts'
import { keepAwake } from '../../harness/child.ts'
import { latencyOf, Probe } from '../../harness/clients/probe.ts'
import { getPage } from '../../harness/http.ts'
import { count, formatNumber, table } from '../../harness/report.ts'

interface Load {
  tenants: number
  seconds: number
  /** Interval between scrapes, in ms. */
  every: number
  set: string[]
}

/** Target for the slowest scrape. */
const goalMs = 200
const concurrency = 32

export function scrapeCommand(program: Command): void {
  program
    .command('api-metrics')
    .description('measure scrapes of a node with many tenants, and their effect on message latency')
    .option('--tenants <n>', 'tenants, each with one client that has published and received', Number, 1_000)
    .option('--seconds <n>', 'duration of each phase: warm-up, without scrapes, with scrapes', Number, 8)
    .option('--every <ms>', 'interval between scrapes', Number, 250)
    .option('--set <key=value>', 'FlockMQ setting (repeatable)', (value, all: string[]) => [...all, value], [])
    .action(async (load: Load) => void process.stdout.write(`${await measure(load)}\n`))
}

async function measure(load: Load): Promise<string> {
  const broker = await startBroker({
    name: 'flockmq',
    host: '127.0.0.1',
    port: 0,
    pid: 0,
    apiPort: 0,
    mosquittoConf: [],
    set: load.set,
    first: true,
  })
  const clients: MqttClient[] = []
  const letSleep = keepAwake()
  let probe: Probe | null = null
  try {
    await fill(broker.target, load.tenants, clients)
    probe = await Probe.start(broker.target)
    await scrapeUntil(broker.target, load.every, probe.measure(load.seconds))
    const calm = latencyOf(await probe.measure(load.seconds))!
    const busy = probe.measure(load.seconds).then((seconds) => latencyOf(seconds)!)
    const scrapes = await scrapeUntil(broker.target, load.every, busy)
    const text = String(await getPage(urlOf(broker.target)))
    const row = (name: string, latency: Latency) => {
      return [name, ...[latency.p50, latency.p99, latency.max].map((micros) => formatNumber(micros / 1000))]
    }
    const rows = [row('scrape', scrapes), row('message, no scrapes', calm), row('message, scrapes', await busy)]
    const verdict = `${count(text.split('\n').length)} lines; a scrape within ${goalMs} ms: ${scrapes.max <= goalMs * 1000 ? 'met' : 'missed'}`
    return `${table(['ms', 'p50', 'p99', 'max'], rows)}\n${verdict}`
  } finally {
    await probe?.stop()
    for (const client of clients) client.end(true)
    await Promise.all([broker.stop(), letSleep()])
  }
}

/** Connects one client per tenant. Each sends itself a message at every QoS. */
async function fill({ host, port }: Target, tenants: number, clients: MqttClient[]): Promise<void> {
  let next = 0
  const worker = async () => {
    while (next < tenants) {
      const client = await connectAsync(`mqtt://${host}:${port}`, { username: `tenant-${next++}/u`, keepalive: 0 })
      clients.push(client)
      await client.subscribeAsync('bench/#', { qos: 2 })
      for (const qos of [0, 1, 2] as const) await client.publishAsync('bench/own', 'x', { qos })
    }
  }
  await Promise.all(Array.from({ length: concurrency }, worker))
}

/** Scrapes `every` ms apart until `until` has settled. */
async function scrapeUntil(target: Target, every: number, until: Promise<unknown>): Promise<Latency> {
  const latency = new LatencyRecorder()
  const ended = until.then(() => true)
  do {
    const sentAt = clockMicros()
    await getPage(urlOf(target))
    latency.record(sentAt, clockMicros())
  } while (!(await Promise.race([ended, delay(every, false)])))
  return latency.summary()!
}

const urlOf = ({ host, apiPort }: Target) => `http://${host}:${apiPort}/metrics`
