import mqtt, { type IConnectPacket, type IPublishPacket, type Packet, type QoS } from 'mqtt-packet'
import type { FakeSocket } from './fake-socket.ts'
import type { Machine } from './node.ts'
import type { BrokerWorld } from './world.ts'

export const TENANT = 'acme'
/** CONNECT options for a persistent session. */
export const PERSISTENT_SESSION = { clean: false, properties: { sessionExpiryInterval: 3_600 } }

/** In place of a reason code: the connection was closed without a response. */
export const CLOSED = 0x100

export interface Answer {
  /**
   * The reason code, or the first one of a SUBACK. If the connection ended instead, the code of the DISCONNECT, or
   * {@link CLOSED}.
   */
  code: number
  /** The Session Present flag of a CONNACK. */
  present: boolean
  tookMs: number
}

/**
 * One connection that a test controls step by step. It acknowledges every delivery. Its promises settle only while the
 * simulation runs.
 */
export class ScriptedClient {
  /** The received payloads, in order. */
  readonly got: string[] = []
  /** The Message Expiry Interval of the last message that had one. */
  expirySeconds: number | null = null
  readonly line: FakeSocket
  closed = false
  /** False if the test sends the PUBACKs and PUBRECs itself. */
  acknowledges = true
  pingResponses = 0
  /** Called with each packet that arrives. */
  onPacket: (packet: Packet) => void = () => {}
  onPublish: (packet: IPublishPacket) => void = () => {}
  onClosed: () => void = () => {}
  readonly #version: 4 | 5
  readonly #it: BrokerWorld
  /** Callbacks that wait for a response, by packet id. 0 is the CONNECT. */
  readonly #waiting = new Map<number, (answer: Omit<Answer, 'tookMs'>) => void>()
  #lastId = 0

  constructor(it: BrokerWorld, machine: Machine, version: 4 | 5 = 5) {
    this.#version = version
    const parser = mqtt.parser({ protocolVersion: version })
    parser.on('packet', (packet) => this.#took(packet))
    parser.on('error', (error) => it.world.fail(error))
    this.#it = it
    this.line = it.dial(machine, {
      leaving: (bytes) => () => void parser.parse(bytes),
      closed: () => this.#ended(CLOSED),
    })!
  }

  connect(clientId: string, fields: Partial<IConnectPacket> = {}): Promise<Answer> {
    return this.#ask({ cmd: 'connect', protocolVersion: this.#version, clientId, username: `${TENANT}/u`, ...fields })
  }

  subscribe(topic: string, qos: QoS = 1): Promise<Answer> {
    return this.#ask({ cmd: 'subscribe', messageId: ++this.#lastId, subscriptions: [{ topic, qos }] })
  }

  unsubscribe(topic: string): Promise<Answer> {
    return this.#ask({ cmd: 'unsubscribe', messageId: ++this.#lastId, unsubscriptions: [topic] })
  }

  /** Resolves with its PUBACK or PUBREC. */
  publish(
    topic: string,
    payload: string,
    options: Partial<Pick<IPublishPacket, 'retain' | 'properties' | 'dup' | 'messageId'>> & { qos?: 1 | 2 } = {},
  ) {
    const { qos = 1, retain = false, dup = false, properties = {}, messageId = ++this.#lastId } = options
    return this.#ask({ cmd: 'publish', messageId, topic, payload, qos, retain, dup, properties })
  }

  send(packet: Packet): void {
    this.line.send(mqtt.generate(packet, { protocolVersion: this.#version }))
  }

  /** Ends the connection with a DISCONNECT, or by breaking it. */
  leave(how: 'disconnect' | 'cut'): void {
    if (this.closed) return
    if (how === 'disconnect') this.send({ cmd: 'disconnect' })
    else this.line.cut()
    this.#ended(CLOSED)
  }

  #ask(packet: Packet): Promise<Answer> {
    const { world } = this.#it
    const sentMs = world.elapsedMs
    this.send(packet)
    return new Promise((resolve) => {
      this.#waiting.set(packet.messageId ?? 0, (answer) => resolve({ ...answer, tookMs: world.elapsedMs - sentMs }))
    })
  }

  #ended(code: number): void {
    this.closed = true
    for (const answer of this.#waiting.values()) answer({ code, present: false })
    this.#waiting.clear()
    this.onClosed()
  }

  #took(packet: Packet): void {
    this.onPacket(packet)
    const { messageId = 0 } = packet
    const answer = (code = 0, present = false) => {
      this.#waiting.get(messageId)?.({ code, present })
      this.#waiting.delete(messageId)
    }
    switch (packet.cmd) {
      case 'connack':
        return answer(packet.reasonCode ?? packet.returnCode, packet.sessionPresent)
      case 'disconnect':
        return this.#ended(packet.reasonCode ?? 0)
      case 'pingresp':
        return void this.pingResponses++
      case 'unsuback':
        return answer()
      case 'suback':
        return answer(packet.granted[0] as number)
      case 'puback':
        return answer(packet.reasonCode)
      case 'pubrec':
        if ((packet.reasonCode ?? 0) < 0x80) this.send({ cmd: 'pubrel', messageId })
        return answer(packet.reasonCode)
      case 'pubrel':
        return this.send({ cmd: 'pubcomp', messageId })
      case 'publish':
        this.onPublish(packet)
        this.got.push(String(packet.payload))
        this.expirySeconds = packet.properties?.messageExpiryInterval ?? this.expirySeconds
        if (packet.qos > 0 && this.acknowledges) this.send({ cmd: packet.qos === 1 ? 'puback' : 'pubrec', messageId })
        return
      default:
    }
  }
}

/** Returns an accepted connection that is subscribed to these filters at QoS 1. */
export async function connected(
  it: BrokerWorld,
  machine: Machine,
  { id, filters = [], ...fields }: Partial<IConnectPacket> & { id: string; filters?: readonly string[] },
): Promise<ScriptedClient> {
  // test/compat/consumers also passes the nodes of older releases, which listen at once and lack this property.
  if (machine.node!.isListening === false) await it.untilListening(machine)
  const caller = new ScriptedClient(it, machine, fields.protocolVersion === 4 ? 4 : 5)
  const codes = [(await it.world.resolve(caller.connect(id, fields))).code]
  for (const filter of filters) codes.push((await it.world.resolve(caller.subscribe(filter))).code)
  if (codes.some((code) => code >= 0x80)) throw new Error(`Client "${id}" is refused at ${machine.name}: ${codes}`)
  return caller
}

/** Returns the payloads "0", "1" and so on. */
export function numbers(count: number): string[] {
  return Array.from({ length: count }, (_, n) => String(n))
}
