import type { IPublishPacket, Packet } from 'mqtt-packet'
import { parseSharedFilter } from '../../../src/domain/topic.ts'
import type { Session } from './checker.ts'
import { idOf, Peer, type PeerOptions, reasonOf } from './peer.ts'

export interface SubscriberOptions extends PeerOptions {
  filter: string
  qos: 1 | 2
  /** The QoS that the SUBACK must grant. Default: `qos`. */
  grantedQos?: 1 | 2
  /** The maximum delay of an acknowledgement in ms, so that a kill catches messages at every stage of delivery. */
  ackMsMax: number
  /** The SUBSCRIBE may be refused, as by a node without a quorum. It is then retried on the next connection. */
  refusable?: boolean
}

const SUBSCRIBE_ID = 1

/** A subscriber with a persistent session. It keeps the QoS 2 receiver state across connections. */
export class Subscriber extends Peer {
  readonly #options: SubscriberOptions
  /** The QoS 2 packet ids awaiting PUBREL, each with its message [MQTT-4.3.3-10]. */
  readonly #received = new Map<number, string>()
  /** The packet ids on this connection that count against Receive Maximum. */
  readonly #open = new Set<number>()
  #answers: Packet[] = []
  #subscribed = false
  /** The ids of all received messages. */
  readonly got = new Set<string>()

  constructor(options: SubscriberOptions) {
    super(options)
    this.#options = options
  }

  /** True once the SUBACK has arrived. */
  get subscribed(): boolean {
    return this.#subscribed
  }

  /** The session name under which its deliveries are recorded. */
  protected get account(): string {
    return this.clientId
  }

  /** Additional fields of its session record in the history. */
  protected get terms(): Pick<Session, 'dueMs'> {
    return {}
  }

  protected override connected(): void {
    this.#open.clear()
    this.#answers = []
    if (this.#subscribed) return
    const { filter, qos } = this.#options
    this.send({ cmd: 'subscribe', messageId: SUBSCRIBE_ID, subscriptions: [{ topic: filter, qos }] })
  }

  protected override forgotten(): void {
    this.#received.clear()
    this.#subscribed = false
  }

  protected override received(packet: Packet): void {
    switch (packet.cmd) {
      case 'suback':
        return this.#admit(packet.granted as number[])
      case 'publish':
        return this.#take(packet)
      case 'pubrel':
        this.#received.delete(packet.messageId!)
        return this.acknowledge({ cmd: 'pubcomp', messageId: packet.messageId! })
      default:
        this.notice('protocol', `an unsolicited ${packet.cmd}, reason ${reasonOf(packet)}`)
    }
  }

  #admit(granted: readonly number[]): void {
    const { filter, qos, grantedQos = qos, refusable } = this.#options
    if (refusable && granted[0]! >= 0x80) return this.drop()
    if (granted[0] !== grantedQos) return this.notice('protocol', `"${filter}" was granted ${granted[0]}`)
    this.#subscribed = true
    const { sessions } = this.around.history
    // A client that lost its session keeps its record, because earlier messages are still owed to it.
    if (parseSharedFilter(filter) !== null || sessions.some(({ name }) => name === this.account)) return
    sessions.push({ name: this.account, filter, sinceMs: this.around.now(), ...this.terms })
  }

  #take(packet: IPublishPacket): void {
    const { qos, topic, dup, messageId: packetId = 0 } = packet
    const id = idOf(packet)
    if (qos > 0) this.#count(packetId, id)
    const known = qos === 2 ? this.#received.get(packetId) : undefined
    if (known !== undefined && known !== id) {
      this.notice('protocol', `packet id ${packetId} of ${known} came with ${id} before its PUBREL`)
    } else if (known !== undefined) {
      if (!dup) this.notice('protocol', `${id} was sent again without DUP, packet id ${packetId}`)
    } else {
      if (qos === 2) this.#received.set(packetId, id)
      this.got.add(id)
      const { account, connection } = this
      const atMs = this.around.now()
      const node = this.way === undefined ? {} : { node: this.way.node }
      this.around.history.deliveries.push({
        session: account,
        id,
        topic,
        qos,
        dup,
        packetId,
        connection,
        atMs,
        ...node,
      })
    }
    if (qos > 0) this.acknowledge({ cmd: qos === 1 ? 'puback' : 'pubrec', messageId: packetId })
  }

  /** Checks that packet ids are unique and that Receive Maximum is respected [MQTT-3.3.4-9]. */
  #count(packetId: number, id: string): void {
    if (this.#open.has(packetId)) this.notice('protocol', `${id} came with packet id ${packetId}, which is in use`)
    this.#open.add(packetId)
    if (this.#open.size > this.receiveMaximum) {
      this.notice('protocol', `${id} is one more than the Receive Maximum of ${this.receiveMaximum}`)
    }
  }

  /** Sends acknowledgements in the order in which the messages arrived [MQTT-4.6.0-2]. */
  protected acknowledge(packet: Packet): void {
    this.#answers.push(packet)
    if (this.#answers.length > 1) return
    const { connection } = this
    this.around.later(this.around.random.float() * this.#options.ackMsMax, () => {
      if (this.connection !== connection || !this.online) return
      for (const answer of this.#answers.splice(0)) this.sendAnswer(answer)
    })
  }

  protected sendAnswer(answer: Packet): void {
    if (answer.cmd !== 'pubrec') this.#open.delete(answer.messageId!)
    this.send(answer)
  }
}
