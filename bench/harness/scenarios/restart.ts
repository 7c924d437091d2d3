/**
 * The `restart` scenario. It fills a data directory with persistent sessions and retained messages, then measures the
 * time from process start until a session is resumed, and until it receives its first message.
 */

import { disconnectPacket, encodePublish, PUBACK, PublishRing } from '../../../src/loadgen/codec.ts'
import { noMessages } from '../../../src/loadgen/context.ts'
import { Link, setOnLost } from '../../../src/loadgen/link.ts'
import { Meter } from '../../../src/loadgen/meter.ts'
import { cpuMicros, rssMib } from '../../../src/loadgen/proc.ts'
import type { Measured, Spec } from '../../../src/loadgen/spec.ts'
import { Flow, Publisher } from '../../../src/loadgen/traffic.ts'
import {
  type BrokerOptions,
  launch,
  type RunningBroker,
  removeDirectory,
  temporaryDirectory,
} from '../brokers/index.ts'
import { metricOf, readMetrics } from '../generator/disk-cost.ts'

const retryMs = 5
const timeoutMs = 60_000
const connectConcurrency = 64
const sessionExpirySeconds = 86_400
/**
 * Spreads connections over source addresses, because each has only 28,000 ports and a closed port stays in TIME_WAIT
 * for a minute.
 */
const sourceAddresses = 200

export async function measureRestart(
  options: BrokerOptions,
  spec: Spec,
  log: (text: string) => void,
): Promise<Measured> {
  if (options.name === 'external') throw new Error('Cannot run "restart": an external broker cannot be restarted')
  const directory = temporaryDirectory(options.name)
  try {
    await fill(options, spec, directory, log)
    const extra: Record<string, number> = {}
    for (const round of [1, 2, 3]) {
      const metrics = await startOnce(options, spec, directory)
      log(`round ${round}: ${JSON.stringify(metrics)}`)
      // Keep the best round, because other load on the machine can only make it slower.
      for (const [name, value] of Object.entries(metrics)) extra[name] = Math.min(extra[name] ?? value, value)
    }
    const ms = extra.firstSessionMs!
    return {
      received: 1,
      seconds: ms / 1000,
      receivedPerSecond: 1000 / ms,
      latency: null,
      ...noMessages,
      cpuMicrosPerMessage: null,
      brokerCpuPercent: null,
      generatorCpuPercent: 0,
      extra,
    }
  } finally {
    removeDirectory(directory)
  }
}

async function fill(options: BrokerOptions, spec: Spec, directory: string, log: (text: string) => void): Promise<void> {
  const broker = await launch(options, directory)
  try {
    await (await connected(broker, performance.now(), 'probe')).close(disconnectPacket)
    await storeSessions(broker, spec, log)
    await storeRetained(broker, spec, log)
  } finally {
    await broker.stop()
  }
}

async function storeSessions(broker: RunningBroker, spec: Spec, log: (text: string) => void): Promise<void> {
  let next = 0
  const worker = async () => {
    while (next < spec.sessions) {
      const i = next++
      if (i % 20_000 === 0) log(`${i} sessions`)
      const link = new Link({ ...linkTo(broker, `s${i}`), localAddress: `127.0.1.${1 + (i % sourceAddresses)}` })
      await link.open({ clean: false })
      await link.subscribe([topicOf(i)], 1)
      await link.close(disconnectPacket)
    }
  }
  await Promise.all(Array.from({ length: connectConcurrency }, worker))
}

/** Stores retained messages on distinct topics. It uses QoS 1, so that all are stored once all are acknowledged. */
async function storeRetained(broker: RunningBroker, spec: Spec, log: (text: string) => void): Promise<void> {
  const { messages, connections, payload, inFlight } = spec
  const flow = new Flow(new Meter(0))
  const share = Math.ceil(messages / connections)
  // Topics per publisher ring, to keep the rings small.
  const piece = 1_000
  const worker = async (publisher: number) => {
    for (let from = 0; from < share; from += piece) {
      const count = Math.min(piece, share - from)
      const topics = Array.from({ length: count }, (_, i) => `retained/${publisher}/${from + i}`)
      const ring = new PublishRing({
        version: 4 as const,
        qos: 1 as const,
        retain: true,
        payloadBytes: payload,
        publisher,
        topics,
        slotsMin: 1,
      })
      const how = { ring, qos: 1 as const, inFlight, onePerSegment: false, copies: null, openLoop: false }
      const link = new Publisher(linkTo(broker, `p${publisher}`), flow, { ...how, limit: count, untilReceived: false })
      await link.open()
      link.pump()
      while (!link.done) await new Promise((resolve) => setTimeout(resolve, 5))
      await link.close(disconnectPacket)
      if (publisher === 0) log(`${from * connections} retained messages`)
    }
  }
  flow.running = true
  await Promise.all(Array.from({ length: connections }, (_, publisher) => worker(publisher)))
}

