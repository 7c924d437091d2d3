/** The cluster, the publishers and the readers that the stream benchmarks share. */
import { disconnectPacket, PUBACK } from '../../../src/loadgen/codec.ts'
import { untilDone } from '../../../src/loadgen/context.ts'
import { Link } from '../../../src/loadgen/link.ts'
import type { Target } from '../../../src/loadgen/spec.ts'
import { LocalCluster } from '../../harness/brokers/local-cluster.ts'
import { nodeOf, type PublisherOptions, Publishers } from '../../harness/clients/publishers.ts'

export interface Load extends Pick<PublisherOptions, 'fill'> {
  nodes: number
  partitions: number
  connections: number
  inFlight: number
  payload: number
  set: string[]
  /** The directory of another built FlockMQ checkout to run instead of this one. */
  checkout?: string
}

export interface Rate {
  perSecond: number
  /** The CPU time of all nodes per message. */
  cpuMicros: number
}

export const STREAM = 'bench'
export const FILTER = 'devices/#'
/** Topics are divided among this many groups, so that as many offline sessions can subscribe to all of them. */
export const GROUPS = 256
const STALL_MS = 30_000
const SETTINGS = ['tenants.default.queueMessagesMax=10000000', 'tenants.default.queueBytesMax=16GiB']

export async function withCluster<Result>(
  load: Load,
  run: (cluster: LocalCluster) => Promise<Result>,
): Promise<Result> {
  const { nodes, set, checkout } = load
  const cluster = await LocalCluster.start({ nodes, set: [...SETTINGS, ...set], nodeOptions: [], checkout })
  try {
    return await run(cluster)
  } finally {
    for (const { name, child } of cluster.nodes) {
      for (const line of child.output().split('\n')) if (/ (WARN|ERROR) /.test(line)) log(`${name}: ${line}`)
    }
    await cluster.stop()
  }
}

export function topicOf(device: number): string {
  return `devices/${device % GROUPS}/${device}`
}

/** Returns the devices for which a publisher sends, in turn. */
export function devicesOf(publisher: number, load: Load, devices: number): number[] {
  const length = Math.ceil((devices - publisher) / load.connections)
  return Array.from({ length }, (_, i) => publisher + i * load.connections)
}

export function openPublishers(target: Target, load: Load, devices: number): Promise<Publishers> {
  if (devices < load.connections) throw new Error('There must be at least as many topics as publishers')
  return openPublishersOf(target, load, (publisher) => devicesOf(publisher, load, devices).map(topicOf))
}

export async function openPublishersOf(
  target: Target,
  load: Load,
  topicsOf: (publisher: number) => string[],
): Promise<Publishers> {
  const publishers = new Publishers(target, { ...load, topicsOf })
  await publishers.open()
  return publishers
}

/** Publishes more messages, and waits until they are acknowledged. */
export async function publish(publishers: Publishers, messages: number): Promise<void> {
  const total = publishers.acknowledged + messages
  publishers.publish(messages)
  await reach(total, 'acknowledged', () => publishers.acknowledged)
}

/** Waits until a count of messages is `total`. Throws if it stalls or overshoots. */
export async function reach(total: number, what: string, read: () => number): Promise<void> {
  await untilDone(() => read() >= total, read, STALL_MS)
  if (read() !== total) throw new Error(`${read()} of ${total} messages were ${what}`)
}

/** Measures how fast `read` rises during `work`. */
export async function rateOf(
  broker: { cpuMicros(): number },
  read: () => number,
  work: () => Promise<unknown>,
): Promise<Rate> {
  const before = { ms: performance.now(), cpu: broker.cpuMicros(), messages: read() }
  await work()
  const messages = read() - before.messages
  const perSecond = (messages * 1_000) / (performance.now() - before.ms)
  return { perSecond, cpuMicros: (broker.cpuMicros() - before.cpu) / messages }
}

/** A QoS 1 subscriber. It fails the benchmark if a topic's messages repeat or come out of order. */
export class Reader extends Link {
  received = 0
  /** The last sequence number of each publisher, or of each topic if only their order is guaranteed. */
  readonly #last = new Map<number | string, number>()
  readonly #byTopic: boolean

  constructor(target: Target, index: number, options: { name: string; persistent: boolean; partitions: number }) {
    const { host, port } = nodeOf(target, index)
    super({ host, port, version: 4, clientId: `${options.name}${index}`, clean: !options.persistent })
    this.#byTopic = options.partitions > 1
  }

  async follow(filter: string): Promise<void> {
    await this.open()
    await this.subscribe([filter], 1)
  }

  disconnect(): Promise<void> {
    return this.close(disconnectPacket)
  }

  override onPublish(_head: number, packetId: number, payload: number): void {
    const key = this.#byTopic ? this.#deviceBefore(payload) : this.view.getUint32(payload, true)
    const sequence = this.view.getUint32(payload + 4, true)
    const last = this.#last.get(key) ?? -1
    if (sequence <= last) throw new Error(`received message ${sequence} after message ${last}`)
    this.#last.set(key, sequence)
    this.received++
    this.appendAck(PUBACK, packetId)
  }

  protected override onChunkEnd(): void {
    this.flush()
  }

  /** Returns the topic's last level. Only the two bytes of the packet id lie between it and the payload. */
  #deviceBefore(payload: number): string {
    return this.bytes.toString('latin1', this.bytes.lastIndexOf('/', payload - 3), payload - 2)
  }
}

export function sum(values: readonly number[]): number {
  return values.reduce((all, value) => all + value, 0)
}

/** Returns the cells for a ratio and its goal. */
export function verdict(ratio: number, goal: '>=' | '<=', bound: number): string[] {
  const met = goal === '>=' ? ratio >= bound : ratio <= bound
  return [ratio.toFixed(2), `${goal} ${bound}: ${met ? 'met' : 'missed'}`]
}

export function log(text: string): void {
  process.stderr.write(`${text}\n`)
}
