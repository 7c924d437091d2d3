import type { Duplex } from 'node:stream'
import {
  type Ack,
  type Connack,
  type Connect,
  decodePacket,
  encodePacket,
  FRAME_MORE,
  FRAME_READY,
  FrameReader,
  type Packet,
  type Ping,
  type Publish,
  REASON,
  reasonName,
  type Suback,
  type Subscription,
} from '../../mqtt/codec/index.ts'
import { CommandError, EXIT } from '../exit.ts'

/** The largest that any tenant may allow. */
const PACKET_BYTES_MAX = 16 * 1024 * 1024
const CONNACK_MS_MAX = 10_000
/** For a broker to close the connection after DISCONNECT. */
const END_MS_MAX = 1_000
const PACKET_IDS = 65_535
/** Keys of what waits for CONNACK and PINGRESP: no packet has such an id. */
const CONNECTING = 0
const PINGING = -1

/** What answers a packet of ours: most carry its id. */
type Answer = Connack | Ack | Suback | Ping

/** Gets each message before it is acknowledged, one of QoS 2 once. False: no more, what follows stays with the broker. */
export type Take = (message: Publish) => boolean

interface Waiting {
  resolve(answer: Answer): void
  reject(error: Error): void
}

/** One connection to a broker, as an MQTT 5 client. */
export class MqttClient {
  /** Resolves when the connection has ended: null where it was asked to, else why. */
  readonly ended: Promise<CommandError | null>
  readonly #socket: Duplex
  readonly #take: Take
  readonly #reader = new FrameReader(PACKET_BYTES_MAX)
  readonly #waiting = new Map<number, Waiting>()
  /** QoS 2 messages that came and are not released yet. */
  readonly #received = new Set<number>()
  #inFlightMax = PACKET_IDS
  #packetId = 0
  #failure: CommandError | null = null
  #leaving = false
  #enough = false
  #heard = true
  #timer: NodeJS.Timeout | undefined
  #wake: () => void = () => {}

