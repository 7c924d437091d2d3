import type { Packet } from 'mqtt-packet'
import type { Publish } from './checker.ts'
import { Peer, type PeerOptions, payloadOf, reasonOf } from './peer.ts'

export interface PublisherOptions extends PeerOptions {
  topics: readonly string[]
  /** Maximum number of publishes in flight. */
  window: number
  /** The QoS of all its publishes. Default: 1 or 2 at random. */
  qos?: 1 | 2
}

interface Flight {
  packetId: number
  publish: Publish
  /** True between PUBREC and PUBCOMP. */
  released: boolean
}

/**
 * Publishes with QoS 1 and 2 from a persistent session. After a reconnect, it resends everything in flight in the
 * original order [MQTT-4.4.0-1], as PUBLISH with DUP or as PUBREL.
 */
export class Publisher extends Peer {
  /** The number of publishes that it may still start. */
  budget = 0
  acknowledged = 0
  readonly #options: PublisherOptions
  /** The publishes in flight by packet id, in the order in which they were first sent. */
  readonly #flights = new Map<number, Flight>()
  #number = 0
  #packetId = 0

  constructor(options: PublisherOptions) {
    super(options)
    this.#options = options
  }

  /** True if no publish is in flight. */
  get idle(): boolean {
    return this.budget === 0 && this.#flights.size === 0
  }

  /** Describes the publishes in flight, for error messages. */
  get waitsFor(): string {
    const words = [...this.#flights.values()].slice(0, 3).map(({ publish, released }) => {
      const { id, qos, sends, ways } = publish
      const last = ways?.at(-1)
      const where = last === undefined ? '' : `, last to ${last.node} since ${last.acceptedMs.toFixed(0)} ms`
      return `${id} (QoS ${qos}, ${released ? 'released' : 'not answered'}, sent ${sends} times${where})`
    })
    return `${this.#flights.size} of ${this.online ? 'an open' : 'no'} connection: ${words.join(', ')}`
  }

  /** Allows `count` more publishes to start. */
  produce(count: number): void {
    this.budget += count
    this.#pump()
  }

  /** Publishes one final message to each topic with each QoS, which marks the end of that stream. */
  produceLast(): void {
    const { topics, qos } = this.#options
    const all = qos === undefined ? ([1, 2] as const) : [qos]
    for (const topic of topics) for (const each of all) this.#begin(topic, each)
  }

  protected override connected(): void {
    for (const flight of this.#flights.values()) {
      if (flight.released) this.#sendRelease(flight)
      else this.#sendPublish(flight)
    }
    this.#pump()
  }

  protected override forgotten(): void {
    this.#flights.clear()
  }

  protected override received(packet: Packet): void {
    const flight = this.#flights.get(packet.messageId ?? 0)
    if (flight === undefined) {
      // A PUBREL may have been sent on two connections, with a PUBCOMP only for the second.
      this.notice('protocol', `${packet.cmd} for packet id ${packet.messageId}, which is not in use`)
      return
    }
    const { publish } = flight
    const expected = publish.qos === 1 ? ['puback'] : flight.released ? ['pubrec', 'pubcomp'] : ['pubrec']
    if (!expected.includes(packet.cmd)) {
      this.notice('protocol', `${packet.cmd} for ${publish.id}, expected ${expected.join(' or ')}`)
      return
    }
    if (packet.cmd === 'pubcomp') this.#end(flight)
    else this.#acknowledge(flight, reasonOf(packet))
    this.#pump()
  }

  #acknowledge(flight: Flight, reasonCode: number): void {
    const { publish } = flight
    if (publish.answeredMs === null) {
      publish.answeredMs = this.around.now()
      publish.outcome = reasonCode < 0x80 ? 'ok' : 'failed'
      if (publish.outcome === 'ok') this.acknowledged++
    }
    if (publish.qos === 1 || reasonCode >= 0x80) return this.#end(flight)
    flight.released = true
    this.#sendRelease(flight)
  }

  #end(flight: Flight): void {
    this.#flights.delete(flight.packetId)
  }

  #pump(): void {
    const { topics, window, qos } = this.#options
    const { random } = this.around
    while (this.online && this.budget > 0 && this.#flights.size < window) {
      this.budget--
      this.#begin(topics[random.below(topics.length)]!, qos ?? (random.below(2) === 0 ? 1 : 2))
    }
  }

  #begin(topic: string, qos: 1 | 2): void {
    const number = ++this.#number
    const publish: Publish = {
      id: `${this.clientId}-${number}`,
      publisher: this.clientId,
      topic,
      qos,
      number,
      sends: 0,
      sentMs: this.around.now(),
      answeredMs: null,
      outcome: 'unknown',
    }
    this.around.history.publishes.push(publish)
    const flight: Flight = { packetId: this.#freePacketId(), publish, released: false }
    this.#flights.set(flight.packetId, flight)
    if (this.online) this.#sendPublish(flight)
  }

  #sendPublish({ packetId, publish }: Flight): void {
    const { topic, qos, id } = publish
    const dup = publish.sends++ > 0
    const { way } = this
    if (way !== undefined) (publish.ways ??= []).push(way)
    this.send({ cmd: 'publish', topic, qos, dup, retain: false, messageId: packetId, payload: payloadOf(id) })
  }

  #sendRelease({ packetId }: Flight): void {
    this.send({ cmd: 'pubrel', messageId: packetId })
  }

  #freePacketId(): number {
    do this.#packetId = (this.#packetId % 65_535) + 1
    while (this.#flights.has(this.#packetId))
    return this.#packetId
  }
}
