import { PublishRing } from '../../src/loadgen/codec.ts'
import { Link } from '../../src/loadgen/link.ts'
import type { Target } from '../../src/loadgen/spec.ts'

export const FILTER = 'bench/#'

export interface PublisherOptions {
  connections: number
  /** Maximum unacknowledged messages per publisher. */
  inFlight: number
  payload: number
}

/** QoS 1 publishers, each with its own topic, that send as fast as the broker acknowledges. */
export class Publishers {
  readonly #links: Publisher[]

  constructor({ host, port }: Target, options: PublisherOptions) {
    this.#links = Array.from({ length: options.connections }, (_, i) => new Publisher(host, port, i, options))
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

  async close(): Promise<void> {
    await Promise.all(this.#links.map((link) => link.close()))
  }
}

class Publisher extends Link {
  acknowledged = 0
  readonly #ring: PublishRing
  readonly #inFlight: number
  #sent = 0
  #total = 0
  #packetId = 1

  constructor(host: string, port: number, index: number, { inFlight, payload }: PublisherOptions) {
    super({ host, port, version: 4, clientId: `publisher${index}` })
    const message = { version: 4, qos: 1, retain: false, payloadBytes: payload } as const
    this.#ring = new PublishRing({ ...message, publisher: index, topics: [`bench/${index}`], slotsMin: 1 })
    this.#inFlight = inFlight
  }

  publish(count: number): void {
    this.#total += count
    this.onChunkEnd()
  }

  override onAck(): void {
    this.acknowledged++
  }

  protected override onChunkEnd(): void {
    while (this.#sent < Math.min(this.#total, this.acknowledged + this.#inFlight)) {
      this.#packetId = this.#ring.stamp(0, 1, this.#sent++, 0, this.#packetId)
      this.append(this.#ring.bytes, 0, this.#ring.bytes.length)
    }
    this.flush()
  }
}