async function startOnce(options: BrokerOptions, spec: Spec, directory: string): Promise<Record<string, number>> {
  const began = performance.now()
  const broker = await launch(options, directory)
  try {
    const i = Math.floor(spec.sessions / 2)
    const session = await connected(broker, began, `s${i}`)
    const firstSessionMs = performance.now() - began
    if (!session.sessionPresent) throw new Error('The broker lost a session')
    const cpuMs = (cpuMicros(broker.target.pid) ?? 0) / 1000
    const rss = rssMib(broker.target.pid) ?? 0
    await session.exchange(topicOf(i), began)
    const firstMessageMs = performance.now() - began
    const sessions = await untilCounted(broker, spec)
    const countedMs = performance.now() - began
    await session.close(disconnectPacket)
    return { firstSessionMs, firstMessageMs, countedMs, cpuMsUntilFirstSession: cpuMs, rssMib: rss, sessions }
  } finally {
    await broker.stop()
  }
}

/** Waits until the metrics count all sessions, and returns that count. Returns 0 if the broker has no metrics. */
async function untilCounted(broker: RunningBroker, spec: Spec): Promise<number> {
  for (const began = performance.now(); performance.now() - began < timeoutMs;) {
    const page = await readMetrics(broker.target)
    const sessions = page === null ? null : metricOf(page, 'flockmq_inbox_sessions')
    if (sessions === null || sessions >= spec.sessions) return sessions ?? 0
    await new Promise((resolve) => setTimeout(resolve, 20))
  }
  throw new Error('Timed out waiting for the metrics to count all sessions')
}

/** A resumed client that publishes to its own subscription. */
class Returning extends Link {
  #arrived: () => void = () => {}
  #acked: () => void = () => {}

  override onPublish(_head: number, packetId: number): void {
    this.appendAck(PUBACK, packetId)
    this.flush()
    this.#arrived()
  }

  override onAck(type: number): void {
    if (type === PUBACK) this.#acked()
  }

  async exchange(topic: string, began: number): Promise<void> {
    for (;;) {
      const acked = new Promise<void>((resolve) => {
        this.#acked = resolve
      })
      const arrived = new Promise<void>((resolve) => {
        this.#arrived = resolve
      })
      const packet = encodePublish({ version: 4, qos: 1, retain: false, topic, payload: Buffer.alloc(64) })
      packet.writeUInt16BE(1, 4 + Buffer.byteLength(topic))
      this.append(packet, 0, packet.length)
      this.flush()
      await acked
      const late = new Promise<boolean>((resolve) => setTimeout(() => resolve(false), 500))
      if (await Promise.race([arrived.then(() => true), late])) return
      if (performance.now() - began > timeoutMs) throw new Error('Timed out waiting for a message to reach its session')
    }
  }
}

async function connected(broker: RunningBroker, began: number, clientId: string): Promise<Returning> {
  setOnLost(() => {})
  for (;;) {
    const client = new Returning(linkTo(broker, clientId))
    try {
      await client.open({ clean: false })
      return client
    } catch (error) {
      if (performance.now() - began > timeoutMs || !broker.running()) {
        throw new Error(`The broker does not accept clients. Its output:\n${broker.output()}`, { cause: error })
      }
      await new Promise((resolve) => setTimeout(resolve, retryMs))
    }
  }
}

function linkTo({ target: { host, port } }: RunningBroker, clientId: string) {
  return { host, port, version: 4 as const, clientId, sessionExpirySeconds }
}

function topicOf(i: number): string {
  return `session/${i % 1000}/${i}`
}
