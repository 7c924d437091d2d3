import type { Buffer } from 'node:buffer'
import mqtt, { type IConnectPacket, type IPublishPacket, type Packet, type QoS } from 'mqtt-packet'
import type { Device } from './device.ts'
import type { FakeSocket } from './fake-socket.ts'
import { GROUP, type Publish } from './history.ts'
import type { Machine } from './node.ts'

/** The broker's response to each type of client packet. For PUBLISH it depends on the QoS. */
const ANSWERS: Partial<Record<Packet['cmd'], Packet['cmd']>> = {
  pubrec: 'pubrel',
  pubrel: 'pubcomp',
  subscribe: 'suback',
  unsubscribe: 'unsuback',
}

/** The time for which a connection was subscribed to {@link GROUP}, from its SUBSCRIBE until its UNSUBACK left the broker. */
export interface Membership {
  readonly qos: QoS
  readonly fromMs: number
  untilMs: number
}

/**
 * One network connection of a client. It decodes packets with an independent codec and checks each one that the broker
 * sends.
 */
export class ClientConnection {
  readonly number: number
  readonly machine: Machine
  readonly device: Device
  state: 'connecting' | 'open' | 'closed' = 'connecting'
  /** When the CONNACK left the broker; null before. */
  ownsSinceMs: number | null = null
  /** The client ignores incoming packets, as if it had moved to another network. */
  deaf = false
  /** How the client ended the connection, or null if it has not. */
  ended: 'disconnect' | 'will' | 'cut' | null = null
  readonly cleanStart: boolean
  /** Whether the inbox service tracks this connection, because it has a persistent session or a will. */
  readonly kept: boolean
  readonly connectedMs: number
  endedMs = 0
  /** The client sent a DISCONNECT that withdraws its will. */
  withdrewWill = false
  readonly memberships: Membership[] = []
  /** The messages that the broker sent here for {@link GROUP}, with the QoS of the delivery. */
  readonly groupDeliveries = new Map<Publish, QoS>()
  /** The node's incarnation when the CONNACK left. */
  #incarnation = ''
  /** Packet id of the pending UNSUBSCRIBE from {@link GROUP}. */
  #leavingGroupId = 0
  #line: FakeSocket | null = null
  readonly #parser
  #parsed: Packet[] = []
  /** The PUBACKs and PUBRECs that the broker has yet to send, in the order of the publishes. */
  readonly #owed: { cmd: 'puback' | 'pubrec'; id: number }[] = []
  /** When the client sent each request, by response type and packet id. */
  readonly #askedMs = new Map<string, number>()
  /** The broker's packet ids that are in use on this connection. */
  readonly #inFlight = new Set<number>()

  constructor(
    device: Device,
    machine: Machine,
    { number, cleanStart, kept }: Pick<ClientConnection, 'number' | 'cleanStart' | 'kept'>,
  ) {
    this.device = device
    this.machine = machine
    this.number = number
    this.cleanStart = cleanStart
    this.kept = kept
    this.connectedMs = device.ledger.nowMs
    this.#parser = mqtt.parser({ protocolVersion: device.version })
    this.#parser.on('packet', (packet) => void this.#parsed.push(packet))
    this.#parser.on('error', (error) => device.fail(`The broker sent a malformed packet: ${error.message}`))
  }

  get name(): string {
    return `${this.device.name}#${this.number}@${this.machine.name}`
  }

  /** When the client's last packet reached the node's machine; infinite if it never did. */
  get lastArrivalMs(): number {
    return this.#line?.lastArrivalMs ?? Number.POSITIVE_INFINITY
  }

  /** When the connection ended at the broker; infinite if it is still open there, or the node died first. */
  get brokerClosedMs(): number {
    return this.#line?.brokerClosedMs ?? Number.POSITIVE_INFINITY
  }

  /** Whether the node has restarted or has been fenced since it accepted this connection. */
  get incarnationEnded(): boolean {
    return this.#incarnation !== incarnationOf(this.machine)
  }

