/** An MQTT client that can pipeline its packets and withhold its acknowledgements. It records everything in a history. */
import mqtt, { type IPublishPacket, type Packet } from 'mqtt-packet'
import type { ConnectOptions } from './model/broker.ts'
import type { Arrival, Connection, Exchange, History, Publish, Request } from './model/history.ts'
import type { Message, Subscription } from './model/session.ts'
import { connectPacket, requestPacket } from './packets.ts'
import type { Socket, Target, Tenant } from './targets/target.ts'

export interface Stage {
  target: Target
  tenant: Tenant
  history: History
  nodes: number
  /** Returns the time, which is later than any that it has returned before. */
  tick(): number
  /** Called for each packet that arrives. */
  onPacket(): void
}

export interface Options extends ConnectOptions {
  at: number
  version: 4 | 5
}

/** A client abandons a publish after this many retransmissions, because MQTT 3.1.1 would repeat a refused one without end. */
const RETRANSMISSIONS_MAX = 2
const QUOTA_EXCEEDED = 0x97

interface Outgoing {
  request: Request
  transmissions: number
  /** True at QoS 2 after the PUBREC. */
  isReleased: boolean
  responded(): void
}

interface Link {
  connection: Connection
  socket: Socket
  unsent: Buffer[]
  /** The acknowledgements that the client withholds, or null if it sends them. */
  withheld: (() => void)[] | null
  pings: Outgoing[]
  /** The broker's Receive Maximum. */
  window: number
  /** Called when a publish has finished, or the connection has ended. */
  wake(): void
}

export class Client {
  readonly id: string
  readonly #stage: Stage
  #link: Link | null = null
  #lastPacketId = 0
  /** The client's half of the session: its unfinished requests, and the QoS 2 messages that await their PUBREL. */
  readonly #outgoing = new Map<number, Outgoing>()
  readonly #incoming = new Map<number, Arrival>()

  constructor(stage: Stage, id: string) {
    this.#stage = stage
    this.id = id
  }

  get connection(): Connection | null {
    return this.#link?.connection ?? null
  }

  get isReading(): boolean {
    return !this.connection?.stalls.some(({ of, untilMs }) => of === 'reads' && untilMs === Infinity)
  }

