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

/** The largest packet size that a tenant can be configured to allow. */
const PACKET_BYTES_MAX = 16 * 1024 * 1024
const CONNACK_MS_MAX = 10_000
/** How long to wait for the broker to close the connection after DISCONNECT. */
const END_MS_MAX = 1_000
const PACKET_IDS = 65_535
/** Pseudo packet ids under which CONNECT and PINGREQ wait for their responses. Neither is a valid packet id. */
const CONNECTING = 0
const PINGING = -1

/** The broker's response to a packet from this client. */
type Response = Connack | Ack | Suback | Ping

/**
 * Receives each message before it is acknowledged; a QoS 2 message is passed only once. Return false to stop: later
 * messages are not acknowledged, so the broker keeps them.
 */
export type OnPublish = (message: Publish) => boolean

interface PendingRequest {
  resolve(response: Response): void
  reject(error: Error): void
}

/**
 * A minimal MQTT 5 client for `pub` and `sub`: one connection, without reconnect. It uses the broker's own codec, and
 * so loads in a tenth of the time that a client library takes.
 */
export class MqttClient {
  /** Resolves when the connection closes: with null after {@link end}, otherwise with the error. */
  readonly ended: Promise<CommandError | null>
  readonly #socket: Duplex
  readonly #onMessage: OnPublish
  readonly #reader = new FrameReader(PACKET_BYTES_MAX)
  readonly #pending = new Map<number, PendingRequest>()
  /** Packet ids of received QoS 2 messages that await PUBREL. */
  readonly #received = new Set<number>()
  #inFlightMax = PACKET_IDS
  #packetId = 0
  #failure: CommandError | null = null
  #disconnecting = false
  #stoppedReceiving = false
  #receivedSincePing = true
  #timer: NodeJS.Timeout | undefined
  #wake: () => void = () => {}

