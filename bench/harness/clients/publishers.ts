import { PublishRing } from '../../../src/loadgen/codec.ts'
import { Link } from '../../../src/loadgen/link.ts'
import type { Target } from '../../../src/loadgen/spec.ts'

export const FILTER = 'bench/#'

export interface PublisherOptions {
  connections: number
  /** Maximum unacknowledged messages per publisher. */
  inFlight: number
  payload: number
  /** Writes the next message's payload. By default it is a stamp with the sequence number, followed by random bytes. */
  fill?: (payload: Buffer, topic: string) => void
  /** Returns the topics that a publisher sends to in turn. By default each has one of its own. */
  topicsOf?: (publisher: number) => string[]
}

/** QoS 1 publishers, spread over the broker's nodes, that send as fast as the broker acknowledges. */
export class Publishers {
  readonly #links: Publisher[]

  constructor(target: Target, options: PublisherOptions) {
    this.#links = Array.from({ length: options.connections }, (_, i) => new Publisher(nodeOf(target, i), i, options))
  }

  /** The number of messages that each publisher has sent. */
  get sent(): number[] {
    return this.#links.map((link) => link.sent)
  }

  get acknowledged(): number {
    return this.#links.reduce((sum, link) => sum + link.acknowledged, 0)
  }

  async open(): Promise<void> {
    await Promise.all(this.#links.map((link) => link.open()))
  }

  /** Starts to publish `count` more messages. */
  publish(count: number): void {
    for (const [i, link] of this.#links.entries()) link.publish(Math.floor((count + i) / this.#links.length))
  }

  /** Sends no further messages. Those in flight are still acknowledged. */
  stop(): void {
    for (const link of this.#links) link.stop()
  }

  async close(): Promise<void> {
    await Promise.all(this.#links.map((link) => link.close()))
  }
}

/** Returns the node for the client with this index. Clients take the nodes in turn. */
export function nodeOf(target: Target, client: number): Target {
  const nodes = [target, ...(target.others ?? [])]
  return nodes[client % nodes.length]!
}

class Publisher extends Link {
  sent = 0
  acknowledged = 0
  readonly #ring: PublishRing
  readonly #inFlight: number
  readonly #fill: ((slot: number) => void) | undefined
  #total = 0
  #packetId = 1

  constructor({ host, port }: Target, index: number, { inFlight, payload, fill, topicsOf }: PublisherOptions) {
    super({ host, port, version: 4, clientId: `publisher${index}` })
    const message = { version: 4, qos: 1, retain: false, payloadBytes: payload } as const
    const topics = topicsOf?.(index) ?? [`bench/${index}`]
    this.#ring = new PublishRing({ ...message, publisher: index, topics, slotsMin: 1 })
    this.#inFlight = inFlight
    const { bytes, starts } = this.#ring
    this.#fill = fill && ((slot) => fill(bytes.subarray(starts[slot + 1]! - payload, starts[slot + 1]), topics[slot]!))
  }

  publish(count: number): void {
    this.#total += count
    this.onChunkEnd()
  }

  stop(): void {
    this.#total = this.sent
  }

  override onAck(): void {
    this.acknowledged++
  }

  protected override onChunkEnd(): void {
    const { bytes, starts, slots } = this.#ring
    while (this.sent < Math.min(this.#total, this.acknowledged + this.#inFlight)) {
      const slot = this.sent % slots
      this.#packetId = this.#ring.stamp(slot, 1, this.sent++, 0, this.#packetId)
      this.#fill?.(slot)
      this.append(bytes, starts[slot]!, starts[slot + 1]!)
    }
    this.flush()
  }
}
