/**
 * Encodes and decodes a client's packets with mqtt-packet, to and from the packet types that the rest of FlockMQ uses.
 *
 * mqtt-packet cannot represent the order of received user properties, so those are read with the broker's codec.
 */
import mqttPacket, { type IPublishPacket, type Packet as LibraryPacket, type Parser } from 'mqtt-packet'
import { BrokerError, errorMessage } from '../base/errors.ts'
import type { QoS } from '../domain/message.ts'
import { isValidTopicName } from '../domain/topic.ts'
import { decodePacket } from '../mqtt/codec/decode.ts'
import type {
  Ack,
  Connack,
  Connect,
  Disconnect,
  MessageProperties,
  Ping,
  Publish,
  Suback,
  Subscribe,
  Unsuback,
  Unsubscribe,
  UserProperties,
} from '../mqtt/codec/packet.ts'
import { PACKET, type ProtocolVersion } from '../mqtt/codec/packet-type.ts'
import { REASON, reasonOfReturnCode } from '../mqtt/codec/reason.ts'
import { readVarint, varintSize } from '../mqtt/codec/varint.ts'
import type { Frame } from './packet-reader.ts'

export type ClientPacket = Connect | Publish | Ack | Subscribe | Unsubscribe | Ping | Disconnect
export type ServerPacket = Connack | Publish | Ack | Suback | Unsuback | Ping | Disconnect

/** What can be read of a PUBLISH that is too large or malformed. The topic and the payload may be empty. */
export interface UnreadablePublish extends Pick<Publish, 'topic' | 'payload' | 'qos' | 'packetId'> {
  type: 'unreadable'
  problem: string
}

/** Maximum size of a received message's properties. Decoded, they can take 30 times as much memory. */
const PROPERTIES_BYTES_MAX = 1024 * 1024

// Disable mqtt-packet's cache of encoded numbers. It allocates 65,536 buffers for the first packet, which would delay
// every `flockmq pub`.
mqttPacket.writeToStream.cacheNumbers = false

/** Throws INVALID_ARGUMENT if MQTT cannot represent the packet, for example a topic of more than 65,535 bytes. */
export function encode(packet: ClientPacket, version: ProtocolVersion): Buffer {
  try {
    return mqttPacket.generate(toLibrary(packet), { protocolVersion: version })
  } catch (error) {
    const why = error instanceof RangeError ? 'a field is longer than 65,535 bytes' : errorMessage(error)
    throw new BrokerError('INVALID_ARGUMENT', `Cannot send ${packet.type.toUpperCase()}: ${why}`, { cause: error })
  }
}

function toLibrary(packet: ClientPacket): LibraryPacket {
  switch (packet.type) {
    case 'connect': {
      const { version, username, password, will } = packet
      const connect = {
        cmd: 'connect',
        protocolId: version === 3 ? 'MQIsdp' : 'MQTT',
        protocolVersion: version,
        bridgeMode: packet.bridge && version !== 5,
        clientId: packet.clientId,
        clean: packet.cleanStart,
        keepalive: packet.keepAliveSeconds,
        properties: toLibraryProperties(packet.properties),
        ...(username === null ? {} : { username }),
        ...(password === null ? {} : { password }),
        ...(will === null ? {} : { will: { ...will, properties: toLibraryProperties(will.properties) } }),
      } as const
      return connect
    }
    case 'publish': {
      const { topic, payload, qos, retain, dup, packetId: messageId, properties } = packet
      const common = { topic, payload, qos, retain, dup, messageId }
      return { cmd: 'publish', ...common, properties: toLibraryProperties(properties) }
    }
    case 'subscribe': {
      const subscriptions = packet.subscriptions.map(({ filter, qos, noLocal, retainAsPublished, retainHandling }) => ({
        topic: filter,
        qos,
        nl: noLocal,
        rap: retainAsPublished,
        rh: retainHandling,
      }))
      const properties = toLibraryProperties(packet.properties)
      return { cmd: 'subscribe', messageId: packet.packetId, subscriptions, properties }
    }
    case 'unsubscribe':
      return { cmd: 'unsubscribe', messageId: packet.packetId, unsubscriptions: packet.filters }
    case 'disconnect':
      return { cmd: 'disconnect', reasonCode: packet.reasonCode, properties: toLibraryProperties(packet.properties) }
    case 'pingreq':
    case 'pingresp':
      return { cmd: packet.type }
    default:
      return { cmd: packet.type, messageId: packet.packetId, reasonCode: packet.reasonCode }
  }
}

