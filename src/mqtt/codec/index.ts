export { ACK_BYTES_MAX, AckView, isPingreq, parseAck, writeAck, writePingresp } from './ack.ts'
export { BurstCopier } from './burst-copier.ts'
export { checkFirstByte, decodePacket } from './decode.ts'
export { encodePacket, encodeWithin } from './encode.ts'
export { PublishOut, publishSize, writePublish, writePublishHead } from './encode-publish.ts'
export {
  FRAME_MALFORMED,
  FRAME_MORE,
  FRAME_READY,
  FRAME_TOO_LARGE,
  FrameReader,
  type FrameStatus,
} from './frame.ts'
export { decodeForwarded, encodeForwarded, type ForwardedProperties } from './message-properties.ts'
export type * from './packet.ts'
export { type Direction, PACKET, type ProtocolVersion, packetName } from './packet-type.ts'
export { checkTopicName, forwardProperties, PublishView, parsePublish } from './publish.ts'
export { connackReturnCode, isReasonAllowed, REASON, type ReasonCode, reasonName } from './reason.ts'
export { hasControlCharacters, isStrictUtf8 } from './utf8.ts'
export { copyBytes } from './varint.ts'
