/** Persistent clients that follow the MQTT retry rules across reconnects, and move to the next node each time. */
import type { Packet } from 'mqtt-packet'
import { Client } from '../client.ts'
import type { Published, Receiver } from './ledger.ts'

const TICK_MS = 50
/** A connection without a CONNACK after this time is dropped. */
const CONNECT_MS_MAX = 15_000

abstract class ReconnectingClient {
  readonly id: string
  /** Protocol violations that this client saw. */
  readonly problems: string[] = []
  readonly #ports: readonly number[]
  readonly #protocolVersion: 4 | 5
  #nextNode: number
  #client: Client | null = null
  #connectedAtMs = 0
  #accepted = false
  #hasSession = false
  #timer: NodeJS.Timeout | undefined

  constructor(id: string, ports: readonly number[], firstNode: number, protocolVersion: 4 | 5) {
    this.id = id
    this.#ports = ports
    this.#nextNode = firstNode
    this.#protocolVersion = protocolVersion
  }

  get isOnline(): boolean {
    return this.#accepted && this.#client?.closed === false
  }

  start(): void {
    this.#timer ??= setInterval(() => (this.isOnline ? this.tick() : this.#reconnect()), TICK_MS)
  }

  stop(): void {
    clearInterval(this.#timer)
    this.#timer = undefined
    this.move()
  }

  /** Drops the connection. A started client then connects to the next node. */
  move(): void {
    this.#client?.drop()
    this.#client = null
    this.#accepted = false
  }

  /** Makes the next CONNACK without a session a problem. */
  protected expectSession(): void {
    this.#hasSession = true
  }

  protected send(packet: Packet): void {
    this.#client?.send(packet)
  }

  protected tick(): void {}
  protected abstract connected(): void
  protected abstract receive(packet: Packet): void

  #reconnect(): void {
    if (this.#client?.closed === false && performance.now() - this.#connectedAtMs < CONNECT_MS_MAX) return
    this.move()
    const port = this.#ports[this.#nextNode++ % this.#ports.length]!
    const client = new Client(port, this.id, { protocolVersion: this.#protocolVersion })
    this.#client = client
    this.#connectedAtMs = performance.now()
    client.onPacket = (packet) => {
      if (client !== this.#client) return
      if (packet.cmd !== 'connack') return this.receive(packet)
      if ((packet.reasonCode ?? packet.returnCode) !== 0) return this.move()
      if (this.#hasSession && !packet.sessionPresent) this.problems.push(`${this.id}: session lost`)
      this.#hasSession = true
      this.#accepted = true
      this.connected()
    }
  }
}

export interface PublisherOptions {
  /** Returns the topic of the next message. */
  topic(): string
  qos: 1 | 2
  retain: boolean
  inFlightMax: number
}

export interface PublisherState {
  published: Published[]
  /** The packet id and the sequence number of each unfinished publish. */
  inFlight: [number, number][]
}

export class Publisher extends ReconnectingClient {
  readonly published: Published[] = []
  acknowledged = 0
  paused = false
  /** The longest time between two acknowledgements, since the caller last reset it. */
  longestGapMs = 0
  #acknowledgedAtMs: number | null = null
  readonly #options: PublisherOptions
  /** By packet id, oldest first. A QoS 2 message stays until its PUBCOMP. */
  readonly #inFlight = new Map<number, Published>()

  constructor(id: string, ports: readonly number[], firstNode: number, options: PublisherOptions) {
    super(id, ports, firstNode, 5)
    this.#options = options
  }

  get isIdle(): boolean {
    return this.#inFlight.size === 0
  }

  save(): PublisherState {
    return { published: this.published, inFlight: [...this.#inFlight].map(([id, { sequence }]) => [id, sequence]) }
  }

  restore({ published, inFlight }: PublisherState): void {
    this.published.push(...published)
    for (const [id, sequence] of inFlight) this.#inFlight.set(id, published[sequence - 1]!)
    this.expectSession()
  }

  protected override tick(): void {
    const { topic, qos, inFlightMax } = this.#options
    for (let burst = 0; burst < 2 && !this.paused && this.#inFlight.size < inFlightMax; burst++) {
      const message: Published = { topic: topic(), sequence: this.published.length + 1, qos, outcome: 'pending' }
      const messageId = (message.sequence % 65_535) + 1
      this.published.push(message)
      this.#inFlight.set(messageId, message)
      this.#transmit(messageId, message, false)
    }
  }

  protected connected(): void {
    for (const [messageId, message] of this.#inFlight) {
      message.wasResent = true
      this.#transmit(messageId, message, true)
    }
  }

  protected receive(packet: Packet): void {
    if (packet.cmd === 'pubcomp') this.#inFlight.delete(packet.messageId!)
    if (packet.cmd !== 'puback' && packet.cmd !== 'pubrec') return
    const messageId = packet.messageId!
    const message = this.#inFlight.get(messageId)
    if (message === undefined) return void this.problems.push(`${this.id}: ${packet.cmd} for unused id ${messageId}`)
    const accepted = (packet.reasonCode ?? 0) < 0x80
    message.outcome = accepted ? 'acknowledged' : 'refused'
    if (accepted) this.#countAcknowledgement()
    if (accepted && packet.cmd === 'pubrec') this.send({ cmd: 'pubrel', messageId })
    else this.#inFlight.delete(messageId)
  }

  #countAcknowledgement(): void {
    const nowMs = performance.now()
    this.longestGapMs = Math.max(this.longestGapMs, nowMs - (this.#acknowledgedAtMs ?? nowMs))
    this.#acknowledgedAtMs = nowMs
    this.acknowledged++
  }

  #transmit(messageId: number, { topic, sequence, qos, outcome }: Published, dup: boolean): void {
    if (outcome === 'acknowledged') this.send({ cmd: 'pubrel', messageId })
    else
      this.send({ cmd: 'publish', topic, payload: String(sequence), qos, retain: this.#options.retain, dup, messageId })
  }
}

export class Subscriber extends ReconnectingClient {
  isSubscribed = false
  readonly #filter: string
  readonly #qos: 1 | 2
  readonly #receiver: Receiver
  /** Packet ids of QoS 2 messages that were received and not released yet. */
  readonly #unreleased = new Set<number>()

  constructor(
    id: string,
    ports: readonly number[],
    firstNode: number,
    options: { filter: string; receiver: Receiver; protocolVersion: 4 | 5 },
  ) {
    super(id, ports, firstNode, options.protocolVersion)
    this.#filter = options.filter
    this.#qos = options.receiver.qos ?? 2
    this.#receiver = options.receiver
  }

  /** Returns the packet ids that await their PUBREL. */
  save(): number[] {
    return [...this.#unreleased]
  }

  restore(unreleased: readonly number[]): void {
    for (const id of unreleased) this.#unreleased.add(id)
    this.isSubscribed = true
    this.expectSession()
  }

  protected connected(): void {
    if (!this.isSubscribed)
      this.send({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: this.#filter, qos: this.#qos }] })
  }

  protected receive(packet: Packet): void {
    const messageId = packet.messageId!
    if (packet.cmd === 'suback') {
      this.isSubscribed = packet.granted[0] === this.#qos
      if (!this.isSubscribed) this.move()
    } else if (packet.cmd === 'pubrel') {
      this.#unreleased.delete(messageId)
      this.send({ cmd: 'pubcomp', messageId })
    } else if (packet.cmd === 'publish') {
      const isResent = packet.qos === 2 && this.#unreleased.has(messageId)
      if (!isResent)
        this.#receiver.arrivals.push({
          topic: packet.topic,
          sequence: Number(packet.payload.toString()),
          dup: packet.dup,
        })
      if (packet.qos === 2) this.#unreleased.add(messageId)
      this.send({ cmd: packet.qos === 2 ? 'pubrec' : 'puback', messageId })
    }
  }
}
