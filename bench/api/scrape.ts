/** `api-metrics`: scrapes of one node with many tenants, and what messages notice of them. */

import type { Command } from 'commander'
import { connectAsync, type MqttClient } from 'mqtt'
import { startBroker } from '../brokers/index.ts'
import { clockMicros, LatencyRecorder } from '../generator/latency.ts'
import { getPage } from '../http.ts'
import { count, figure, table } from '../report.ts'
import type { Target } from '../spec.ts'

interface Load {
  tenants: number
  seconds: number
  /** Between two scrapes, ms. */
  every: number
  set: string[]
}

/** The longest that a scrape is to take, ms. */
const goalMs = 200
const underWay = 32
/** Between two messages, ms. */
const messageEveryMs = 2

export function scrapeCommand(program: Command): void {
  program
    .command('api-metrics')
    .description('scrapes of a node with many tenants, and the latency of messages meanwhile')
    .option('--tenants <n>', 'each with a client that has published and received', Number, 1_000)
    .option('--seconds <n>', 'without scrapes, and then with them', Number, 5)
    .option('--every <ms>', 'between two scrapes', Number, 250)
    .option('--set <key=value>', 'setting of FlockMQ, may be repeated', (value, all: string[]) => [...all, value], [])
    .action(async (load: Load) => void process.stdout.write(`${await measure(load)}\n`))
}

async function measure(load: Load): Promise<string> {
  const broker = await startBroker({
    ...{ name: 'flockmq', host: '127.0.0.1', port: 0, pid: 0, apiPort: 0, mosquittoConf: [], set: load.set },
  })
  const clients: MqttClient[] = []
  try {
    await fill(broker.target, load.tenants, clients)
    const calm = await deliver(clients[0]!, load.seconds)
    const scrapes = new LatencyRecorder()
    const busy = await deliver(clients[0]!, load.seconds, () => scrape(broker.target, scrapes), load.every)
    const text = String(await getPage(urlOf(broker.target)))
    const { p50, p99, max } = scrapes.summary()!
    const row = (name: string, latency: { p50: number; p99: number; max: number }) => {
      return [name, ...[latency.p50, latency.p99, latency.max].map((micros) => figure(micros / 1000))]
    }
    const rows = [row('scrape', { p50, p99, max }), row('message, no scrapes', calm), row('message, scrapes', busy)]
    const verdict = `${count(text.split('\n').length)} lines; a scrape within ${goalMs} ms: ${max <= goalMs * 1000 ? 'met' : 'missed'}`
    return `${table(['ms', 'p50', 'p99', 'max'], rows)}\n${verdict}`
  } finally {
    for (const client of clients) client.end(true)
    await broker.stop()
  }
}

/** A client of each tenant, which has sent itself a message of each QoS. */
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
  await Promise.all(Array.from({ length: underWay }, worker))
}

/** From publish to arrival of steady messages of one client; `scrape` is called `everyMs` apart meanwhile. */
async function deliver(client: MqttClient, seconds: number, scrape?: () => Promise<void>, everyMs = 0) {
  const latency = new LatencyRecorder()
  client.removeAllListeners('message')
  client.on('message', (_topic, payload) => latency.record(payload.readUInt32LE(), clockMicros()))
  const messages = setInterval(() => {
    const stamp = Buffer.alloc(4)
    stamp.writeUInt32LE(clockMicros())
    client.publish('bench/steady', stamp)
  }, messageEveryMs)
  const untilMs = performance.now() + seconds * 1000
  while (performance.now() < untilMs) {
    await scrape?.()
    await new Promise((resolve) => setTimeout(resolve, everyMs || seconds * 1000))
  }
  clearInterval(messages)
  return latency.summary()!
}

async function scrape(target: Target, latency: LatencyRecorder): Promise<void> {
  const sentAt = clockMicros()
  await getPage(urlOf(target))
  latency.record(sentAt, clockMicros())
}

const urlOf = ({ host, apiPort }: Target) => `http://${host}:${apiPort}/metrics`
