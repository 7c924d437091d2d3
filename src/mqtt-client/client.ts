import type { Duplex } from 'node:stream'
import { Fifo } from '../base/collections/fifo.ts'
import { BrokerError, errorMessage } from '../base/errors.ts'
import type { QoS } from '../domain/message.ts'
import { type PublishOut, publishSize, writePublish } from '../mqtt/codec/encode-publish.ts'
import type { Ack, Connack, Connect, Ping, Publish, Suback, Subscription, Unsuback } from '../mqtt/codec/packet.ts'
import { REASON, reasonName } from '../mqtt/codec/reason.ts'
import { type Frame, PacketReader } from './packet-reader.ts'
import { type ClientPacket, Decoder, encode, type ServerPacket, type UnreadablePublish } from './packets.ts'

/** The largest packet size that a tenant can be configured to allow. */
export const PACKET_BYTES_MAX = 16 * 1024 * 1024
/** The largest packet that MQTT can frame: a fixed header of 5 bytes and the largest Remaining Length. */
export const PROTOCOL_PACKET_BYTES_MAX = 5 + 268_435_455
const CONNACK_MS_MAX = 10_000
/** How long to wait for the broker to close the connection after DISCONNECT. */
const END_MS_MAX = 1_000
const PACKET_IDS = 65_535
/** A broker that waits for its acknowledgements cannot leave this many unread: it has too few packet ids. */
const UNSENT_ACKNOWLEDGEMENTS_MAX = 2 * PACKET_IDS
/** The only valid response to each of these requests. Those to a PUBLISH are checked by the caller. */
const RESPONSE_TYPES: Partial<Record<ClientPacket['type'], Response['type']>> = {
  connect: 'connack',
  subscribe: 'suback',
  unsubscribe: 'unsuback',
}
/**
 * Pending requests are tracked by packet id. CONNECT has none, so it is tracked under 0, which no other packet can use.
 */
const CONNECTING = 0

/** The broker's response to a packet from this client. */
type Response = Connack | Ack | Suback | Unsuback | Ping

export type OutgoingMessage = Pick<Publish, 'topic' | 'payload' | 'qos' | 'retain' | 'properties'>

/**
 * Receives each message; a QoS 2 message is passed only once per connection. The broker keeps a QoS 1 or 2 message until
 * `acknowledge` is called, which may happen later and in any order. For QoS 0, `acknowledge` does nothing.
 */
export type OnPublish = (message: Publish, acknowledge: () => void) => void

/** Like {@link OnPublish}, for a message that is too large or malformed. */
export type OnUnreadable = (message: UnreadablePublish, acknowledge: () => void) => void

/**
 * The limits that the broker announced in CONNACK. An MQTT 3.x broker announces none, so the protocol's own limits are
 * used.
 */
export interface PeerLimits {
  receiveMaximum: number
  maximumQos: QoS
  maximumPacketBytes: number
  retainAvailable: boolean
  sharedSubscriptionAvailable: boolean
  /** The keep-alive interval in effect: the broker's if it set one, otherwise the client's. */
  keepAliveSeconds: number
}

/** A received QoS 1 or 2 message whose PUBACK or PUBREC has not been sent. */
interface Unacknowledged {
  type: 'puback' | 'pubrec'
  packetId: number
  released: boolean
}

interface PendingRequest {
  expected?: Response['type'] | undefined
  resolve(response: Response): void
  reject(error: Error): void
}

/**
 * One MQTT 3.1, 3.1.1 or 5 connection. It does not reconnect or retransmit: the caller owns that policy. Failures are
 * BrokerErrors with the code UNAVAILABLE; if the broker sent a reason code, it is in `hint`.
 */
