import type {
  IConnackPacket,
  IConnectPacket,
  IPublishPacket,
  ISubackPacket,
  IUnsubackPacket,
  Packet,
  QoS,
} from 'mqtt-packet'
import { ClientConnection } from './client-connection.ts'
import { GROUP, matches, type Publish, type PublishHistory, payloadOf } from './history.ts'
import type { Machine } from './node.ts'
import { Ownership } from './ownership.ts'
import { type Outgoing, SessionState } from './session.ts'
import type { BrokerWorld } from './world.ts'

export interface DeviceOptions {
  tenant: string
  id: string
  version: 4 | 5
  /** Its session outlives its connections. */
  persistent: boolean
  /** The client's Receive Maximum. */
  receiveMaximum: number
  keepAliveSeconds: number
  /** It uses a packet id again as soon as the broker has acknowledged or refused it. */
  reusesPacketIds?: boolean
}

/** A subscription of the session, as the broker confirmed it. */
export interface Subscription {
  readonly filter: string
  qos: QoS
  /** When its SUBACK arrived, or infinity before that. */
  sinceMs: number
  /** When the client sent UNSUBSCRIBE or abandoned the session. No deliveries are required after that. */
  untilMs: number
}

export interface WillPlan {
  publish: Publish
  delaySeconds: number
}

/** Maximum publishes in flight. */
const OUTGOING_MAX = 12

/**
 * A client that follows MQTT whatever happens to its connections. It resends unacknowledged packets, acknowledges
 * deliveries, and reports protocol violations by the broker.
 */
export class Device {
  readonly it: BrokerWorld
  readonly ledger: PublishHistory
  readonly tenant: string
  readonly id: string
  readonly version: 4 | 5
  readonly persistent: boolean
  readonly receiveMaximum: number
  readonly keepAliveSeconds: number
  readonly #reusesPacketIds: boolean
  session: SessionState
  /** All sessions that the client has had, oldest first. */
  readonly sessions: SessionState[]
  /** The subscriptions of the current session and of ended ones. */
  readonly subscriptions: Subscription[] = []
  readonly links: ClientConnection[] = []
  readonly wills = new Map<ClientConnection, WillPlan>()
  /** The last connection that the client knows to be accepted. */
  current: ClientConnection | null = null
  /** When the broker gave the session to the latest connection that the client knows about. */
  #ownedSinceMs = 0
  readonly #ownership = new Ownership()
  /**
   * The client has discarded its session, and sets Clean Start on every CONNECT until one is accepted [MQTT-3.2.2-4].
   */
  #needsCleanStart = false
  /** The broker has a session that this client has not discarded. */
  #established = false
  /** The last connection had Clean Start and may have been accepted while the old session could not be deleted. */
  #cleanStartUnconfirmed = false
  #pings: () => void = () => {}
  readonly #pending = new Map<number, { link: ClientConnection; filter: string; qos: QoS | null }>()
  onConnected: (link: ClientConnection) => void = () => {}
  onLost: (link: ClientConnection) => void = () => {}
  onMessage: (publish: Publish, packet: IPublishPacket, link: ClientConnection) => void = () => {}

  constructor(it: BrokerWorld, ledger: PublishHistory, options: DeviceOptions) {
    const { tenant, id, version, persistent, receiveMaximum, keepAliveSeconds } = options
    this.it = it
    this.ledger = ledger
    this.tenant = tenant
    this.id = id
    this.version = version
    this.persistent = persistent
    this.receiveMaximum = version === 5 ? receiveMaximum : 65_535
    this.keepAliveSeconds = keepAliveSeconds
    this.#reusesPacketIds = options.reusesPacketIds ?? false
    this.session = new SessionState(this.name, ledger)
    this.sessions = [this.session]
  }

  get name(): string {
    return `${this.tenant}/${this.id}`
  }

  get connected(): boolean {
    return this.current?.state === 'open'
  }

  /** Whether a SUBSCRIBE or UNSUBSCRIBE is in flight. */
  get changing(): boolean {
    return this.#pending.size > 0
  }

  /** Whether the client has no requests in flight. */
  get idle(): boolean {
    const { outgoing, incoming, unacknowledged } = this.session
    return outgoing.length + incoming.size + unacknowledged.size + this.#pending.size === 0
  }

  fail(reason: string): never {
    return this.ledger.fail(reason)
  }

  // --- client actions