  /** Opens the connection and sends CONNECT. Returns false if the node is not listening. */
  open(connect: IConnectPacket): boolean {
    this.#line = this.device.it.dial(this.machine, {
      leaving: (bytes) => this.#leaving(bytes),
      closed: () => this.#closed(),
    })
    if (this.#line === null) {
      this.state = 'closed'
      return false
    }
    this.send(connect)
    return true
  }

  send(...packets: Packet[]): void {
    if (this.state === 'closed') return
    for (const packet of packets) this.#noteSent(packet)
    const bytes = packets.map((packet) => mqtt.generate(packet, { protocolVersion: this.device.version }))
    this.device.it.note(`${this.name} ${packets.map(wordsOf).join('; ')}`)
    for (const each of bytes) this.#line!.send(each)
  }

  /** Ends the connection from the client's side, with or without a DISCONNECT. */
  end(how: 'disconnect' | 'will' | 'cut' | 'silent'): void {
    if (this.state === 'closed') return
    // MQTT 3.1.1 has no DISCONNECT that keeps the will.
    this.ended = how === 'silent' ? 'cut' : how === 'will' && this.device.version === 4 ? 'disconnect' : how
    this.endedMs = this.device.ledger.nowMs
    if (how === 'disconnect' || how === 'will') {
      this.withdrewWill = this.state === 'open' && this.#line!.open && this.ended === 'disconnect'
      if (this.state === 'open') this.send({ cmd: 'disconnect', reasonCode: how === 'will' ? 4 : 0 } as Packet)
      this.#line!.end()
      this.#closed()
    } else this.#line!.cut(how === 'silent')
  }

  /** Stops reading for a while. */
  stop(): void {
    this.#line?.stop()
  }

  go(): void {
    this.#line?.go()
  }

  /** Marks one of the broker's packet ids as fully acknowledged. */
  done(id: number): void {
    this.#inFlight.delete(id)
  }

  #noteSent(packet: Packet): void {
    if (packet.cmd === 'subscribe' && packet.subscriptions[0]!.topic === GROUP) {
      const { qos } = packet.subscriptions[0]!
      this.memberships.push({ qos, fromMs: this.device.ledger.nowMs, untilMs: Number.POSITIVE_INFINITY })
    }
    if (packet.cmd === 'unsubscribe' && packet.unsubscriptions[0] === GROUP) this.#leavingGroupId = packet.messageId!
    let answer = ANSWERS[packet.cmd]
    if (packet.cmd === 'publish' && packet.qos > 0) {
      answer = packet.qos === 1 ? 'puback' : 'pubrec'
      this.#owed.push({ cmd: answer, id: packet.messageId! })
    }
    if (answer !== undefined) this.#askedMs.set(`${answer} ${packet.messageId}`, this.device.ledger.nowMs)
  }

  #leaving(bytes: Buffer): () => void {
    this.#parser.parse(bytes)
    const packets = this.#parsed
    this.#parsed = []
    for (const packet of packets) this.#left(packet)
    return () => {
      if (this.state === 'closed' || this.deaf || this.device.isPast(this)) return
      for (const packet of packets) {
        this.device.it.note(`${this.name} < ${wordsOf(packet)}`)
        this.device.took(this, packet)
      }
    }
  }

  /** Checks a packet at the time the broker sends it, because a packet in flight cannot be recalled. */
  #left(packet: Packet): void {
    const { device } = this
    if (looksPermanent(packet, device.version)) {
      device.fail(`M11: ${this.name} gets a refusal that looks permanent: ${JSON.stringify(packet)}`)
    }
    switch (packet.cmd) {
      case 'connack':
        if ((packet.reasonCode ?? packet.returnCode ?? 0) > 0) return
        this.ownsSinceMs = device.ledger.nowMs
        this.#incarnation = incarnationOf(this.machine)
        return device.owned(this)
      case 'publish':
        device.acts(this, packet)
        return this.#publishLeft(packet)
      case 'puback':
      case 'pubrec':
        this.#answers(packet)
        return this.#answerLeft(packet.cmd, packet.messageId!)
      case 'pubrel':
      case 'pubcomp':
      case 'suback':
        return this.#answers(packet)
      case 'unsuback':
        if (packet.messageId === this.#leavingGroupId) {
          for (const each of this.memberships) each.untilMs = Math.min(each.untilMs, device.ledger.nowMs)
        }
        return this.#answers(packet)
      default:
    }
  }

  /**
   * A node may answer a request from before a pause at the moment it resumes. It could equally have paused just before
   * the write, and no client can distinguish that from a slow network.
   */
  #answers(packet: Packet): void {
    const { fromMs, untilMs } = this.machine.process.stood
    const askedMs = this.#askedMs.get(`${packet.cmd} ${packet.messageId}`) ?? Number.POSITIVE_INFINITY
    const wasUnderWay = askedMs < fromMs && untilMs === this.device.ledger.nowMs
    if (!wasUnderWay) this.device.acts(this, packet)
  }

  #publishLeft({ qos, messageId, topic, payload, retain, dup }: IPublishPacket): void {
    const { device } = this
    const publish = device.ledger.read(device.tenant, topic, payload as Buffer)
    publish.leftMs = Math.min(publish.leftMs, device.ledger.nowMs)
    if (retain && !dup) device.session.retainedLeaves(publish)
    if (this.memberships.some(({ untilMs }) => untilMs >= publish.sentMs)) this.groupDeliveries.set(publish, qos)
    if (qos === 0) return
    const { member, attempts } = publish
    // If the publisher resent the message, the broker cannot know that a clean member already received it.
    const known = member !== null && member !== device && (member.persistent || attempts === 1)
    if (known && device.filters.includes(GROUP)) {
      device.fail(`M7: ${this.name} received group message ${publish.number} though ${member.name} already has it`)
    }
    if (this.#inFlight.has(messageId!)) device.fail(`M9: packet id ${messageId} is used twice on ${this.name}`)
    this.#inFlight.add(messageId!)
    if (this.#inFlight.size === device.receiveMaximum) device.session.exhaustedMs = device.ledger.nowMs
    if (this.#inFlight.size > device.receiveMaximum) {
      device.fail(
        `M9: ${this.#inFlight.size} messages in flight on ${this.name}, above its Receive Maximum of ${device.receiveMaximum}`,
      )
    }
  }

  #answerLeft(cmd: 'puback' | 'pubrec', id: number): void {
    const head = this.#owed.shift()
    if (head === undefined || head.cmd !== cmd || head.id !== id) {
      const owed = head === undefined ? 'nothing' : `${head.cmd} ${head.id}`
      this.device.fail(`M9: the broker sent ${cmd} ${id} on ${this.name}, expected ${owed}`)
    }
  }

  #closed(): void {
    if (this.state === 'closed') return
    this.state = 'closed'
    this.device.it.note(`${this.name} closed`)
    this.device.lost(this)
  }
}

