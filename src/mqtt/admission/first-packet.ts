import { type Connect, decodePacket, encodePacket, FRAME_READY, FrameReader, REASON } from '../codec/index.ts'

/** The refusal of a connection that has waited too long, or for which there is no space to wait. */
export const BUSY = {
  reasonCode: REASON.SERVER_BUSY,
  reason: 'The server is overloaded: too many clients are connecting',
} as const

/** Returns the CONNECT with which `bytes` start, or null if it is incomplete or malformed. */
export function peekConnect(bytes: Buffer): Connect | null {
  const reader = new FrameReader(bytes.length)
  reader.push(bytes)
  if (reader.next() !== FRAME_READY) return null
  const packet = decodePacket(reader.buffer, reader.first, reader.body, reader.end, 4, 'from-client')
  return packet.type === 'connect' ? packet : null
}

/** Whether a client has sent further packets after its CONNECT, without waiting for the CONNACK. */
export function isPipelined(bytes: Buffer): boolean {
  const reader = new FrameReader(bytes.length)
  reader.push(bytes)
  return reader.next() === FRAME_READY && reader.pending() && peekConnect(bytes) !== null
}

/** The refusal of a waiting MQTT 5 connection that has no session object. MQTT 3.x has no such code, and is closed. */
export const BUSY_CONNACK = encodePacket(
  { type: 'connack', sessionPresent: false, reasonCode: BUSY.reasonCode, properties: {} },
  5,
)
