/** The `delayed` benchmark: many delayed messages fall due in the same second, while other clients exchange messages. */
import { setTimeout as delay } from 'node:timers/promises'
import type { Command } from 'commander'
import { Fifo } from '../../src/base/collections/fifo.ts'
import { PUBACK, PublishRing } from '../../src/loadgen/codec.ts'
import { untilDone } from '../../src/loadgen/context.ts'
import { clockMicros, LatencyRecorder } from '../../src/loadgen/latency.ts'
import { Link, type LinkOptions, setOnLost } from '../../src/loadgen/link.ts'
import { LocalCluster } from '../harness/brokers/local-cluster.ts'
import { count, formatNumber, table } from '../harness/report.ts'

interface Load {
  messages: number
  nodes: number
  pairs: number
  rate: number
  seconds: number
  set: string[]
}

const PAYLOAD_BYTES = 64
const SCHEDULERS = 8
/** Maximum unacknowledged messages per publisher. */
const IN_FLIGHT_MAX = 200
const WARM_UP_MESSAGES = 20_000
/** The due time is chosen before the messages are stored, so it allows for this multiple of the predicted time. */
const STORE_TIME_MARGIN = 1.3
const STALL_MS = 30_000
const TICK_MS = 5
const SAMPLE_MS = 500

export function delayedCommand(program: Command): void {
  program
    .command('delayed')
    .description('let many delayed messages fall due together, and measure the effect on other clients')
    .option('--messages <n>', 'delayed messages', Number, 1_000_000)
    .option('--nodes <n>', 'nodes', Number, 1)
    .option('--pairs <n>', 'other publishers, each with a persistent QoS 1 subscriber', Number, 50)
    .option('--rate <n>', 'messages per second of all pairs together', Number, 1_000)
    .option('--seconds <n>', 'duration of the measurement before the messages fall due', Number, 5)
    .option('--set <key=value>', 'FlockMQ setting (repeatable)', (one, all: string[]) => [...all, one], [])
    .action(async (load: Load) => {
      const limits = ['delayedMessagesMax=100000000', 'delayedBytesMax=16GiB']
      const queues = ['queueMessagesMax=10000000', 'queueBytesMax=1GiB']
      const set = [...[...limits, ...queues].map((each) => `tenants.default.${each}`), ...load.set]
      const cluster = await LocalCluster.start({ nodes: load.nodes, set, nodeOptions: [] })
      await measure(cluster, load).finally(() => cluster.stop())
    })
}

async function measure(cluster: LocalCluster, load: Load): Promise<void> {
  let disconnects = 0
  setOnLost((error) => {
    disconnects++
    log(error.message)
  })
  const clients = new Clients(cluster)
  const rows: string[][] = []
  const pairs = await Pairs.open(clients, load.pairs)
  const phase = async (name: string, work: () => Promise<unknown>): Promise<number> => {
    const [beganMs, before] = [performance.now(), disconnects]
    let rssMib = 0
    const sample = () => {
      rssMib = Math.max(rssMib, ...cluster.rssMib())
    }
    const sampler = setInterval(sample, SAMPLE_MS)
    pairs.latency.reset()
    const received = pairs.received
    await work().finally(() => clearInterval(sampler))
    sample()
    const seconds = (performance.now() - beganMs) / 1000
    const rate = count((pairs.received - received) / seconds)
    await pairs.catchUp()
    const latency = pairs.latency.summary()
    const ms = (['p50', 'p99', 'max'] as const).map((key) => (latency ? formatNumber(latency[key] / 1000) : '-'))
    rows.push([name, formatNumber(seconds), rate, ...ms, String(disconnects - before), count(rssMib)])
    return seconds
  }
  try {
    const receiver = await clients.subscriber('receiver', 'due/#', null)
    pairs.start(load.rate)
    const warmUp = Math.min(WARM_UP_MESSAGES, load.messages)
    const beganMs = performance.now()
    await store(clients, '$delayed/1/warm-up', warmUp)
    const storeMs = ((performance.now() - beganMs) * load.messages * STORE_TIME_MARGIN) / warmUp
    const dueMs = Math.ceil((Date.now() + storeMs) / 1000 + load.seconds + 2) * 1000
    log(`storing ${count(load.messages)} messages, due in ${Math.round((dueMs - Date.now()) / 1000)} s`)
    const storeSeconds = await phase('storing', () => store(clients, `$delayed/${dueMs / 1000}/due`, load.messages))
    if (Date.now() > dueMs - 1000) throw new Error('The messages fell due before all were stored')
    await delay(Math.max(0, dueMs - load.seconds * 1000 - Date.now()))
    await phase('before', () => delay(dueMs - Date.now()))
    const received = () => receiver.received
    const drainSeconds = await phase('during', () => untilDone(() => received() >= load.messages, received, STALL_MS))
    const head = ['phase', 'seconds', 'other messages/s', 'p50 ms', 'p99 ms', 'max ms', 'disconnects', 'peak RSS MiB']
    process.stdout.write(
      `${table(head, rows)}\n\nStored ${count(load.messages / storeSeconds)} messages/s. ` +
        `A persistent QoS 1 subscriber received ${count(received())} of ${count(load.messages)}, ` +
        `at ${count(received() / drainSeconds)} messages/s.\n`,
    )
    if (received() !== load.messages || disconnects > 0) process.exitCode = 1
  } finally {
    pairs.stop()
    await clients.close()
  }
}