/**
 * Every request of the workload is valid and within all quotas, so every failure is temporary. It may end the connection, or
 * reach an MQTT 5 client as a code that invites a retry.
 */
function looksPermanent(packet: Packet, version: 4 | 5): boolean {
  switch (packet.cmd) {
    case 'connack':
      return version === 5 ? ![0, 0x88, 0x89].includes(packet.reasonCode ?? 0) : packet.returnCode !== 0
    case 'suback':
    case 'unsuback':
      return (packet.granted ?? []).some((code) => (code as number) >= 0x80)
    case 'puback':
    case 'pubrec':
      return ![0, 0x10, 0x83, 0x97].includes(packet.reasonCode ?? 0)
    case 'disconnect':
      // Server busy, server shutting down, keep-alive timeout, session taken over.
      return ![0x89, 0x8b, 0x8d, 0x8e].includes(packet.reasonCode ?? 0)
    default:
      return false
  }
}

function incarnationOf({ hostId, lives }: Machine): string {
  return `${hostId} ${lives}`
}

function wordsOf(packet: Packet): string {
  const { cmd, messageId = '' } = packet
  if (packet.cmd === 'publish') {
    const { topic, qos, retain, dup, payload } = packet
    const flags = `${retain ? ' retain' : ''}${dup ? ' dup' : ''}`
    return `publish ${messageId} ${Number.parseInt(payload.toString(), 10)} ${topic} qos ${qos}${flags}`
  }
  if (packet.cmd === 'subscribe') return `subscribe ${messageId} ${packet.subscriptions.map(({ topic }) => topic)}`
  if (packet.cmd === 'unsubscribe') return `unsubscribe ${messageId} ${packet.unsubscriptions}`
  if (packet.cmd === 'connect') return `connect ${packet.protocolVersion}${packet.clean === true ? ' clean' : ''}`
  if (packet.cmd === 'connack') return `connack ${packet.reasonCode ?? packet.returnCode} ${packet.sessionPresent}`
  return `${cmd} ${messageId} ${'reasonCode' in packet ? packet.reasonCode : ''}`
}
