/**
 * Decodes any packet of any version, in either direction, into an object. Never throws: invalid input returns a
 * {@link DecodeError} with the reason code that the specification requires.
 *
 * The hot path uses `parsePublish` and `parseAck` instead. This decoder calls them too, so both apply the same checks.
 *
 * Source: MQTT 5.0 chapter 3; 3.1.1 chapter 3; 3.1 chapter 3, whose laxer rules apply to 3.1 clients.
 */
import type { QoS } from '../../domain/message.ts'
import { AckView, parseAck } from './ack.ts'
import { ByteReader } from './byte-reader.ts'
import { decodeConnack, decodeConnect } from './decode-connect.ts'
import { finish, refusal, refusalOf } from './decode-error.ts'
import { decodeSuback, decodeSubscribe, decodeUnsuback, decodeUnsubscribe } from './decode-subscribe.ts'
import { isMinimalLength } from './frame.ts'
import type { Ack, Auth, AuthProperties, DecodeError, Disconnect, Packet, Ping, Publish } from './packet.ts'
import { type Direction, PACKET, type ProtocolVersion } from './packet-type.ts'
import { readProperties } from './properties.ts'
import { checkTopicName, PublishView, parsePublish } from './publish.ts'
import { isReasonAllowed, REASON, reasonName } from './reason.ts'

const CLIENT_ONLY = bits(PACKET.CONNECT, PACKET.SUBSCRIBE, PACKET.UNSUBSCRIBE, PACKET.PINGREQ)
const SERVER_ONLY = bits(PACKET.CONNACK, PACKET.SUBACK, PACKET.UNSUBACK, PACKET.PINGRESP)
/** The packet types whose fixed header flags must be 0010 [MQTT-3.6.1-1] [MQTT-3.8.1-1] [MQTT-3.10.1-1]. */
const FLAGS_0010 = bits(PACKET.PUBREL, PACKET.SUBSCRIBE, PACKET.UNSUBSCRIBE)

/**
 * Decodes the frame whose body is [body, end) of `buffer`. The fixed header must precede the body, as `FrameReader`
 * provides it.
 * @param first the first byte of the frame
 * @param version the connection's protocol version; a CONNECT carries its own
 */
export function decodePacket(
  buffer: Buffer,
  first: number,
  body: number,
  end: number,
  version: ProtocolVersion,
  direction: Direction,
): Packet | DecodeError {
  const type = first >> 4
  const fromServer = direction === 'from-server'
  const invalid = checkFirstByte(first, version, direction)
  if (invalid !== null) return invalid
  if (type === PACKET.CONNECT) return decodeConnect(buffer, first, body, end)
  if (type === PACKET.PUBLISH) return decodePublish(buffer, first, body, end, version, fromServer)
  if (type >= PACKET.PUBACK && type <= PACKET.PUBCOMP) return decodeAck(buffer, first, body, end, version)
  if (version === 5 && !isMinimalLength(buffer, first, body, end)) {
    return refusal(REASON.MALFORMED_PACKET, 'remaining length is not minimal')
  }
  const reader = new ByteReader(buffer, body, end)
  switch (type) {
    case PACKET.CONNACK:
      return decodeConnack(reader, version)
    case PACKET.SUBSCRIBE:
      return decodeSubscribe(reader, version)
    case PACKET.SUBACK:
      return decodeSuback(reader, version)
    case PACKET.UNSUBSCRIBE:
      return decodeUnsubscribe(reader, version)
    case PACKET.UNSUBACK:
      return decodeUnsuback(reader, version)
    case PACKET.PINGREQ:
      return decodePing(reader, 'pingreq')
    case PACKET.PINGRESP:
      return decodePing(reader, 'pingresp')
    case PACKET.DISCONNECT:
      return decodeDisconnect(reader, version, fromServer)
    default:
      return decodeAuth(reader, fromServer)
  }
}

/**
 * Checks the packet type and flags, so that a connection can be closed without waiting for the rest of an invalid packet.
 * The flags of CONNECT are left to its decoder, because MQTT 3.1 ignores them and the version comes later in the packet.
 */
export function checkFirstByte(first: number, version: ProtocolVersion, direction: Direction): DecodeError | null {
  const type = first >> 4
  if (((direction === 'from-server' ? CLIENT_ONLY : SERVER_ONLY) & (1 << type)) !== 0) {
    return refusal(REASON.PROTOCOL_ERROR, `packet type ${type} is not allowed in this direction`)
  }
  if (type === 0 || (type === PACKET.AUTH && version < 5)) {
    return refusal(REASON.MALFORMED_PACKET, `packet type ${type} is reserved`)
  }
  if (type === PACKET.CONNECT || hasRequiredFlags(first, version)) return null
  return refusal(REASON.MALFORMED_PACKET, `fixed header flags are wrong: 0x${(first & 0x0f).toString(16)}`)
}

function bits(...types: number[]): number {
  return types.reduce((all, type) => all | (1 << type), 0)
}

/**
 * Checks the fixed header flags. In MQTT 3.1, PUBREL, SUBSCRIBE and UNSUBSCRIBE are themselves sent at QoS 1 and may be
 * resent with DUP (MQTT 3.1 section 2.1).
 */