/** Publishes delayed messages as fast as the broker acknowledges them. */
async function store(clients: Clients, topic: string, messages: number): Promise<void> {
  const publishers = await Promise.all(Array.from({ length: SCHEDULERS }, (_, i) => clients.publisher(`${topic}/${i}`)))
  for (const [i, publisher] of publishers.entries()) publisher.publish(Math.floor((messages + i) / SCHEDULERS))
  const acknowledged = () => publishers.reduce((sum, each) => sum + each.acknowledged, 0)
  if (await untilDone(() => acknowledged() === messages, acknowledged, STALL_MS)) return
  throw new Error(`Only ${acknowledged()} of ${messages} delayed messages were acknowledged`)
}

/** The other clients. They publish in an open loop, so a stall of the broker shows as latency. */
class Pairs {
  readonly latency = new LatencyRecorder()
  readonly #publishers: Publisher[] = []
  readonly #subscribers: Subscriber[] = []
  #timer: NodeJS.Timeout | undefined

  static async open(clients: Clients, length: number): Promise<Pairs> {
    const pairs = new Pairs()
    for (let i = 0; i < length; i++) {
      pairs.#subscribers.push(await clients.subscriber(`subscriber${i}`, `pair/${i}`, pairs.latency))
      pairs.#publishers.push(await clients.publisher(`pair/${i}`))
    }
    return pairs
  }

  get received(): number {
    return this.#subscribers.reduce((sum, { received }) => sum + received, 0)
  }

  start(perSecond: number): void {
    const beganMs = performance.now()
    let sent = 0
    this.#timer = setInterval(() => {
      const due = ((performance.now() - beganMs) * perSecond) / 1000
      while (sent < due) this.#publishers[sent++ % this.#publishers.length]!.publish(1)
    }, TICK_MS)
  }

  /** Waits for the messages that are due by now, because they may be the slowest of a phase. */
  async catchUp(): Promise<void> {
    const due = this.#publishers.map(({ total }) => total)
    const hasArrived = () => this.#subscribers.every(({ received }, i) => received >= due[i]!)
    for (const endMs = performance.now() + STALL_MS; !hasArrived(); await delay(TICK_MS)) {
      if (performance.now() > endMs) throw new Error("Some of the other clients' messages never arrived")
    }
  }

  stop(): void {
    clearInterval(this.#timer)
  }
}

/** Opens connections to the nodes in turn. */
class Clients {
  readonly #cluster: LocalCluster
  readonly #links: Link[] = []

  constructor(cluster: LocalCluster) {
    this.#cluster = cluster
  }

  publisher(topic: string): Promise<Publisher> {
    return this.#open(new Publisher(this.#optionsOf(`publisher${this.#links.length}`), topic))
  }

  async subscriber(clientId: string, filter: string, latency: LatencyRecorder | null): Promise<Subscriber> {
    const subscriber = await this.#open(new Subscriber({ ...this.#optionsOf(clientId), clean: false }, latency))
    await subscriber.subscribe([filter], 1)
    return subscriber
  }

  async close(): Promise<void> {
    await Promise.all(this.#links.map((link) => link.close()))
  }

  #optionsOf(clientId: string): LinkOptions {
    const { nodes } = this.#cluster
    const { host, port } = nodes[this.#links.length % nodes.length]!.target
    return { host, port, clientId, version: 4, keepAliveSeconds: 10 }
  }

  async #open<Client extends Link>(link: Client): Promise<Client> {
    this.#links.push(link)
    await link.open()
    return link
  }
}

class Publisher extends Link {
  acknowledged = 0
  readonly #ring: PublishRing
  #sent = 0
  /** When each unsent message was due. */
  readonly #due = new Fifo<number>()
  #packetId = 1

  constructor(options: LinkOptions, topic: string) {
    super(options)
    const message = { version: 4, qos: 1, retain: false, payloadBytes: PAYLOAD_BYTES } as const
    this.#ring = new PublishRing({ ...message, publisher: 0, topics: [topic], slotsMin: 1 })
  }

  get total(): number {
    return this.#sent + this.#due.length
  }

  publish(messages: number): void {
    const now = clockMicros()
    for (let i = 0; i < messages; i++) this.#due.push(now)
    this.onChunkEnd()
  }

  override onAck(): void {
    this.acknowledged++
  }

  protected override onChunkEnd(): void {
    const { bytes } = this.#ring
    while (this.#sent < Math.min(this.total, this.acknowledged + IN_FLIGHT_MAX)) {
      this.#packetId = this.#ring.stamp(0, 1, this.#sent++, 0, this.#packetId)
      bytes.writeUInt32LE(this.#due.shift()!, bytes.length - 4)
      this.append(bytes, 0, bytes.length)
    }
    this.flush()
  }
}

class Subscriber extends Link {
  received = 0
  readonly #latency: LatencyRecorder | null

  constructor(options: LinkOptions, latency: LatencyRecorder | null) {
    super(options)
    this.#latency = latency
  }

  override onPublish(_head: number, packetId: number, _payload: number, end: number): void {
    this.received++
    this.#latency?.record(this.view.getUint32(end - 4, true), this.now)
    this.appendAck(PUBACK, packetId)
  }

  protected override onChunkEnd(): void {
    this.flush()
  }
}

function log(text: string): void {
  process.stderr.write(`${text}\n`)
}