export class MqttClient {
  /** Resolves when the connection closes: with null after {@link end}, otherwise with the error. */
  readonly ended: Promise<BrokerError | null>
  readonly #socket: Duplex
  readonly #onMessage: OnPublish
  readonly #onUnreadable: OnUnreadable | undefined
  readonly #connect: Connect
  readonly #reader: PacketReader
  readonly #decoder: Decoder
  readonly #pending = new Map<number, PendingRequest>()
  /**
   * The callers that wait for a PINGRESP, in the order of their PINGREQs. The entry for a keep-alive ping is null,
   * because no caller waits for it.
   */
  readonly #pings = new Fifo<PendingRequest | null>()
  /** Packet ids of received QoS 2 messages that await PUBREL. */
  readonly #received = new Set<number>()
  /**
   * The received messages that are not acknowledged yet. They are kept in order of arrival, because acknowledgements
   * must be sent in that order [MQTT-4.6.0-2].
   */
  readonly #unacknowledged = new Fifo<Unacknowledged>()
  #limits: PeerLimits
  #connack: Connack | null = null
  #packetId = 0
  #unsentAcknowledgements = 0
  #failure: BrokerError | null = null
  #disconnecting = false
  #paused = false
  #receivedSincePing = true
  #timer: NodeJS.Timeout | undefined
  readonly #readyWaiters: (() => void)[] = []