  /** Abandons the current connection, and opens another one. Resolves with true if the broker accepts it. */
  async connect({ at, ...options }: Options): Promise<boolean> {
    const { tenant, history, nodes, tick } = this.#stage
    this.#abandon('takeover')?.socket.resume()
    const connection: Connection = {
      ...options,
      ...pendingExchange(tick()),
      client: this.id,
      node: at % nodes,
      process: null,
      sessionPresent: false,
      requests: [],
      arrivals: [],
      stalls: [],
      leftMs: Infinity,
      leftBy: null,
      flushedMs: Infinity,
      closedMs: Infinity,
    }
    history.connections.push(connection)
    const parser = mqtt.parser({ protocolVersion: options.version })
    const link = { connection, unsent: [], withheld: null, pings: [], window: Infinity, wake() {} } as unknown as Link
    const closed = () => {
      connection.closedMs = Math.min(connection.closedMs, tick())
      if (this.#link === link) this.#abandon(null)
    }
    parser.on('packet', (packet) => this.#link === link && this.#receive(link, packet))
    const socket = await tenant.dial(at, { data: (bytes) => void parser.parse(bytes), closed })
    if (socket === null) closed()
    if (socket === null || connection.closedMs < Infinity) return false
    this.#link = Object.assign(link, { socket })
    connection.process = socket.process
    this.#send(link, connectPacket(tenant, connection))
    while (this.#link === link && connection.result === null) await woken(link)
    return connection.result === 'accepted'
  }

  async leave(how: 'disconnect' | 'close' | 'reset'): Promise<void> {
    const link = this.#link
    if (link === null) return
    if (how === 'disconnect') this.#send(link, { cmd: 'disconnect' })
    this.#flush(link)
    this.#abandon(how)
    if (how === 'reset') return link.socket.reset()
    link.socket.end()
    await link.socket.flushed()
    link.connection.flushedMs = this.#stage.tick()
  }

  /** Whether the broker's Receive Maximum allows another publish. */
  get hasCapacity(): boolean {
    const inFlight = [...this.#outgoing.values()].filter(({ request }) => request.type === 'publish')
    return this.#link === null || inFlight.length < this.#link.window
  }

  async capacity(): Promise<void> {
    while (!this.hasCapacity) await woken(this.#link!)
  }

  /** These four resolve with the response, or when the connection ends. */
  publish(message: Message): Promise<void> {
    return this.#request({ type: 'publish', message, repeats: null, ...pendingExchange(this.#stage.tick()) })
  }

  subscribe(subscriptions: Subscription[]): Promise<void> {
    return this.#request({ type: 'subscribe', subscriptions, ...pendingExchange(this.#stage.tick()) })
  }

  unsubscribe(filters: string[]): Promise<void> {
    return this.#request({ type: 'unsubscribe', filters, ...pendingExchange(this.#stage.tick()) })
  }

  ping(): Promise<void> {
    return this.#request({ type: 'ping', ...pendingExchange(this.#stage.tick()) })
  }

  stall(of: 'acks' | 'reads'): void {
    const link = this.#link
    link?.connection.stalls.push({ of, fromMs: this.#stage.tick(), untilMs: Infinity })
    if (of === 'reads') link?.socket.pause()
    else if (link !== null) link.withheld ??= []
  }

  resume(): void {
    const link = this.#link
    if (link === null) return
    this.#endStalls(link)
    const withheld = link.withheld ?? []
    link.withheld = null
    for (const acknowledge of withheld) acknowledge()
    link.socket.resume()
  }

  #endStalls({ connection }: Link): void {
    for (const stall of connection.stalls) stall.untilMs = Math.min(stall.untilMs, this.#stage.tick())
  }

  /** Stops using the connection. Whatever still arrives on it counts as lost. */
  #abandon(how: Connection['leftBy']): Link | null {
    const link = this.#link
    if (link === null) return null
    this.#flush(link)
    this.#link = null
    this.#endStalls(link)
    if (how !== null) Object.assign(link.connection, { leftBy: how, leftMs: this.#stage.tick() })
    for (const { responded } of [...this.#outgoing.values(), ...link.pings]) responded()
    link.wake()
    return link
  }

  #request(request: Request, packetId = ++this.#lastPacketId, transmissions = 1): Promise<void> {
    const link = this.#link
    if (link === null) return Promise.resolve()
    link.connection.requests.push(request)
    this.#send(link, requestPacket(this.#stage.tenant, request, packetId))
    if (request.type === 'publish' && request.message.qos === 0) return Promise.resolve()
    return new Promise((responded) => {
      const outgoing = { request, transmissions, isReleased: false, responded }
      if (request.type === 'ping') link.pings.push(outgoing)
      else this.#outgoing.set(packetId, outgoing)
    })
  }

  /** Packets that are sent at one time leave in one write. */
  #send(link: Link, packet: Packet): void {
    link.unsent.push(mqtt.generate(packet, { protocolVersion: link.connection.version }))
    if (link.unsent.length === 1) void this.#stage.target.sleep(0).then(() => this.#flush(link))
  }

  #flush(link: Link): void {
    if (link.unsent.length > 0 && this.#link === link) link.socket.write(Buffer.concat(link.unsent.splice(0)))
  }

  #receive(link: Link, packet: Packet): void {
    this.#stage.onPacket()
    const { messageId = 0 } = packet
    const outgoing = this.#outgoing.get(messageId)
    const code = 'reasonCode' in packet ? (packet.reasonCode ?? 0) : 0
    switch (packet.cmd) {
      case 'connack':
        this.#record(link.connection, (packet.returnCode ?? code) === 0 ? 0 : 0x80)
        link.connection.sessionPresent = packet.sessionPresent
        link.window = packet.properties?.receiveMaximum ?? Infinity
        if (link.connection.result === 'accepted') this.#continueSession(link)
        return link.wake()
      case 'publish':
        return this.#deliver(link, packet)
      case 'pubrel': {
        const arrival = this.#incoming.get(messageId)
        if (arrival !== undefined) arrival.completedMs = this.#stage.tick()
        this.#incoming.delete(messageId)
        return this.#send(link, { cmd: 'pubcomp', messageId })
      }
      case 'pingresp':
        return this.#finish(link.pings.shift(), 0)
      case 'disconnect':
        link.connection.closedMs = this.#stage.tick()
        return this.#abandon(null)?.socket.end()
      case 'pubrec':
        this.#finish(outgoing, code)
        if (outgoing === undefined || code >= 0x80) break
        outgoing.isReleased = true
        return this.#send(link, { cmd: 'pubrel', messageId })
      case 'suback': {
        const wanted =
          outgoing?.request.type === 'subscribe' ? outgoing.request.subscriptions.map(({ qos }) => qos) : []
        this.#finish(outgoing, `${packet.granted}` === `${wanted}` ? 0 : 0x80)
        break
      }
      case 'pubcomp':
        if (outgoing?.request.type === 'publish') outgoing.request.completedMs = this.#stage.tick()
        break
      case 'puback':
      case 'unsuback':
        this.#finish(outgoing, code)
        break
      default:
    }
    this.#outgoing.delete(messageId)
    link.wake()
  }

  #finish(outgoing: Outgoing | undefined, code: number): void {
    if (outgoing !== undefined) this.#record(outgoing.request, code)
    outgoing?.responded()
  }

  #record(exchange: Exchange, code: number): void {
    exchange.respondedMs = this.#stage.tick()
    exchange.result = code < 0x80 ? 'accepted' : code === QUOTA_EXCEEDED ? 'refused' : 'failed'
  }

  /** Retransmits the unfinished publishes of a resumed session, and forgets everything else. */
  #continueSession(link: Link): void {
    const { sessionPresent, version } = link.connection
    const fits = ({ message }: Publish) => version === 5 || message.expirySeconds === Infinity
    if (!sessionPresent) this.#incoming.clear()
    for (const [messageId, { request, transmissions, isReleased }] of [...this.#outgoing]) {
      if (sessionPresent && isReleased) this.#send(link, { cmd: 'pubrel', messageId })
      else if (sessionPresent && request.type === 'publish' && transmissions <= RETRANSMISSIONS_MAX && fits(request)) {
        const repeat = { ...request, ...pendingExchange(this.#stage.tick()), repeats: request }
        void this.#request(repeat, messageId, transmissions + 1)
      } else this.#outgoing.delete(messageId)
    }
  }

  #deliver(link: Link, { topic, payload, qos, retain, dup, messageId = 0, properties }: IPublishPacket): void {
    const { tick, tenant } = this.#stage
    const known = qos === 2 ? this.#incoming.get(messageId) : undefined
    const arrival: Arrival = {
      connection: link.connection,
      atMs: tick(),
      topic: topic.slice(tenant.prefix.length),
      payload: String(payload),
      qos,
      retain,
      dup,
      packetId: messageId,
      ids: [...new Set([properties?.subscriptionIdentifier ?? []].flat())].sort(),
      expirySeconds: properties?.messageExpiryInterval ?? Infinity,
      isKnown: known !== undefined,
      acknowledgedMs: Infinity,
      completedMs: Infinity,
    }
    // The application never sees another message that comes with a known packet id.
    if (known === undefined || known.payload === arrival.payload) link.connection.arrivals.push(arrival)
    if (qos === 2) this.#incoming.set(messageId, arrival)
    const acknowledge = () => {
      arrival.acknowledgedMs = tick()
      if (qos === 1) arrival.completedMs = arrival.acknowledgedMs
      this.#send(link, { cmd: qos === 1 ? 'puback' : 'pubrec', messageId })
    }
    if (qos > 0 && link.withheld !== null) link.withheld.push(acknowledge)
    else if (qos > 0) acknowledge()
  }
}

export const pendingExchange = (sentMs: number): Exchange => ({ sentMs, respondedMs: Infinity, result: null })

function woken(link: Link): Promise<void> {
  const { wake } = link
  return new Promise((resolve) => {
    link.wake = () => {
      link.wake = () => {}
      wake()
      resolve()
    }
  })
}