  connect(
    machine: Machine,
    { cleanStart = false, will }: { cleanStart?: boolean; will?: WillPlan } = {},
  ): ClientConnection | null {
    if (cleanStart) this.#discardSession()
    this.#needsCleanStart ||= cleanStart
    const clean = this.#needsCleanStart
    const kept = will !== undefined || this.#keeps(clean)
    const link = new ClientConnection(this, machine, { number: this.links.length + 1, cleanStart: clean, kept })
    this.links.push(link)
    if (will !== undefined) {
      this.wills.set(link, will)
      will.publish.connection = link
    }
    const packet: IConnectPacket = {
      cmd: 'connect',
      protocolId: 'MQTT',
      protocolVersion: this.version,
      clientId: this.id,
      // Before MQTT 5, a session that ends with its connection must be a clean session.
      clean: clean || (this.version === 4 && !this.persistent),
      keepalive: this.keepAliveSeconds,
      username: `${this.tenant}/${this.id}`,
      ...(this.version === 5
        ? { properties: { sessionExpiryInterval: this.persistent ? 7_200 : 0, receiveMaximum: this.receiveMaximum } }
        : {}),
      ...(will === undefined ? {} : { will: willOf(will, this.version) }),
    }
    return link.open(packet) ? link : null
  }

  /** Publishes a message. Returns false if it cannot, for example because too many are in flight. */
  publish(fields: Pick<Publish, 'topic' | 'qos' | 'retain'>): boolean {
    const { outgoing } = this.session
    // During a clean start, the old connection must not be used: the packet ids of the two sessions would collide.
    if (!this.connected || this.#needsCleanStart || outgoing.length >= OUTGOING_MAX) return false
    const publish = this.ledger.add({ ...fields, tenant: this.tenant, publisher: this.name, will: false })
    const id = fields.qos === 0 ? 0 : this.#reusesPacketIds ? this.session.lowestFreeId() : this.session.nextId()
    if (fields.qos > 0) outgoing.push({ id, publish, state: 'sent' })
    else publish.outcome = 'unknown'
    this.#send({ id, publish, state: 'sent' }, false)
    return true
  }

  /** @param retainHandling 0 requests the retained messages */
  subscribe(filter: string, qos: QoS, retainHandling = 0): void {
    const { current } = this
    if (current === null || !this.connected) return
    const id = this.session.nextId()
    this.#pending.set(id, { link: current, filter, qos })
    const options = this.version === 5 ? { nl: false, rap: false, rh: retainHandling } : {}
    const subscriptions = [{ topic: filter, qos, ...options }]
    current.send({ cmd: 'subscribe', messageId: id, subscriptions } as Packet)
  }

  unsubscribe(filter: string): void {
    const { current } = this
    if (current === null || !this.connected) return
    for (const each of this.subscriptions) if (each.filter === filter) this.#over(each)
    this.session.unsubscribed()
    const id = this.session.nextId()
    this.#pending.set(id, { link: current, filter, qos: null })
    current.send({ cmd: 'unsubscribe', messageId: id, unsubscriptions: [filter] } as Packet)
  }

  /** The filters that the client is, or may be, subscribed to. */
  get filters(): string[] {
    return this.subscriptions.filter(({ untilMs }) => untilMs === Number.POSITIVE_INFINITY).map(({ filter }) => filter)
  }

  // --- connection events

  /** Called when the broker sends the connection's CONNACK. */
  owned(link: ClientConnection): void {
    this.#ownership.owned(link, this.ledger.nowMs)
  }

  acts(link: ClientConnection, packet: Packet): void {
    const { nowMs } = this.ledger
    const will = this.wills.get(link)?.publish
    if (will !== undefined && will.leftMs < nowMs) {
      this.fail(`M6: ${link.name} sends ${packet.cmd} though its will was published`)
    }
    const owner = this.#ownership.acts(link, nowMs, this.it.metMs())
    if (owner === null) return
    this.fail(
      `M4: ${link.name} sends ${packet.cmd} though ${owner.name} has had the session since ${owner.ownsSinceMs!.toFixed(0)}`,
    )
  }

  /**
   * Whether the client knows that a later connection has taken over the session. Packets that still arrive on the older
   * one were sent before the takeover, and are ignored.
   */
  isPast({ ownsSinceMs }: ClientConnection): boolean {
    return ownsSinceMs !== null && ownsSinceMs < this.#ownedSinceMs
  }

  took(link: ClientConnection, packet: Packet): void {
    switch (packet.cmd) {
      case 'connack':
        return this.#connected(link, packet)
      case 'publish':
        return this.#took(link, packet)
      case 'puback':
        return this.#answered(packet.messageId!, (packet.reasonCode ?? 0) < 0x80)
      case 'pubrec':
        return this.#recorded(link, packet.messageId!, (packet.reasonCode ?? 0) < 0x80)
      case 'pubrel':
        this.#released(packet.messageId!)
        link.send({ cmd: 'pubcomp', messageId: packet.messageId! } as Packet)
        return link.done(packet.messageId!)
      case 'pubcomp':
        return this.#remove(packet.messageId!)
      case 'suback':
        return this.#subscribed(packet)
      case 'unsuback':
        return this.#unsubscribed(packet)
      default:
    }
  }

  lost(link: ClientConnection): void {
    for (const [id, pending] of this.#pending) if (pending.link === link) this.#pending.delete(id)
    if (this.current === link) {
      this.current = null
      this.#pings()
      if (!this.#keeps(link.cleanStart)) this.#discardSession()
    }
    this.onLost(link)
  }

  #connected(link: ClientConnection, packet: IConnackPacket): void {
    const code = (this.version === 5 ? packet.reasonCode : packet.returnCode) ?? 0
    if (code !== 0) {
      this.it.count(`CONNACK ${code}`)
      return link.end('cut')
    }
    if (packet.sessionPresent && this.#needsCleanStart && !link.cleanStart) {
      // This CONNECT overtook the one with Clean Start, so the broker resumed a session that the client has discarded
      // [MQTT-3.2.2-4].
      this.it.count('CONNACK for a discarded session')
      return link.end('cut')
    }
    if (packet.sessionPresent && this.#cleanStartUnconfirmed) {
      // The client has no state for this session, so it must not use it [MQTT-3.2.2-4].
      this.it.count('excused: session may have survived a Clean Start without quorum')
      this.#needsCleanStart = true
      return link.end('cut')
    }
    this.#cleanStartUnconfirmed = link.cleanStart && !link.kept && this.ledger.apartSince(link.connectedMs)
    link.state = 'open'
    this.#ownedSinceMs = link.ownsSinceMs!
    const older = this.current
    this.current = link
    this.#checkPresent(link, packet.sessionPresent)
    if (older !== null && older !== link && !this.#keeps(older.cleanStart)) {
      older.deaf = true
      this.#discardSession()
    }
    this.#established = this.#keeps(link.cleanStart)
    this.#ping(link)
    // [MQTT-4.4.0-1]
    for (const outgoing of this.session.outgoing) this.#send(outgoing, true)
    this.onConnected(link)
  }

  /** Checks the Session Present flag against what the broker guarantees. */
  #checkPresent(link: ClientConnection, present: boolean): void {
    if (present && link.cleanStart) this.fail(`${link.name}: a session is present after a clean start`)
    if (present && !this.persistent) this.fail(`${link.name}: a session outlived its connection`)
    // Another CONNECT with Clean Start may be in flight, and would end this session too.
    if (link.cleanStart)
      this.#needsCleanStart = this.links.some((other) => other.cleanStart && other.state === 'connecting')
    if (present) return
    if (this.#established && !link.cleanStart) this.fail(`M1: the session of ${link.name} is lost`)
    // Also discard any state that another connection has created meanwhile.
    if (link.cleanStart || this.session.outgoing.length + this.session.incoming.size > 0) this.#discardSession()
  }

  #took(link: ClientConnection, packet: IPublishPacket): void {
    const { topic, qos, messageId = 0, dup, retain, payload } = packet
    const publish = this.ledger.read(this.tenant, topic, payload as Buffer)
    const how = { persistent: this.persistent, shared: this.#shares(topic), sinceMs: this.#sinceMs(topic) }
    this.session.received({ id: messageId, qos, dup, retain, publish }, link.number, how)
    this.onMessage(publish, packet, link)
    if (qos === 1) {
      this.#later(link, () => {
        this.session.unacknowledged.delete(messageId)
        link.send({ cmd: 'puback', messageId } as Packet)
        link.done(messageId)
      })
    } else if (qos === 2) this.#later(link, () => link.send({ cmd: 'pubrec', messageId } as Packet))
  }