  /**
   * Takes an open socket. Call {@link connect} next.
   * @param onUnreadable if given, messages are validated as strictly as the broker does. Without it, a message that is too
   * large or malformed ends the connection.
   */
  constructor(socket: Duplex, connect: Connect, onMessage: OnPublish, onUnreadable?: OnUnreadable) {
    this.#socket = socket
    this.#connect = connect
    this.#onMessage = onMessage
    this.#onUnreadable = onUnreadable
    const isForwarding = onUnreadable !== undefined
    this.#reader = new PacketReader(connect.properties.maximumPacketSize ?? PACKET_BYTES_MAX, isForwarding)
    this.#decoder = new Decoder(connect.version, isForwarding)
    this.#limits = limitsOf({}, connect)
    this.ended = new Promise((resolve) => {
      socket.once('close', () => resolve(this.#closed()))
    })
    socket.on('data', (chunk: Buffer) => this.#onData(chunk))
    // A WebSocket stream would stay half open after the broker has closed its side.
    socket.on('end', () => socket.destroy())
    socket.on('drain', () => this.#wake())
    socket.on('error', (error) => this.#fail(`The connection failed: ${error.message}`))
  }

  /**
   * The limits that the broker announced in CONNACK, valid after {@link connect}. {@link ready} accounts for Receive
   * Maximum. The caller must check the other limits.
   */
  get limits(): PeerLimits {
    return this.#limits
  }

  /** The CONNACK with which the broker accepted the connection, or null before that. */
  get connack(): Connack | null {
    return this.#connack
  }

  /** Sends CONNECT and waits for CONNACK. On failure, the socket is closed. */
  async connect(): Promise<Connack> {
    this.#timer = setTimeout(() => this.#fail('Timed out waiting for CONNACK: is this an MQTT port?'), CONNACK_MS_MAX)
    const connack = (await this.#request(CONNECTING, this.#connect).catch((error) => {
      this.#socket.destroy()
      throw error
    })) as Connack
    clearTimeout(this.#timer)
    const { reasonCode, properties } = connack
    if (reasonCode !== REASON.SUCCESS) {
      this.#socket.destroy()
      const { reasonString, serverReference } = properties
      const reference = serverReference === undefined ? '' : `; server reference: ${serverReference}`
      throw failure(
        `The broker refused the connection: ${describeReasonCode(reasonCode, reasonString)}${reference}`,
        reasonCode,
      )
    }
    this.#connack = connack
    this.#limits = limitsOf(properties, this.#connect)
    // A broker may switch off its own check with 0. The client still has to notice a broker that has gone silent.
    if (!this.#socket.destroyed) this.#keepAlive(this.#limits.keepAliveSeconds || this.#connect.keepAliveSeconds)
    return connack
  }

  /** Whether the broker's Receive Maximum and the socket buffer allow another {@link publish}. */
  get canPublish(): boolean {
    return this.#pending.size < this.#limits.receiveMaximum && !this.#socket.writableNeedDrain
  }

  /** Resolves once {@link canPublish} is true or the connection is closed. */
  async ready(): Promise<void> {
    while (!this.#socket.destroyed && !this.canPublish) {
      await new Promise<void>((resolve) => this.#readyWaiters.push(resolve))
    }
  }

  /**
   * Publishes a message, and resolves with the reason code of the broker's acknowledgement. At QoS 0 it resolves
   * immediately.
   * @param onRefusal receives the reason code of a refusal with its reason string, if the broker sent one
   */
  async publish(
    message: OutgoingMessage,
    onRefusal?: (reasonCode: number, reasonString?: string) => void,
  ): Promise<number> {
    const packet: Publish = { ...message, type: 'publish', dup: false, packetId: 0 }
    if (packet.qos === 0) {
      this.#write(packet)
      return REASON.SUCCESS
    }
    packet.packetId = this.#nextPacketId()
    const { packetId } = packet
    const response = await this.#request(packetId, packet)
    const reasonCode = 'reasonCode' in response ? response.reasonCode : REASON.PROTOCOL_ERROR
    if (reasonCode >= 0x80 && 'properties' in response) onRefusal?.(reasonCode, response.properties.reasonString)
    if (response.type === 'pubrec' && reasonCode < 0x80) {
      await this.#request(packetId, { type: 'pubrel', packetId, reasonCode: REASON.SUCCESS, properties: {} })
    }
    return reasonCode
  }

  /**
   * Like {@link publish} at QoS 0 or 1, for a message whose properties are already encoded. It sets the packet id, and
   * the caller may reuse `packet` as soon as the call returns.
   */
  async forward(packet: PublishOut): Promise<number> {
    if (packet.qos > 0) packet.packetId = this.#nextPacketId()
    const bytes = Buffer.allocUnsafe(publishSize(packet))
    writePublish(bytes, 0, packet)
    if (packet.qos === 0) {
      this.#write(bytes)
      return REASON.SUCCESS
    }
    const response = await this.#request(packet.packetId, bytes)
    return response.type === 'puback' ? response.reasonCode : REASON.PROTOCOL_ERROR
  }

  /** Resolves with one SUBACK reason code per subscription. */
  async subscribe(subscriptions: Subscription[]): Promise<number[]> {
    return (await this.requestSubscriptions(subscriptions)).reasonCodes
  }

  /** Like {@link subscribe}, but resolves with the whole SUBACK, which may have a reason string. */
  async requestSubscriptions(subscriptions: Subscription[]): Promise<Suback> {
    const packetId = this.#nextPacketId()
    return (await this.#request(packetId, { type: 'subscribe', packetId, subscriptions, properties: {} })) as Suback
  }

  /** Resolves with one UNSUBACK reason code per filter, or with none in MQTT 3.x. */
  async unsubscribe(filters: string[]): Promise<number[]> {
    const packetId = this.#nextPacketId()
    const response = await this.#request(packetId, { type: 'unsubscribe', packetId, filters, properties: {} })
    return (response as Unsuback).reasonCodes
  }

  /**
   * Stops reading from the socket, to apply backpressure where Receive Maximum does not, as for QoS 0. Packets that
   * were already read are still delivered. While paused, the broker's responses are not read either, and the keep-alive
   * check is off.
   */
  pause(): void {
    this.#paused = true
    this.#socket.pause()
  }

  resume(): void {
    this.#paused = false
    this.#receivedSincePing = true
    this.#socket.resume()
  }

  /**
   * Sends PINGREQ as a barrier: resolves when the broker has processed all earlier packets, and rejects if it
   * disconnects instead.
   */
  async settled(): Promise<void> {
    if (this.#socket.destroyed) throw this.#failure ?? failure('The connection is closed')
    await new Promise((resolve, reject) => this.#ping({ resolve, reject }))
  }

  /** Closes the connection immediately and without DISCONNECT, so that the broker publishes the will. */
  abort(reason: string): void {
    this.#fail(reason)
  }

  /** Disconnects normally, so that the will is not published. */
  async end(): Promise<void> {
    if (!this.#socket.destroyed) {
      this.#disconnecting = true
      this.#write({ type: 'disconnect', reasonCode: REASON.SUCCESS, properties: {} })
      this.#socket.end()
      clearTimeout(this.#timer)
      this.#timer = setTimeout(() => this.#socket.destroy(), END_MS_MAX)
    }
    await this.ended
  }

  /** Sends a packet and waits for the response with the same packet id. Responses may arrive in any order. */
  #request(packetId: number, packet: ClientPacket | Buffer): Promise<Response> {
    return new Promise((resolve, reject) => {
      if (this.#socket.destroyed) return reject(this.#failure ?? failure('The connection is closed'))
      this.#write(packet)
      const expected = Buffer.isBuffer(packet) ? undefined : RESPONSE_TYPES[packet.type]
      this.#pending.set(packetId, { expected, resolve, reject })
    })
  }

  #onResponse(packetId: number, response: Response): void {
    const waiting = this.#pending.get(packetId)
    if (waiting?.expected !== undefined && waiting.expected !== response.type) {
      const [sent, expected] = [response.type.toUpperCase(), waiting.expected.toUpperCase()]
      return this.#fail(`Protocol error: the broker sent ${sent} instead of ${expected}`)
    }
    this.#pending.delete(packetId)
    waiting?.resolve(response)
    this.#wake()
  }

  #ping(waiter: PendingRequest | null): void {
    this.#pings.push(waiter)
    this.#write({ type: 'pingreq' })
  }

  #wake(): void {
    if (this.#readyWaiters.length === 0) return
    for (const resolve of this.#readyWaiters.splice(0)) resolve()
  }

  #nextPacketId(): number {
    if (this.#pending.size >= PACKET_IDS) throw new BrokerError('OVERLOADED', 'All MQTT packet ids are in use')
    do this.#packetId = (this.#packetId % PACKET_IDS) + 1
    while (this.#pending.has(this.#packetId))
    return this.#packetId
  }

  /** The packets of one event loop turn are written together. */
  #write(packet: ClientPacket | Buffer, onSent?: () => void): void {
    const socket = this.#socket
    if (!socket.writable) return
    const bytes = Buffer.isBuffer(packet) ? packet : encode(packet, this.#connect.version)
    if (socket.writableCorked === 0) {
      socket.cork()
      process.nextTick(() => socket.uncork())
    }
    socket.write(bytes, onSent)
  }

  /** Unlike requests, acknowledgements are written at the broker's pace, so their backlog needs its own limit. */
  #writeAcknowledgement(type: 'puback' | 'pubrec' | 'pubcomp', packetId: number): void {
    if (++this.#unsentAcknowledgements > UNSENT_ACKNOWLEDGEMENTS_MAX)
      return this.#fail('Protocol error: the broker keeps sending, but does not read its acknowledgements')
    this.#write({ type, packetId, reasonCode: REASON.SUCCESS, properties: {} }, this.#onAcknowledgementSent)
  }

  readonly #onAcknowledgementSent = (): void => {
    this.#unsentAcknowledgements--
  }

  #onData(chunk: Buffer): void {
    this.#receivedSincePing = true
    const problem = this.#reader.read(chunk, this.#onFrame)
    if (problem !== null) this.#fail(problem)
  }

  readonly #onFrame = (frame: Frame): void => {
    if (this.#failure !== null) return
    let packet: ServerPacket | UnreadablePublish
    try {
      packet = this.#decoder.decode(frame)
    } catch (error) {
      return this.#fail(`The broker sent a malformed packet: ${errorMessage(error)}`)
    }
    try {
      this.#onPacket(packet)
    } catch (error) {
      // This runs in a socket handler, where an exception would end the process.
      this.#fail(`Cannot handle a packet from the broker: ${errorMessage(error)}`)
    }
  }

  #onPacket(packet: ServerPacket | UnreadablePublish): void {
    switch (packet.type) {
      case 'connack':
        return this.#onResponse(CONNECTING, packet)
      case 'puback':
      case 'pubrec':
      case 'pubcomp':
      case 'suback':
      case 'unsuback':
        return this.#onResponse(packet.packetId, packet)
      case 'pingresp':
        return this.#pings.shift()?.resolve(packet)
      case 'publish':
      case 'unreadable':
        return this.#onPublish(packet)
      case 'pubrel':
        this.#received.delete(packet.packetId)
        return this.#writeAcknowledgement('pubcomp', packet.packetId)
      case 'disconnect': {
        // The Reason String may quote a forwarded payload, and a bridge logs this error.
        const reasonString = this.#onUnreadable === undefined ? packet.properties.reasonString : undefined
        return this.#fail(
          `Disconnected by the broker: ${describeReasonCode(packet.reasonCode, reasonString)}`,
          packet.reasonCode,
        )
      }
      default: // Unexpected packets are ignored.
    }
  }

  #onPublish(message: Publish | UnreadablePublish): void {
    const { qos, packetId } = message
    if (qos === 0) return this.#deliver(message, noAcknowledgement)
    if (this.#unacknowledged.length >= PACKET_IDS)
      return this.#fail('Protocol error: the broker has more than 65,535 unacknowledged messages in flight')
    const entry: Unacknowledged = { type: qos === 1 ? 'puback' : 'pubrec', packetId, released: false }
    this.#unacknowledged.push(entry)
    if (this.#received.has(packetId)) return this.#acknowledge(entry)
    if (qos === 2) this.#received.add(packetId)
    this.#deliver(message, () => this.#acknowledge(entry))
  }

  #deliver(message: Publish | UnreadablePublish, acknowledge: () => void): void {
    if (message.type === 'publish') this.#onMessage(message, acknowledge)
    else this.#onUnreadable?.(message, acknowledge)
  }

  #acknowledge(entry: Unacknowledged): void {
    entry.released = true
    while (this.#unacknowledged.peek()?.released) {
      const { type, packetId } = this.#unacknowledged.shift()!
      this.#writeAcknowledgement(type, packetId)
    }
  }

  #keepAlive(seconds: number): void {
    if (seconds === 0) return
    this.#receivedSincePing = true
    const halfSeconds = seconds / 2
    this.#timer = setInterval(() => {
      if (!this.#receivedSincePing && !this.#paused)
        return this.#fail(`Keep-alive timeout: no PINGRESP from the broker within ${halfSeconds} s`)
      this.#receivedSincePing = false
      this.#ping(null)
    }, halfSeconds * 1000)
  }

  #fail(message: string, reasonCode?: number): void {
    if (!this.#disconnecting) this.#failure ??= failure(message, reasonCode)
    this.#socket.destroy()
  }

  #closed(): BrokerError | null {
    clearTimeout(this.#timer)
    if (!this.#disconnecting) {
      const detail =
        this.#connack === null ? 'CONNACK; check that this is an MQTT port, and whether it requires TLS' : 'DISCONNECT'
      this.#failure ??= failure(`The broker closed the connection without a ${detail}`)
    }
    const error = this.#failure ?? failure('The connection is closed')
    for (const waiting of this.#pending.values()) waiting.reject(error)
    this.#pending.clear()
    while (this.#pings.length > 0) this.#pings.shift()?.reject(error)
    this.#wake()
    return this.#failure
  }
}

/**
 * Formats a reason code with its name from the specification, followed by the broker's Reason String if that differs.
 */
export function describeReasonCode(reasonCode: number, reasonString?: string): string {
  const name = `${reasonName(reasonCode)} (0x${reasonCode.toString(16).padStart(2, '0')})`
  return reasonString === undefined || reasonString === reasonName(reasonCode) ? name : `${name}: ${reasonString}`
}

function limitsOf(properties: Connack['properties'], connect: Connect): PeerLimits {
  return {
    receiveMaximum: properties.receiveMaximum || PACKET_IDS,
    maximumQos: Math.min(properties.maximumQoS ?? 2, 2) as QoS,
    maximumPacketBytes: properties.maximumPacketSize ?? PROTOCOL_PACKET_BYTES_MAX,
    retainAvailable: properties.retainAvailable ?? true,
    sharedSubscriptionAvailable: properties.sharedSubscriptionAvailable ?? true,
    keepAliveSeconds: properties.serverKeepAlive ?? connect.keepAliveSeconds,
  }
}

function noAcknowledgement(): void {}

function failure(message: string, reasonCode?: number): BrokerError {
  return new BrokerError('UNAVAILABLE', message, { hint: reasonCode })
}
