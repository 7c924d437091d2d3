import type { IConnectPacket, Packet } from 'mqtt-packet'
import type { Publish, Session } from '../durability/checker.ts'
import { idOf, Peer, type PeerOptions, payloadOf } from '../durability/peer.ts'
import { Subscriber, type SubscriberOptions } from '../durability/subscriber.ts'

/** A message that arrived on a connection that its client had already replaced. */
export interface StaleDelivery {
  session: string
  id: string
  /** The time of the newer connection's CONNACK. */
  sinceMs: number
  atMs: number
}

export interface ListenerOptions extends SubscriberOptions {
  staleDeliveries: StaleDelivery[]
}

/** A persistent subscriber that moves between nodes and sometimes leaves its old connection open. */
export class RoamingSubscriber extends Subscriber {
  readonly #staleDeliveries: StaleDelivery[]
  #sinceMs = Number.POSITIVE_INFINITY

  constructor(options: ListenerOptions) {
    super(options)
    this.#staleDeliveries = options.staleDeliveries
  }

  protected override connected(): void {
    this.#sinceMs = this.around.now()
    super.connected()
  }

  protected override disconnected(): void {
    this.#sinceMs = Number.POSITIVE_INFINITY
  }

  protected override onStalePacket(packet: Packet): void {
    if (packet.cmd !== 'publish') return
    const { clientId: session } = this
    this.#staleDeliveries.push({ session, id: idOf(packet), sinceMs: this.#sinceMs, atMs: this.around.now() })
  }
}

/**
 * A subscriber with a clean session. Each connection is checked separately, and messages sent during a fault are not
 * required.
 */
export class CleanSubscriber extends Subscriber {
  protected override get account(): string {
    return `${this.clientId}/${this.connection}`
  }

  protected override get terms(): Pick<Session, 'dueMs'> {
    return { dueMs: Number.POSITIVE_INFINITY }
  }

  /** Requires all messages from now on, for as long as the connection lasts. */
  expect(): void {
    this.#setDue(this.around.now())
  }

  protected override disconnected(): void {
    this.#setDue(Number.POSITIVE_INFINITY)
  }

  #setDue(fromMs: number): void {
    const session = this.around.history.sessions.find(({ name }) => name === this.account)
    if (session !== undefined) session.dueMs = fromMs
  }
}

/** A DISCONNECT after which the client waited until the broker closed the connection. */
export interface Withdrawal {
  /** Id of the will. */
  id: string
  node: string | undefined
  sentMs: number
  closedMs: number
  /** Whether the broker ended the connection for a reason of its own. Null: MQTT 3.1.1 does not show that. */
  endedByBroker: boolean | null
}

/** A client with a new will on each connection, which the watching client must receive. */
export class WillClient extends Peer {
  #will: Publish | null = null
  #polite = false
  /** Ids of wills of connections that ended with a DISCONNECT while nothing failed. */
  readonly cancelled = new Set<string>()
  /** DISCONNECTs that were sent while faults may have been active. */
  readonly withdrawals: Withdrawal[] = []
  #withdrawing: Omit<Withdrawal, 'closedMs' | 'endedByBroker'> | null = null
  /** Ids of all wills. */
  readonly wills: string[] = []

  readonly #topicPrefix: string

  constructor(options: PeerOptions, transient = true, topicPrefix = 'w') {
    super({ ...options, transient })
    this.#topicPrefix = topicPrefix
  }

  protected override get introduction(): Partial<IConnectPacket> {
    const number = this.connection
    const id = `${this.clientId}-${number}`
    const topic = `${this.#topicPrefix}/${id}`
    this.#will = { id, publisher: this.clientId, topic, qos: 2, number, sends: 1, sentMs: this.around.now() } as Publish
    Object.assign(this.#will, { answeredMs: null, outcome: 'unknown' })
    this.wills.push(id)
    this.around.history.publishes.push(this.#will)
    return { will: { topic, payload: Buffer.from(payloadOf(id)), qos: 2, retain: false } }
  }

  /** Sends DISCONNECT while no fault is active, so the will must not be published. */
  override part(): void {
    if (this.online) this.cancelled.add(this.#will!.id)
    this.#polite = true
    super.part()
  }

  /** Sends DISCONNECT, and records when the broker closes the connection. */
  withdraw(): void {
    this.#withdrawing = { id: this.#will!.id, node: this.way?.node, sentMs: this.around.now() }
    this.#polite = true
    super.part()
  }

  get withdrawing(): boolean {
    return this.#withdrawing !== null
  }

  /** Sends DISCONNECT without knowing whether the node receives it. */
  quit(): void {
    this.#polite = true
    this.leave(true)
  }

  protected override connected(): void {
    this.#polite = false
  }

  /** If the connection was accepted and ended without DISCONNECT, its will must be published. */
  protected override disconnected(): void {
    if (this.#withdrawing !== null) {
      const endedByBroker = this.version === 5 ? this.disconnectedByBroker === this.connection : null
      // If the client closed the connection itself, the broker has confirmed nothing.
      const closedMs = this.timedOut === this.connection ? Number.POSITIVE_INFINITY : this.around.now()
      this.withdrawals.push({ ...this.#withdrawing, closedMs, endedByBroker })
    }
    this.#withdrawing = null
    if (this.#polite) return
    const nowMs = this.around.now()
    Object.assign(this.#will!, { outcome: 'ok', sentMs: nowMs, answeredMs: nowMs })
  }

  protected override received(packet: Packet): void {
    this.notice('protocol', `unexpected ${packet.cmd}`)
  }

  protected override forgotten(): void {}
}

/** A {@link WillClient} that begins each connection with a message, which its earlier wills must precede. */
export class ReturningClient extends WillClient {
  protected override connected(): void {
    super.connected()
    const { clientId: publisher, connection: number } = this
    const id = `${publisher}-${number}-online`
    const topic = `w/${id}`
    const sent = { sends: 1, sentMs: this.around.now(), answeredMs: null, outcome: 'unknown' } as const
    this.around.history.publishes.push({ id, publisher, topic, qos: 1, number, ...sent })
    this.send({ cmd: 'publish', messageId: 1, topic, payload: payloadOf(id), qos: 1, retain: false, dup: false })
  }

  protected override received(packet: Packet): void {
    if (packet.cmd !== 'puback') super.received(packet)
  }
}