  /** Takes an open socket. Call {@link connect} next. */
  constructor(socket: Duplex, take: OnPublish) {
    this.#socket = socket
    this.#onMessage = take
    this.ended = new Promise((resolve) => {
      socket.once('close', () => resolve(this.#closed()))
    })
    socket.on('data', (chunk: Buffer) => this.#onData(chunk))
    socket.on('drain', () => this.#wake())
    socket.on('error', (error) => this.#fail(`The connection failed: ${error.message}`))
  }

  async connect(packet: Connect): Promise<Connack> {
    this.#timer = setTimeout(() => this.#fail('Timed out waiting for CONNACK: is this an MQTT port?'), CONNACK_MS_MAX)
    const connack = (await this.#request(CONNECTING, packet)) as Connack
    clearTimeout(this.#timer)
    const { reasonCode, properties } = connack
    if (reasonCode !== REASON.SUCCESS) {
      this.#socket.destroy()
      const { reasonString, serverReference } = properties
      const elsewhere = serverReference === undefined ? '' : `; server reference: ${serverReference}`
      throw failure(`The broker refused the connection: ${describeReasonCode(reasonCode, reasonString)}${elsewhere}`)
    }
    this.#inFlightMax = properties.receiveMaximum ?? PACKET_IDS
    this.#keepAlive(properties.serverKeepAlive ?? packet.keepAliveSeconds)
    return connack
  }

  /** Resolves once the broker's Receive Maximum and the socket buffer allow another {@link publish}. */
  async ready(): Promise<void> {
    const isFull = () => this.#pending.size >= this.#inFlightMax || this.#socket.writableNeedDrain
    while (!this.#socket.destroyed && isFull()) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
    }
  }

  /** Resolves with the reason code of the acknowledgement, or immediately for QoS 0. */
  async publish(message: Pick<Publish, 'topic' | 'payload' | 'qos' | 'retain' | 'properties'>): Promise<number> {
    const packet: Publish = { ...message, type: 'publish', dup: false, packetId: 0 }
    if (packet.qos === 0) {
      this.#write(packet)
      return REASON.SUCCESS
    }
    packet.packetId = this.#nextPacketId()
    const { packetId } = packet
    const response = await this.#request(packetId, packet)
    const reasonCode = 'reasonCode' in response ? response.reasonCode : REASON.PROTOCOL_ERROR
    if (response.type === 'pubrec' && reasonCode < 0x80) {
      await this.#request(packetId, { type: 'pubrel', packetId, reasonCode: REASON.SUCCESS, properties: {} })
    }
    return reasonCode
  }

  /** Resolves with one SUBACK reason code per subscription. */
  async subscribe(subscriptions: Subscription[]): Promise<number[]> {
    const packetId = this.#nextPacketId()
    const response = await this.#request(packetId, { type: 'subscribe', packetId, subscriptions, properties: {} })
    return (response as Suback).reasonCodes
  }

  /**
   * Sends PINGREQ as a barrier: resolves when the broker has processed all earlier packets, and rejects if it
   * disconnects instead.
   */
  async settled(): Promise<void> {
    await this.#request(PINGING, { type: 'pingreq' })
  }

  /** Disconnects normally, so that the will is not published. */
  async end(): Promise<void> {
    if (!this.#socket.destroyed) {
      this.#disconnecting = true
      this.#write({ type: 'disconnect', reasonCode: REASON.SUCCESS, properties: {} })
      this.#socket.end()
      this.#timer = setTimeout(() => this.#socket.destroy(), END_MS_MAX)
    }
    await this.ended
  }

  /** Sends a packet and waits for the response with the same packet id. Responses may arrive in any order. */
  #request(packetId: number, packet: Packet): Promise<Response> {
    return new Promise((resolve, reject) => {
      if (this.#socket.destroyed) return reject(this.#failure ?? failure('The connection is closed'))
      this.#pending.set(packetId, { resolve, reject })
      this.#write(packet)
    })
  }

  #onResponse(packetId: number, response: Response): void {
    const waiting = this.#pending.get(packetId)
    this.#pending.delete(packetId)
    waiting?.resolve(response)
    this.#wake()
  }

  #nextPacketId(): number {
    do this.#packetId = (this.#packetId % PACKET_IDS) + 1
    while (this.#pending.has(this.#packetId))
    return this.#packetId
  }

  #write(packet: Packet): void {
    if (this.#socket.writable) this.#socket.write(encodePacket(packet, 5))
  }

  #onData(chunk: Buffer): void {
    const reader = this.#reader
    this.#receivedSincePing = true
    reader.push(chunk)
    for (let status = reader.next(); status !== FRAME_MORE; status = reader.next()) {
      if (status !== FRAME_READY) return this.#fail("The server's response is not MQTT")
      const packet = decodePacket(reader.buffer, reader.first, reader.body, reader.end, 5, 'from-server')
      if (packet.type === 'error') return this.#fail(`The broker sent a malformed packet: ${packet.message}`)
      this.#onPacket(packet)
    }
  }

  #onPacket(packet: Packet): void {
    switch (packet.type) {
      case 'connack':
        return this.#onResponse(CONNECTING, packet)
      case 'puback':
      case 'pubrec':
      case 'pubcomp':
      case 'suback':
        return this.#onResponse(packet.packetId, packet)
      case 'pingresp':
        return this.#onResponse(PINGING, packet)
      case 'publish':
        return this.#onPublish(packet)
      case 'pubrel':
        this.#received.delete(packet.packetId)
        return this.#write({ ...packet, type: 'pubcomp', reasonCode: REASON.SUCCESS, properties: {} })
      case 'disconnect':
        return this.#fail(
          `Disconnected by the broker: ${describeReasonCode(packet.reasonCode, packet.properties.reasonString)}`,
        )
      default: // Unexpected packets are ignored.
    }
  }

  #onPublish(message: Publish): void {
    if (this.#stoppedReceiving) return
    const { qos, packetId } = message
    if (!this.#received.has(packetId)) this.#stoppedReceiving = !this.#onMessage(message)
    if (qos === 0) return
    if (qos === 2) this.#received.add(packetId)
    this.#write({ type: qos === 1 ? 'puback' : 'pubrec', packetId, reasonCode: REASON.SUCCESS, properties: {} })
  }

  #keepAlive(seconds: number): void {
    if (seconds === 0) return
    this.#receivedSincePing = true
    const halfSeconds = seconds / 2
    this.#timer = setInterval(() => {
      if (!this.#receivedSincePing)
        return this.#fail(`Keep-alive timeout: no PINGRESP from the broker within ${halfSeconds} s`)
      this.#receivedSincePing = false
      this.#write({ type: 'pingreq' })
    }, halfSeconds * 1000)
  }

  #fail(message: string): void {
    if (!this.#disconnecting) this.#failure ??= failure(message)
    this.#socket.destroy()
  }

  #closed(): CommandError | null {
    clearTimeout(this.#timer)
    if (!this.#disconnecting) this.#failure ??= failure('The broker closed the connection without a DISCONNECT')
    const error = this.#failure ?? failure('The connection is closed')
    for (const waiting of this.#pending.values()) waiting.reject(error)
    this.#pending.clear()
    this.#wake()
    return this.#failure
  }
}

/**
 * Formats a reason code with its name from the specification, followed by the broker's Reason String if there is one.
 */
export function describeReasonCode(reasonCode: number, reasonString?: string): string {
  const name = `${reasonName(reasonCode)} (0x${reasonCode.toString(16).padStart(2, '0')})`
  return reasonString === undefined ? name : `${name}: ${reasonString}`
}

function failure(message: string): CommandError {
  return new CommandError(EXIT.failed, message)
}