  /** On an open socket; begin with {@link connect}. */
  constructor(socket: Duplex, take: Take) {
    this.#socket = socket
    this.#take = take
    this.ended = new Promise((resolve) => {
      socket.once('close', () => resolve(this.#closed()))
    })
    socket.on('data', (chunk: Buffer) => this.#onData(chunk))
    socket.on('drain', () => this.#wake())
    socket.on('error', (error) => this.#fail(`The connection failed: ${error.message}`))
  }

  async connect(packet: Connect): Promise<Connack> {
    this.#timer = setTimeout(() => this.#fail('The broker does not answer: does it speak MQTT there?'), CONNACK_MS_MAX)
    const connack = (await this.#ask(CONNECTING, packet)) as Connack
    clearTimeout(this.#timer)
    const { reasonCode, properties } = connack
    if (reasonCode !== REASON.SUCCESS) {
      this.#socket.destroy()
      const { reasonString, serverReference } = properties
      const elsewhere = serverReference === undefined ? '' : `; it names ${serverReference}`
      throw failure(`The broker refuses the connection: ${describe(reasonCode, reasonString)}${elsewhere}`)
    }
    this.#inFlightMax = properties.receiveMaximum ?? PACKET_IDS
    this.#keepAlive(properties.serverKeepAlive ?? packet.keepAliveSeconds)
    return connack
  }

  /** Resolves once there is room for another {@link publish}. */
  async ready(): Promise<void> {
    const isFull = () => this.#waiting.size >= this.#inFlightMax || this.#socket.writableNeedDrain
    while (!this.#socket.destroyed && isFull()) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
    }
  }

  /** Resolves with the reason code of the answer, or at once with QoS 0. */
  async publish(message: Pick<Publish, 'topic' | 'payload' | 'qos' | 'retain' | 'properties'>): Promise<number> {
    const packet: Publish = { ...message, type: 'publish', dup: false, packetId: 0 }
    if (packet.qos === 0) {
      this.#write(packet)
      return REASON.SUCCESS
    }
    packet.packetId = this.#nextPacketId()
    const { packetId } = packet
    const answer = await this.#ask(packetId, packet)
    const reasonCode = 'reasonCode' in answer ? answer.reasonCode : REASON.PROTOCOL_ERROR
    if (answer.type === 'pubrec' && reasonCode < 0x80) {
      await this.#ask(packetId, { type: 'pubrel', packetId, reasonCode: REASON.SUCCESS, properties: {} })
    }
    return reasonCode
  }

  /** Resolves with a reason code for each. */
  async subscribe(subscriptions: Subscription[]): Promise<number[]> {
    const packetId = this.#nextPacketId()
    const answer = await this.#ask(packetId, { type: 'subscribe', packetId, subscriptions, properties: {} })
    return (answer as Suback).reasonCodes
  }

  /** Resolves when the broker has handled all that was sent; rejects where it took offence at it. */
  async settled(): Promise<void> {
    await this.#ask(PINGING, { type: 'pingreq' })
  }

  /** Says goodbye: no will is published. */
  async end(): Promise<void> {
    if (!this.#socket.destroyed) {
      this.#leaving = true
      this.#write({ type: 'disconnect', reasonCode: REASON.SUCCESS, properties: {} })
      this.#socket.end()
      this.#timer = setTimeout(() => this.#socket.destroy(), END_MS_MAX)
    }
    await this.ended
  }

  /** Each packet is answered under its id, in whatever order. */
  #ask(packetId: number, packet: Packet): Promise<Answer> {
    return new Promise((resolve, reject) => {
      if (this.#socket.destroyed) return reject(this.#failure ?? failure('The connection has ended'))
      this.#waiting.set(packetId, { resolve, reject })
      this.#write(packet)
    })
  }

  #answered(packetId: number, answer: Answer): void {
    const waiting = this.#waiting.get(packetId)
    this.#waiting.delete(packetId)
    waiting?.resolve(answer)
    this.#wake()
  }

  #nextPacketId(): number {
    do this.#packetId = (this.#packetId % PACKET_IDS) + 1
    while (this.#waiting.has(this.#packetId))
    return this.#packetId
  }

  #write(packet: Packet): void {
    if (this.#socket.writable) this.#socket.write(encodePacket(packet, 5))
  }

  #onData(chunk: Buffer): void {
    const reader = this.#reader
    this.#heard = true
    reader.push(chunk)
    for (let status = reader.next(); status !== FRAME_MORE; status = reader.next()) {
      if (status !== FRAME_READY) return this.#fail('What answers does not speak MQTT')
      const packet = decodePacket(reader.buffer, reader.first, reader.body, reader.end, 5, 'from-server')
      if (packet.type === 'error') return this.#fail(`The broker sent a packet that cannot be read: ${packet.message}`)
      this.#onPacket(packet)
    }
  }

  #onPacket(packet: Packet): void {
    switch (packet.type) {
      case 'connack':
        return this.#answered(CONNECTING, packet)
      case 'puback':
      case 'pubrec':
      case 'pubcomp':
      case 'suback':
        return this.#answered(packet.packetId, packet)
      case 'pingresp':
        return this.#answered(PINGING, packet)
      case 'publish':
        return this.#onPublish(packet)
      case 'pubrel':
        this.#received.delete(packet.packetId)
        return this.#write({ ...packet, type: 'pubcomp', reasonCode: REASON.SUCCESS, properties: {} })
      case 'disconnect':
        return this.#fail(
          `The broker ended the connection: ${describe(packet.reasonCode, packet.properties.reasonString)}`,
        )
      default: // was not asked for
    }
  }

  #onPublish(message: Publish): void {
    if (this.#enough) return
    const { qos, packetId } = message
    if (!this.#received.has(packetId)) this.#enough = !this.#take(message)
    if (qos === 0) return
    if (qos === 2) this.#received.add(packetId)
    this.#write({ type: qos === 1 ? 'puback' : 'pubrec', packetId, reasonCode: REASON.SUCCESS, properties: {} })
  }

  #keepAlive(seconds: number): void {
    if (seconds === 0) return
    this.#heard = true
    const halfSeconds = seconds / 2
    this.#timer = setInterval(() => {
      if (!this.#heard) return this.#fail(`The broker has not answered a ping for ${halfSeconds} s`)
      this.#heard = false
      this.#write({ type: 'pingreq' })
    }, halfSeconds * 1000)
  }

  #fail(message: string): void {
    if (!this.#leaving) this.#failure ??= failure(message)
    this.#socket.destroy()
  }

  #closed(): CommandError | null {
    clearTimeout(this.#timer)
    if (!this.#leaving) this.#failure ??= failure('The broker closed the connection without a word')
    const error = this.#failure ?? failure('The connection has ended')
    for (const waiting of this.#waiting.values()) waiting.reject(error)
    this.#waiting.clear()
    this.#wake()
    return this.#failure
  }
}

/** A reason in the words of the specification, and in those of the broker where it has some. */
export function describe(reasonCode: number, reasonString?: string): string {
  const name = `${reasonName(reasonCode)} (0x${reasonCode.toString(16).padStart(2, '0')})`
  return reasonString === undefined ? name : `${name}: ${reasonString}`
}

function failure(message: string): CommandError {
  return new CommandError(EXIT.failed, message)
}