function toLibraryProperties(properties: Pick<MessageProperties, 'userProperties' | 'payloadFormatIndicator'>): object {
  const { userProperties, payloadFormatIndicator, ...rest } = properties
  return {
    ...rest,
    ...(payloadFormatIndicator === undefined ? {} : { payloadFormatIndicator: payloadFormatIndicator === 1 }),
    // Pass each user property to mqtt-packet as a separate object, which preserves their order.
    ...(userProperties?.length ? { userProperties: userProperties.map(([name, value]) => ({ [name]: value })) } : {}),
  }
}

/** Decodes the packets of one connection. The caller does the framing, because mqtt-packet has no size limit. */
export class Decoder {
  readonly #version: ProtocolVersion
  readonly #parser: Parser
  readonly #isForwarding: boolean
  #parsed: LibraryPacket | null = null

  /** @param isForwarding whether a PUBLISH must meet the broker's own rules, and is reported as unreadable otherwise */
  constructor(version: ProtocolVersion, isForwarding: boolean) {
    this.#isForwarding = isForwarding
    this.#version = version
    // The parser has no `error` listener, so `parse` throws its errors.
    this.#parser = mqttPacket.parser({ protocolVersion: version }).on('packet', (packet) => {
      this.#parsed = packet
    })
  }

  /** Decodes a packet. Throws if it is malformed, or if a server may not send it. */
  decode(frame: Frame): ServerPacket | UnreadablePublish {
    const { bytes: buffer, body, size: end } = frame
    const first = buffer[0]!
    if (first >> 4 === PACKET.PUBLISH) {
      if (this.#isForwarding) return this.#decodeStrictly(frame)
      const problem = this.#sizeProblem(frame)
      if (problem !== null) throw new Error(problem)
    }
    if (first === PACKET.PUBACK << 4 && end - body >= 2) {
      // Decode the PUBACK without mqtt-packet. The library rejects reason code 0x95 in a PUBACK, but Mosquitto sends it
      // for an oversized message.
      const reasonCode = end - body > 2 ? buffer[body + 2]! : REASON.SUCCESS
      // Only a refusal has a reason string worth reading. A bridge does not read it, because it may quote the payload.
      const isExplained = reasonCode >= 0x80 && !this.#isForwarding && !frame.isOversized
      const whole = isExplained ? decodePacket(buffer, first, body, end, this.#version, 'from-server') : null
      const properties = whole?.type === 'puback' ? whole.properties : {}
      return { type: 'puback', packetId: buffer.readUInt16BE(body), reasonCode, properties }
    }
    if ((first === PACKET.SUBACK << 4 || first === PACKET.UNSUBACK << 4) && this.#endsAfterPacketId(frame)) {
      // mqtt-packet rejects a response without reason codes. It refuses nothing, so it need not end the connection.
      const type = first === PACKET.SUBACK << 4 ? 'suback' : 'unsuback'
      return { type, packetId: buffer.readUInt16BE(body), reasonCodes: [], properties: {} }
    }
    this.#parsed = null
    this.#parser.parse(buffer)
    return this.#fromLibrary(this.#parsed, frame)
  }

  /** True if the packet has only a packet id, and in MQTT 5 perhaps an empty list of properties. */
  #endsAfterPacketId({ bytes, body, size }: Frame): boolean {
    return size - body === 2 || (this.#version === 5 && size - body === 3 && bytes[body + 2] === 0)
  }

  #decodeStrictly(frame: Frame): Publish | UnreadablePublish {
    const { bytes, body, size } = frame
    let problem = this.#sizeProblem(frame)
    if (problem === null) {
      const packet = decodePacket(bytes, bytes[0]!, body, size, this.#version, 'from-server')
      if (packet.type === 'publish' && packet.topic !== '') return packet
      problem = packet.type === 'error' ? packet.message : 'PUBLISH has no topic name'
    }
    const { qos, topicEnd, propertiesEnd } = this.#layoutOf(frame)
    const packetId = qos === 0 ? 0 : bytes.readUInt16BE(topicEnd)
    const payload = frame.isOversized ? Buffer.alloc(0) : bytes.subarray(propertiesEnd)
    return { type: 'unreadable', topic: bytes.toString('utf8', body + 2, topicEnd), payload, qos, packetId, problem }
  }

  #sizeProblem(frame: Frame): string | null {
    if (frame.isOversized) return `PUBLISH is too large, with ${frame.size} bytes`
    if (frame.size <= PROPERTIES_BYTES_MAX || this.#layoutOf(frame).propertiesBytes <= PROPERTIES_BYTES_MAX) return null
    return `PUBLISH has more than ${PROPERTIES_BYTES_MAX} bytes of properties`
  }

  /** Locates the parts of a PUBLISH without validating them. Throws if it has no packet id to acknowledge. */
  #layoutOf({ bytes, body }: Frame): { qos: QoS; topicEnd: number; propertiesBytes: number; propertiesEnd: number } {
    const qos = (bytes[0]! >> 1) & 3
    const topicEnd = body + 2 + (body + 2 <= bytes.length ? bytes.readUInt16BE(body) : 0)
    const idEnd = topicEnd + (qos === 0 ? 0 : 2)
    if (qos === 3 || idEnd > bytes.length) throw new Error('PUBLISH has an invalid QoS or is truncated')
    const length = this.#version === 5 ? readVarint(bytes, idEnd, bytes.length) : -1
    const propertiesBytes = length < 0 ? 0 : varintSize(length) + length
    return { qos: qos as QoS, topicEnd, propertiesBytes, propertiesEnd: idEnd + propertiesBytes }
  }

  #fromLibrary(packet: LibraryPacket | null, frame: Frame): ServerPacket {
    switch (packet?.cmd) {
      case 'connack': {
        const code = packet.reasonCode ?? packet.returnCode ?? REASON.MALFORMED_PACKET
        // An MQTT 3.x broker answers even an MQTT 5 CONNECT with a 3.x return code. So decide by the value: codes from
        // 0x80 are MQTT 5 reason codes, and lower ones are 3.x return codes.
        const reasonCode = code >= 0x80 ? code : (reasonOfReturnCode(code) ?? REASON.UNSPECIFIED_ERROR)
        return { type: 'connack', sessionPresent: packet.sessionPresent, reasonCode, properties: propertiesOf(packet) }
      }
      case 'publish':
        return this.#toPublish(packet, frame)
      case 'pubrec':
      case 'pubrel':
      case 'pubcomp': {
        const { cmd: type, messageId: packetId = 0, reasonCode = REASON.SUCCESS } = packet
        return { type, packetId, reasonCode, properties: propertiesOf(packet) }
      }
      case 'suback':
      case 'unsuback': {
        const reasonCodes = (packet.granted ?? []) as number[]
        return { type: packet.cmd, packetId: packet.messageId ?? 0, reasonCodes, properties: propertiesOf(packet) }
      }
      case 'disconnect':
        return { type: 'disconnect', reasonCode: packet.reasonCode ?? REASON.SUCCESS, properties: propertiesOf(packet) }
      case 'pingresp':
        return { type: 'pingresp' }
      default:
        throw new Error(`unexpected ${packet?.cmd.toUpperCase() ?? 'end of packet'}`)
    }
  }

  #toPublish(packet: IPublishPacket, frame: Frame): Publish {
    const { topic, qos, retain, dup, messageId: packetId = 0 } = packet
    // This client does not allow topic aliases (it sends no Topic Alias Maximum), so a PUBLISH from the broker must
    // always have a topic name.
    if (!isValidTopicName(topic)) throw new Error('PUBLISH has an invalid topic name')
    const { userProperties, payloadFormatIndicator, subscriptionIdentifier, ...rest } = packet.properties ?? {}
    const properties = {
      ...rest,
      ...(payloadFormatIndicator === undefined ? {} : { payloadFormatIndicator: Number(payloadFormatIndicator) }),
      ...(subscriptionIdentifier === undefined ? {} : { subscriptionIdentifiers: [subscriptionIdentifier].flat() }),
      ...(userProperties === undefined ? {} : { userProperties: this.#orderedUserProperties(frame) }),
    }
    return { type: 'publish', topic, payload: packet.payload as Buffer, qos, retain, dup, packetId, properties }
  }

  /** mqtt-packet groups user properties by name, but a forwarder must keep their order [MQTT-3.3.2-18]. */
  #orderedUserProperties({ bytes, body, size }: Frame): UserProperties {
    const packet = decodePacket(bytes, bytes[0]!, body, size, this.#version, 'from-server')
    if (packet.type === 'error') throw new Error(packet.message)
    return (packet as Publish).properties.userProperties ?? []
  }
}

/** Returns the properties of a response, without the user properties, which no caller reads. */
function propertiesOf({ properties = {} }: { properties?: { userProperties?: unknown } }): object {
  const { userProperties: _, ...rest } = properties
  return rest
}
