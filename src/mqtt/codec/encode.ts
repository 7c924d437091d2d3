/**
 * Encodes any packet for any version. For MQTT 3.x, properties and unsupported reason codes are omitted.
 *
 * The packets come from the broker itself, so one that cannot be encoded is an assertion failure.
 *
 * Source: MQTT 5.0 chapter 3; 3.1.1 chapter 3.
 */

import { assert, unreachable } from '../../base/assert.ts'
import { asBuffer } from '../../base/bytes/binary.ts'
import { ByteWriter } from './byte-writer.ts'
import type {
  Ack,
  Connack,
  Connect,
  Disconnect,
  Packet,
  Publish,
  Suback,
  Subscribe,
  Unsuback,
  Unsubscribe,
} from './packet.ts'
import { BRIDGE_BIT, PACKET, type ProtocolVersion } from './packet-type.ts'
import { WILL, writeProperties } from './properties.ts'
import { connackReturnCode, REASON } from './reason.ts'

/** The SUBACK return code for a failed subscription in MQTT 3.x. */
const FAILURE = 0x80
/** The 3.x CONNACK return code used for a reason that has no code of its own. */
const SERVER_UNAVAILABLE_3 = 3

/** Encodes a packet into a new buffer. */
export function encodePacket(packet: Packet, version: ProtocolVersion): Buffer {
  const writer = new ByteWriter()
  writer.u8(firstByte(packet))
  writeBody(writer, packet, version)
  writer.insertLength(1)
  return asBuffer(writer.view())
}

/**
 * Encodes a packet so that it fits the receiver's maximum packet size. If necessary, it omits the reason string first
 * and then the user properties ([MQTT-3.2.2-19], [MQTT-3.2.2-20] and the same rules for other packets). Returns null if
 * the packet is still too large. PUBLISH, CONNECT, SUBSCRIBE and UNSUBSCRIBE are never shortened.
 */
export function encodeWithin(packet: Packet, version: ProtocolVersion, packetBytesMax: number): Buffer | null {
  const full = encodePacket(packet, version)
  if (full.length <= packetBytesMax) return full
  // The packet is too large, so try omitting its reason string and user properties. That is possible only for MQTT 5
  // packets that have reason codes.
  if (version < 5 || !('reasonCode' in packet || 'reasonCodes' in packet)) return null
  const { reasonString: _, ...properties } = packet.properties as Suback['properties']
  const shorter = encodePacket({ ...packet, properties }, version)
  if (shorter.length <= packetBytesMax) return shorter
  const { userProperties: __, ...rest } = properties
  const shortest = encodePacket({ ...packet, properties: rest }, version)
  return shortest.length <= packetBytesMax ? shortest : null
}

function firstByte(packet: Packet): number {
  const type = packetNumber(packet)
  if (packet.type === 'publish') {
    return (type << 4) | (packet.dup ? 8 : 0) | (packet.qos << 1) | (packet.retain ? 1 : 0)
  }
  const flags = packet.type === 'pubrel' || packet.type === 'subscribe' || packet.type === 'unsubscribe' ? 2 : 0
  return (type << 4) | flags
}

function packetNumber(packet: Packet): number {
  return PACKET[packet.type.toUpperCase() as Uppercase<Packet['type']>]
}

function writeBody(writer: ByteWriter, packet: Packet, version: ProtocolVersion): void {
  switch (packet.type) {
    case 'connect':
      writeConnect(writer, packet)
      break
    case 'connack':
      writeConnack(writer, packet, version)
      break
    case 'publish':
      writePublishBody(writer, packet, version)
      break
    case 'puback':
    case 'pubrec':
    case 'pubrel':
    case 'pubcomp':
      writer.u16(packet.packetId)
      writeReason(writer, packet, version)
      break
    case 'subscribe':
      writeSubscribe(writer, packet, version)
      break
    case 'suback':
    case 'unsuback':
      writeReasonCodes(writer, packet, version)
      break
    case 'unsubscribe':
      writeUnsubscribe(writer, packet, version)
      break
    case 'pingreq':
    case 'pingresp':
      break
    case 'disconnect':
      writeReason(writer, packet, version)
      break
    case 'auth':
      assert(version === 5, 'AUTH exists in MQTT 5.0 only')
      if (packet.reasonCode === REASON.SUCCESS && isEmpty(packet.properties)) break
      writer.u8(packet.reasonCode)
      writeProperties(writer, PACKET.AUTH, packet.properties)
      break
    default:
      unreachable(packet)
  }
}

