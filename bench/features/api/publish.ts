/** The `api-publish` benchmark: publishes over HTTP on keep-alive connections, each with one request in flight. */
import { connect, type Socket } from 'node:net'
import type { Command } from 'commander'
import { clockMicros, LatencyRecorder } from '../../../src/loadgen/latency.ts'
import { Link } from '../../../src/loadgen/link.ts'
import { cpuMicros } from '../../../src/loadgen/proc.ts'
import type { Target } from '../../../src/loadgen/spec.ts'
import { startBroker } from '../../harness/brokers/index.ts'
import { count, formatNumber } from '../../harness/report.ts'

interface Load {
  connections: number
  /** Messages per request. */
  batch: number
  qos: number
  payload: number
  /** Number of offline persistent sessions that each message is queued for. */
  sessions: number
  seconds: number
  warmup: number
  set: string[]
}

const topic = 'bench/api'

export function apiCommands(program: Command): void {
  const number = (text: string) => Number(text)
  program
    .command('api-publish')
    .description('measure publishing through the HTTP API')
    .option('--connections <n>', 'HTTP connections, each with one request in flight', number, 64)
    .option('--batch <n>', 'messages per request', number, 1)
    .option('--qos <n>', 'QoS', number, 1)
    .option('--payload <bytes>', 'payload size', number, 64)
    .option('--sessions <n>', 'offline persistent sessions that each message is queued for', number, 0)
    .option('--seconds <n>', 'duration of the measurement', number, 5)
    .option('--warmup <n>', 'seconds of load before the measurement', number, 2)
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
    allCores: load.sessions > 0,
  })
  try {
    await createOfflineSessions(broker.target, load.sessions)
    return await publishFor(broker.target, load)
  } finally {
    await broker.stop()
  }
}

async function createOfflineSessions({ host, port }: Target, sessions: number): Promise<void> {
  for (let i = 0; i < sessions; i++) {
    const link = new Link({ host, port, version: 5, clientId: `s${i}`, clean: false, sessionExpirySeconds: 3600 })
    await link.open()
    await link.subscribe([topic], 1)
    await link.close()
  }
}

async function publishFor({ apiPort, pid }: Target, load: Load): Promise<string> {
  const latency = new LatencyRecorder()
  const request = requestOf(load)
  const callers = Array.from({ length: load.connections }, () => new HttpConnection(apiPort, request, latency))
  const answered = () => callers.reduce((sum, caller) => sum + caller.answered, 0)
  await sleep(load.warmup)
  latency.reset()
  const before = { answered: answered(), cpu: cpuMicros(pid)!, own: process.cpuUsage(), at: performance.now() }
  await sleep(load.seconds)
  const seconds = (performance.now() - before.at) / 1000
  const messages = (answered() - before.answered) * load.batch
  const cpu = cpuMicros(pid)! - before.cpu
  const own = process.cpuUsage(before.own)
  await Promise.all(callers.map((caller) => caller.close()))
  const { p50, p99 } = latency.summary()!
  return [
    `${count(messages / seconds)} messages/s, ${formatNumber(cpu / messages)} us CPU a message`,
    `broker ${formatNumber(cpu / seconds / 1e4)} % of a core, generator ${formatNumber((own.user + own.system) / seconds / 1e4)} %`,
    `response p50 ${formatNumber(p50 / 1000)} ms, p99 ${formatNumber(p99 / 1000)} ms`,
  ].join('\n')
}

function requestOf({ batch, qos, payload }: Load): Buffer {
  const message = { topic, payload: 'x'.repeat(payload), qos }
  const body = JSON.stringify(batch === 1 ? message : { messages: Array.from({ length: batch }, () => message) })
  const path = `/api/v1/tenants/default/publish${batch === 1 ? '' : '/batch'}`
  const head = `POST ${path} HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: application/json\r\ncontent-length: ${body.length}`
  return Buffer.from(`${head}\r\n\r\n${body}`)
}

const sleep = (seconds: number) => new Promise((resolve) => setTimeout(resolve, seconds * 1000))

/** One HTTP connection. It sends the next request when the previous response is complete. */
class HttpConnection {
  answered = 0
  readonly #socket: Socket
  readonly #request: Buffer
  readonly #latency: LatencyRecorder
  #text = ''
  #sentAt = 0
  #onLastResponse: (() => void) | null = null

  constructor(port: number, request: Buffer, latency: LatencyRecorder) {
    this.#request = request
    this.#latency = latency
    this.#socket = connect({ host: '127.0.0.1', port, noDelay: true }, () => this.#send())
    this.#socket.setEncoding('latin1').on('data', (text: string) => this.#onText(text))
    this.#socket.on('error', (error) => {
      throw error
    })
  }

  /** Waits for the response in flight, because it may be the slowest. */
  async close(): Promise<void> {
    await new Promise<void>((resolve) => (this.#onLastResponse = resolve))
    this.#socket.destroy()
  }

  #send(): void {
    this.#sentAt = clockMicros()
    this.#socket.write(this.#request)
  }

  #onText(text: string): void {
    this.#text += text
    const body = this.#text.indexOf('\r\n\r\n') + 4
    if (body < 4) return
    const length = Number(/content-length: (\d+)/i.exec(this.#text)?.[1])
    if (this.#text.length < body + length) return
    if (!this.#text.startsWith('HTTP/1.1 200')) throw new Error(`The broker rejected the request: ${this.#text}`)
    this.#text = ''
    this.answered++
    this.#latency.record(this.#sentAt, clockMicros())
    if (this.#onLastResponse === null) this.#send()
    else this.#onLastResponse()
  }
}