  /** Whether the topic may arrive through a shared group, including one that the client is joining or has left. */
  #shares(topic: string): boolean {
    const filters = [...this.subscriptions, ...this.#pending.values()].map(({ filter }) => filter)
    return topic.startsWith('s/') && filters.some((filter) => filter.startsWith('$share/'))
  }

  #sinceMs(topic: string): number {
    const found = this.subscriptions.filter(({ filter, untilMs }) => {
      return untilMs === Number.POSITIVE_INFINITY && matches(filter, topic)
    })
    return Math.max(...found.map(({ sinceMs }) => sinceMs), found.length === 0 ? Number.POSITIVE_INFINITY : 0)
  }

  /** Sends an acknowledgement, sometimes after a delay. */
  #later(link: ClientConnection, answer: () => void): void {
    const { world } = this.it
    const session = this.session
    const delayMs = world.random.below(8) === 0 ? world.random.below(400) : 0
    const run = () => {
      if (link.state === 'open' && !link.deaf && session === this.session) answer()
    }
    if (delayMs === 0) run()
    else world.clock.after(delayMs, run)
  }

  #answered(id: number, accepted: boolean): void {
    const found = this.session.outgoing.find((outgoing) => outgoing.id === id && outgoing.state === 'sent')
    if (found === undefined) return
    this.ledger.answered(found.publish, accepted)
    this.#remove(id)
  }

  #recorded(link: ClientConnection, id: number, accepted: boolean): void {
    const found = this.session.outgoing.find((outgoing) => outgoing.id === id)
    if (found !== undefined) this.ledger.answered(found.publish, accepted)
    if (!accepted) return this.#remove(id)
    if (found !== undefined) found.state = 'recorded'
    link.send({ cmd: 'pubrel', messageId: id } as Packet)
  }

  #released(id: number): void {
    const publish = this.session.incoming.get(id)
    this.session.incoming.delete(id)
    if (publish !== undefined && this.filters.includes(GROUP)) publish.member ??= this
  }

  #remove(id: number): void {
    const { outgoing } = this.session
    const at = outgoing.findIndex((each) => each.id === id)
    if (at >= 0) outgoing.splice(at, 1)
  }

  #subscribed({ messageId, granted }: ISubackPacket): void {
    const pending = this.#pending.get(messageId!)
    this.#pending.delete(messageId!)
    if (pending === undefined || pending.qos === null) return
    const code = granted[0] as number
    if (code > 2) return this.it.count(`SUBACK ${code}`)
    for (const each of this.subscriptions) if (each.filter === pending.filter) this.#over(each)
    const { filter } = pending
    const sinceMs = this.ledger.nowMs
    this.subscriptions.push({ filter, qos: code as QoS, sinceMs, untilMs: Number.POSITIVE_INFINITY })
  }

  #unsubscribed({ messageId }: IUnsubackPacket): void {
    this.#pending.delete(messageId!)
  }

  /** Whether the session outlives that connection. Before MQTT 5, a clean session does not. */
  #keeps(cleanStart: boolean): boolean {
    return this.persistent && !(this.version === 4 && cleanStart)
  }

  #over(subscription: Subscription): void {
    subscription.untilMs = Math.min(subscription.untilMs, this.ledger.nowMs)
  }

  #send({ id, publish, state }: Outgoing, again: boolean): void {
    const link = this.current!
    if (state === 'recorded') return link.send({ cmd: 'pubrel', messageId: id } as Packet)
    publish.attempts++
    publish.connection ??= link
    publish.nodes.add(link.machine.name)
    const { topic, qos, retain } = publish
    link.send({
      cmd: 'publish',
      topic,
      qos,
      retain,
      dup: again,
      payload: payloadOf(publish),
      ...(qos > 0 ? { messageId: id } : {}),
    } as Packet)
  }

  /** Discards the session, after which no deliveries are required for it. */
  #discardSession(): void {
    this.#established = false
    for (const { publish } of this.session.outgoing) if (publish.outcome === 'open') publish.outcome = 'unknown'
    for (const each of this.subscriptions) this.#over(each)
    this.session = new SessionState(this.name, this.ledger)
    this.sessions.push(this.session)
  }

  #ping(link: ClientConnection): void {
    this.#pings()
    if (this.keepAliveSeconds === 0) return
    this.#pings = this.it.world.clock.after(this.keepAliveSeconds * 400, () => {
      if (this.current !== link || link.state !== 'open') return
      link.send({ cmd: 'pingreq' })
      this.#ping(link)
    })
  }
}

function willOf({ publish, delaySeconds }: WillPlan, version: 4 | 5): NonNullable<IConnectPacket['will']> {
  const { topic, qos, retain } = publish
  const payload = payloadOf(publish)
  return { topic, payload, qos, retain, ...(version === 5 ? { properties: { willDelayInterval: delaySeconds } } : {}) }
}