/**
 * Writes the reason code and properties of an acknowledgement or DISCONNECT. Both are omitted for a success without
 * properties (MQTT 5.0 3.4.2.1, 3.14.2.1).
 */
function writeReason(writer: ByteWriter, packet: Ack | Disconnect, version: ProtocolVersion): void {
  if (version < 5) return
  const empty = isEmpty(packet.properties)
  if (packet.reasonCode === REASON.SUCCESS && empty) return
  writer.u8(packet.reasonCode)
  if (!empty) writeProperties(writer, packetNumber(packet), packet.properties)
}

function isEmpty(properties: object): boolean {
  return Object.values(properties).every((value) => value === undefined)
}

function writeConnect(writer: ByteWriter, packet: Connect): void {
  const { will, username, password } = packet
  writer.string(packet.version === 3 ? 'MQIsdp' : 'MQTT')
  writer.u8(packet.version | (packet.bridge ? BRIDGE_BIT : 0))
  writer.u8(
    (packet.cleanStart ? 0x02 : 0) |
      (will === null ? 0 : 0x04 | (will.qos << 3) | (will.retain ? 0x20 : 0)) |
      (password === null ? 0 : 0x40) |
      (username === null ? 0 : 0x80),
  )
  writer.u16(packet.keepAliveSeconds)
  if (packet.version === 5) writeProperties(writer, PACKET.CONNECT, packet.properties)
  writer.string(packet.clientId)
  if (will !== null) {
    if (packet.version === 5) writeProperties(writer, WILL, will.properties)
    writer.string(will.topic)
    writer.binary(will.payload)
  }
  if (username !== null) writer.string(username)
  if (password !== null) writer.binary(password)
}

function writeConnack(writer: ByteWriter, packet: Connack, version: ProtocolVersion): void {
  // Session Present must be 0 in a refusal [MQTT-3.2.2-6]. In MQTT 3.1 the flags byte is reserved.
  writer.u8(packet.sessionPresent && packet.reasonCode === REASON.SUCCESS && version > 3 ? 1 : 0)
  writer.u8(version === 5 ? packet.reasonCode : (connackReturnCode(packet.reasonCode) ?? SERVER_UNAVAILABLE_3))
  if (version === 5) writeProperties(writer, PACKET.CONNACK, packet.properties)
}

function writePublishBody(writer: ByteWriter, packet: Publish, version: ProtocolVersion): void {
  writer.string(packet.topic)
  if (packet.qos > 0) writer.u16(packet.packetId)
  if (version === 5) writeProperties(writer, PACKET.PUBLISH, packet.properties)
  writer.raw(packet.payload)
}

function writeSubscribe(writer: ByteWriter, packet: Subscribe, version: ProtocolVersion): void {
  writer.u16(packet.packetId)
  if (version === 5) writeProperties(writer, PACKET.SUBSCRIBE, packet.properties)
  for (const { filter, qos, noLocal, retainAsPublished, retainHandling } of packet.subscriptions) {
    writer.string(filter)
    const options = (noLocal ? 4 : 0) | (retainAsPublished ? 8 : 0) | (retainHandling << 4)
    writer.u8(version === 5 ? qos | options : qos)
  }
}

function writeUnsubscribe(writer: ByteWriter, packet: Unsubscribe, version: ProtocolVersion): void {
  writer.u16(packet.packetId)
  if (version === 5) writeProperties(writer, PACKET.UNSUBSCRIBE, packet.properties)
  for (const filter of packet.filters) writer.string(filter)
}

/** Writes the body of a SUBACK or UNSUBACK. In MQTT 3.x, every SUBACK failure is 0x80, and UNSUBACK has no codes. */
function writeReasonCodes(writer: ByteWriter, packet: Suback | Unsuback, version: ProtocolVersion): void {
  writer.u16(packet.packetId)
  if (version === 5) writeProperties(writer, packetNumber(packet), packet.properties)
  else if (packet.type === 'unsuback') return
  for (const code of packet.reasonCodes) writer.u8(version < 5 && code >= FAILURE ? FAILURE : code)
}
