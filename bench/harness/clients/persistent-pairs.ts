/** An open-ended load of persistent QoS 1 pairs at a fixed rate, which accounts for every message and disconnect. */
import { setTimeout as delay } from 'node:timers/promises'
import { PUBACK, PublishRing } from '../../../src/loadgen/codec.ts'
import { Link, type LinkOptions, setOnLost } from '../../../src/loadgen/link.ts'
import type { Target } from '../../../src/loadgen/spec.ts'
import { OrderedTracker } from '../../../src/loadgen/tracker.ts'

export interface PairsOptions {
  pairs: number
  /** Total messages per second. */
  rate: number
  tenants: number
  /** Length of the prefix that all client ids share. */
  prefixBytes: number
}

export interface Accounting {
  sent: number
  acknowledged: number
  received: number
  lost: number
  duplicated: number
  reordered: number
  disconnects: number
}

const PAYLOAD_BYTES = 64
const TICK_MS = 5
const CONNECT_CONCURRENCY = 50
/** The drain at the end stops when no message has arrived for this long. */
const DRAIN_IDLE_MS = 10_000

class Publisher extends Link {
  sent = 0
  acknowledged = 0
  readonly #ring: PublishRing
  #packetId = 1

  constructor(options: LinkOptions, index: number, topic: string) {
    super(options)
    const message = { version: options.version, qos: 1, retain: false, payloadBytes: PAYLOAD_BYTES } as const
    this.#ring = new PublishRing({ ...message, publisher: index, topics: [topic], slotsMin: 1 })
  }

  publish(): void {
    this.#packetId = this.#ring.stamp(0, 1, this.sent++, 0, this.#packetId)
    this.append(this.#ring.bytes, 0, this.#ring.bytes.length)
    this.flush()
  }

  override onAck(): void {
    this.acknowledged++
  }
}

class Subscriber extends Link {
  readonly tracker = new OrderedTracker()

  override onPublish(_head: number, packetId: number, payload: number): void {
    this.tracker.accept(this.view.getUint32(payload + 4, true))
    this.appendAck(PUBACK, packetId)
  }

  protected override onChunkEnd(): void {
    this.flush()
  }
}

export class PersistentPairs {
  readonly #publishers: Publisher[] = []
  readonly #subscribers: Subscriber[] = []
  readonly #rate: number
  #disconnects = 0
  #timer: NodeJS.Timeout | undefined

  /** Spreads the clients over `targets`, with each subscriber on the node after its publisher's. */
  constructor(targets: readonly Target[], options: PairsOptions, log: (line: string) => void) {
    const { pairs, rate, tenants, prefixBytes } = options
    const prefix = ''.padEnd(prefixBytes, 'factory-7/line-3/')
    this.#rate = rate
    for (let i = 0; i < pairs; i++) {
      const client = (role: string, node: number): LinkOptions => {
        const { host, port } = targets[node % targets.length]!
        const user = tenants > 1 ? { username: `tenant${i % tenants}/bench` } : {}
        return { host, port, version: 4, clientId: `${prefix}${role}${i}`, ...user }
      }
      this.#publishers.push(new Publisher(client('p', i), i, topicOf(i)))
      this.#subscribers.push(new Subscriber({ ...client('s', i + 1), clean: false }))
    }
    setOnLost((error) => {
      if (this.#disconnects++ === 0) log(`first disconnect: ${error.message}`)
    })
  }

  /** Connects all clients and starts to publish. */
  async start(): Promise<void> {
    let next = 0
    const worker = async () => {
      while (next < this.#publishers.length) {
        const i = next++
        await this.#subscribers[i]!.open()
        await this.#subscribers[i]!.subscribe([topicOf(i)], 1)
        await this.#publishers[i]!.open()
      }
    }
    await Promise.all(Array.from({ length: CONNECT_CONCURRENCY }, worker))
    const beganMs = performance.now()
    let sent = 0
    this.#timer = setInterval(() => {
      const due = Math.floor(((performance.now() - beganMs) * this.#rate) / 1_000)
      for (; sent < due; sent++) this.#publishers[sent % this.#publishers.length]!.publish()
    }, TICK_MS)
  }

  /** The totals so far. Until `drain` has returned, `lost` includes the messages in flight. */
  accounting(): Accounting {
    const sum = <T>(all: readonly T[], value: (each: T) => number) => all.reduce((n, each) => n + value(each), 0)
    const sent = sum(this.#publishers, (publisher) => publisher.sent)
    const received = sum(this.#subscribers, ({ tracker }) => tracker.received)
    return {
      sent,
      acknowledged: sum(this.#publishers, (publisher) => publisher.acknowledged),
      received,
      lost: sent - received,
      duplicated: sum(this.#subscribers, ({ tracker }) => tracker.duplicated),
      reordered: sum(this.#subscribers, ({ tracker }) => tracker.outOfOrder),
      disconnects: this.#disconnects,
    }
  }

  /** Stops publishing and waits for the messages in flight. */
  async drain(): Promise<Accounting> {
    clearInterval(this.#timer)
    let last = this.accounting()
    let progressMs = performance.now()
    while ((last.lost > 0 || last.acknowledged < last.sent) && performance.now() - progressMs < DRAIN_IDLE_MS) {
      await delay(100)
      const now = this.accounting()
      if (now.received > last.received) progressMs = performance.now()
      last = now
    }
    return last
  }

  async close(): Promise<void> {
    clearInterval(this.#timer)
    await Promise.all([...this.#publishers, ...this.#subscribers].map((link) => link.close()))
  }
}

function topicOf(pair: number): string {
  return `bench/scale/${pair}`
}