function hasRequiredFlags(first: number, version: ProtocolVersion): boolean {
  const flags = first & 0x0f
  const type = first >> 4
  // QoS 3 does not exist [MQTT-3.3.1-4], and QoS 0 has no DUP [MQTT-3.3.1-2].
  if (type === PACKET.PUBLISH) return (flags & 0b0110) !== 0b0110 && (flags & 0b1110) !== 0b1000
  if ((FLAGS_0010 & (1 << type)) === 0) return flags === 0
  return flags === 2 || (version === 3 && flags === 10)
}

function decodePublish(
  buffer: Buffer,
  first: number,
  body: number,
  end: number,
  version: ProtocolVersion,
  fromServer: boolean,
): Publish | DecodeError {
  const view = new PublishView()
  const failure =
    parsePublish(view, buffer, first, body, body, end, version, fromServer) ||
    (view.topicStart === view.topicEnd ? 0 : checkTopicName(buffer, view.topicStart, view.topicEnd))
  if (failure !== 0) return refusal(failure, `PUBLISH refused: ${reasonName(failure)}`)
  const reader = new ByteReader(buffer, view.topicEnd + (view.qos > 0 ? 2 : 0), end)
  const properties = version === 5 ? readProperties<Publish['properties']>(reader, PACKET.PUBLISH) : {}
  if (reader.failure !== 0) return refusalOf(reader)
  return {
    type: 'publish',
    topic: buffer.toString('utf8', view.topicStart, view.topicEnd),
    payload: Buffer.from(buffer.subarray(view.payloadStart, end)),
    qos: view.qos as QoS,
    retain: view.retain,
    dup: view.dup,
    packetId: view.packetId,
    properties,
  }
}

const ACK_TYPES: Readonly<Record<number, Ack['type']>> = {
  [PACKET.PUBACK]: 'puback',
  [PACKET.PUBREC]: 'pubrec',
  [PACKET.PUBREL]: 'pubrel',
  [PACKET.PUBCOMP]: 'pubcomp',
}

function decodeAck(
  buffer: Buffer,
  first: number,
  body: number,
  end: number,
  version: ProtocolVersion,
): Ack | DecodeError {
  const type = first >> 4
  const view = new AckView()
  const failure = parseAck(view, buffer, first, body, end, version)
  if (failure !== 0) return refusal(failure, `ack refused: ${reasonName(failure)}`)
  const reader = new ByteReader(buffer, body + 3, end)
  const properties = reader.left > 0 ? readProperties<Ack['properties']>(reader, type) : {}
  return finish(reader) ?? { type: ACK_TYPES[type]!, packetId: view.packetId, reasonCode: view.reasonCode, properties }
}

function decodePing(reader: ByteReader, type: Ping['type']): Ping | DecodeError {
  return reader.left === 0 ? { type } : refusal(REASON.MALFORMED_PACKET, `${type} is not empty`)
}

function decodeDisconnect(reader: ByteReader, version: ProtocolVersion, fromServer: boolean): Disconnect | DecodeError {
  if (version < 5) {
    if (fromServer) return refusal(REASON.PROTOCOL_ERROR, 'an MQTT 3.x server must not send DISCONNECT')
    if (reader.left > 0) return refusal(REASON.MALFORMED_PACKET, 'an MQTT 3.x DISCONNECT must have an empty body')
  }
  if (reader.left === 0) return { type: 'disconnect', reasonCode: REASON.SUCCESS, properties: {} }
  const reasonCode = readReason(reader, PACKET.DISCONNECT, fromServer)
  // A DISCONNECT may omit the property length, and then has no properties (MQTT 5.0 3.14.2.2.1).
  const properties = reader.left > 0 ? readProperties<Disconnect['properties']>(reader, PACKET.DISCONNECT) : {}
  if (fromServer && properties.sessionExpiryInterval !== undefined) {
    reader.fail(REASON.PROTOCOL_ERROR, 'a server must not send a Session Expiry Interval') // [MQTT-3.14.2-2]
  }
  if (!fromServer && properties.serverReference !== undefined) {
    reader.fail(REASON.PROTOCOL_ERROR, 'a client must not send a Server Reference')
  }
  return finish(reader) ?? { type: 'disconnect', reasonCode, properties }
}

function decodeAuth(reader: ByteReader, fromServer: boolean): Auth | DecodeError {
  // An AUTH packet with an empty body means "Success" with no properties (MQTT 5.0 3.15.2.1). Only a server may send
  // that reason code.
  if (reader.left === 0 && fromServer) return { type: 'auth', reasonCode: REASON.SUCCESS, properties: {} }
  const reasonCode = readReason(reader, PACKET.AUTH, fromServer)
  const properties = readProperties<AuthProperties>(reader, PACKET.AUTH)
  if (properties.authenticationMethod === undefined) {
    reader.fail(REASON.PROTOCOL_ERROR, 'AUTH has no authentication method') // MQTT 5.0 3.15.2.2.2
  }
  return finish(reader) ?? { type: 'auth', reasonCode, properties }
}

function readReason(reader: ByteReader, type: number, fromServer: boolean): number {
  const code = reader.u8('reason code')
  if (reader.failure === 0 && !isReasonAllowed(type, code, fromServer)) {
    reader.fail(REASON.PROTOCOL_ERROR, `reason code ${reasonName(code)} is not allowed in this packet`)
  }
  return code
}
