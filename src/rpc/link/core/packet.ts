import { Buffer } from 'node:buffer'
import type { ClockSample } from '../../../cluster/time/cluster-clock.ts'
import type { LinkKind } from '../../contract.ts'

/**
 * One message on the gRPC stream that connects two nodes. It is defined as `flockmq.link.v1.Packet` in
 * proto/flockmq/link.proto.
 */
export type Packet = FramePacket | HelloPacket | ChallengePacket | SealedTerms | RefusalPacket

/**
 * A packet on the RPC connection between two nodes. It carries a numbered batch of messages (a frame). If `number` is
 * 0, it carries only an acknowledgement.
 */
export interface FramePacket {
  type: 'frame'
  number: number
  /** Acknowledges all frames from the other node up to and including this sequence number. */
  ack: number
  /**
   * The flow control limit for the opposite direction. The node that receives this packet may send this many bytes of
   * frame bodies in total, counted from the start of the RPC session.
   */
  credit: number
  /** If true, the receiver of this frame must acknowledge it immediately instead of delaying the acknowledgement. */
  ping: boolean
  /**
   * True if this frame was delayed by a broken connection. The requests in it may be so old that their callers have
   * stopped waiting for them.
   */
  late: boolean
  /**
   * A wall clock reading in ms since 1970, or 0 if there is none. Only the node that accepted the connection sends one,
   * and only in packets that carry an acknowledgement without a body.
   */
  wallMs: number
  /** The body of an RPC link frame, as a view into the received packet. */
  body: Buffer
}

/** The first packet of the RPC handshake between two nodes. The node that opened the connection sends it. */
export interface HelloPacket {
  type: 'hello'
  version: number
  cluster: string
  node: string
  incarnation: number
  /**
   * The id of the node that the dialling node expects to reach. It is checked because another node may have taken over
   * the address.
   */
  target: string
  kind: LinkKind
  nonce: Buffer
}

export interface ChallengePacket {
  type: 'challenge'
  node: string
  incarnation: number
  nonce: Buffer
  /** The wall clock of the node that accepted the connection, in ms since 1970, or 0 if not sent. */
  wallMs: number
  /**
   * The accepting node's reading of the clock that all nodes synchronize (the cluster time).
   */
  time?: ClockSample | undefined
}

/**
 * One of the last two packets of the RPC handshake between two nodes. It carries the sender's session parameters
 * ({@link Terms}). A MAC authenticates those parameters and the first two packets, `hello` and `challenge`.
 */
export interface SealedTerms {
  type: 'proof' | 'welcome'
  terms: Buffer
  proof: Buffer
}

export interface Terms {
  /** The random id of the RPC link's session, which stays the same across reconnects. */
  session: number
  /**
   * The sequence number of the last frame received from the other node. After a reconnect, that node resends the frames
   * that follow it.
   */
  seen: number
  /**
   * The flow control limit for the other node. It may send this many bytes of frame bodies in total, counted from the
   * start of the RPC session.
   */
  credit: number
  /**
   * Tells two reconnecting nodes whether both still have their RPC session.
   * - From the node that opens the connection: true if it wants to resume a session, and false for a new one.
   * - From the node that accepts it: true if it resumed or created the session, and false if it has lost the session.
   */
  established: boolean
  /** The wall clock of the node that opened the connection, in ms since 1970, or 0 if not sent. */
  wallMs: number
  /**
   * The dialling node's reading of the clock that all nodes synchronize (the cluster time). See {@link
   * ChallengePacket.time}.
   */
  time?: ClockSample | undefined
}

/** Why a handshake was refused. These strings are sent on the wire and must not change. */
export type RefusalReason =
  'version' | 'wrong-cluster' | 'wrong-node' | 'not-authenticated' | 'stale' | 'busy' | 'clock'

export interface RefusalPacket {
  type: 'refusal'
  reason: string
}

/**
 * Converts the packets that two nodes exchange on an RPC connection to and from protobuf. The I/O layer passes this
 * codec to the connection's state machine.
 */
export interface PacketCodec {
  encodeHello(hello: Omit<HelloPacket, 'type'>): Buffer
  encodeChallenge(challenge: Omit<ChallengePacket, 'type'>): Buffer
  encodeTerms(terms: Terms): Buffer
  encodeSealed(type: SealedTerms['type'], terms: Uint8Array, proof: Uint8Array): Buffer
  encodeRefusal(reason: RefusalReason): Buffer
  /** Decodes a packet, or returns null if it is malformed. The body of a frame is a view into `bytes`. */
  decodePacket(bytes: Buffer): Packet | null
  /**
   * Decodes the parameters of an RPC session, which the two nodes exchange in the last two packets of their handshake.
   * Returns null if they are malformed.
   */
  decodeTerms(bytes: Buffer): Terms | null
}

export const LINK_VERSION = 1
/** Size in bytes of the header of an RPC link frame. */
export const FRAME_HEADER_BYTES = 34
export const NONCE_BYTES = 16
/** The protobuf tag (field number and wire type) of each field of a {@link FramePacket}. */
const TAG = { number: 0x09, ack: 0x11, credit: 0x19, flags: 0x20, body: 0x2a, wallMs: 0x59 } as const
const WALL_BYTES = 9
const PING_BIT = 1
const LATE_BIT = 2

/**
 * Writes the header in front of a frame's body. Every field has a fixed width, so that the acknowledgement can be
 * updated in place when the frame is resent. The header is valid protobuf, and each field starts with a one-byte tag:
 *
 *     0x09  frame number         8 bytes (fixed64)
 *     0x11  acknowledgement      8 bytes (fixed64)
 *     0x19  flow control credit  8 bytes (fixed64)
 *     0x20  flags                1 byte
 *     0x2a  body length          4 bytes (padded varint)
 */
export function stampFrame(
  target: Buffer,
  at: number,
  frame: Omit<FramePacket, 'type' | 'body' | 'wallMs'> & { bodyBytes: number },
): void {
  target[at] = TAG.number
  writeFixed64(target, at + 1, frame.number)
  target[at + 9] = TAG.ack
  writeFixed64(target, at + 10, frame.ack)
  target[at + 18] = TAG.credit
  writeFixed64(target, at + 19, frame.credit)
  target[at + 27] = TAG.flags
  target[at + 28] = (frame.ping ? PING_BIT : 0) | (frame.late ? LATE_BIT : 0)
  target[at + 29] = TAG.body
  const length = frame.bodyBytes
  target[at + 30] = (length & 0x7f) | 0x80
  target[at + 31] = ((length >>> 7) & 0x7f) | 0x80
  target[at + 32] = ((length >>> 14) & 0x7f) | 0x80
  target[at + 33] = (length >>> 21) & 0x7f
}

/**
 * Encodes a wall clock reading as a protobuf field. It is appended to those packets between nodes that carry only an
 * acknowledgement.
 */
export function encodeWall(wallMs: number): Buffer {
  const field = Buffer.alloc(WALL_BYTES)
  field[0] = TAG.wallMs
  writeFixed64(field, 1, wallMs)
  return field
}

function writeFixed64(target: Buffer, at: number, value: number): void {
  target.writeUInt32LE(value % 0x1_0000_0000, at)
  target.writeUInt32LE(Math.floor(value / 0x1_0000_0000), at + 4)
}

/**
 * The fast decoder for RPC frames (hot path: see bench/micro/rpc.ts). It accepts only the fixed layout that {@link
 * stampFrame} and {@link encodeWall} write. It returns null for any other bytes, even if they are a valid packet.
 */
export function readFrame(bytes: Buffer): FramePacket | null {
  if (bytes.length < FRAME_HEADER_BYTES) return null
  if (bytes[0] !== TAG.number || bytes[9] !== TAG.ack || bytes[18] !== TAG.credit) return null
  if (bytes[27] !== TAG.flags || bytes[28]! >= 0x80 || bytes[29] !== TAG.body) return null
  // The body's length must be a varint of exactly four bytes. Check that the first three bytes have the continuation
  // bit and the fourth does not.
  const padded = bytes.readUInt32LE(30)
  if ((padded & 0x8080_8080) !== 0x0080_8080) return null
  const length =
    (padded & 0x7f) | ((padded >>> 1) & 0x3f80) | ((padded >>> 2) & 0x1f_c000) | ((padded >>> 3) & 0xfe0_0000)
  const end = FRAME_HEADER_BYTES + length
  const hasWall = bytes.length === end + WALL_BYTES && bytes[end] === TAG.wallMs
  if (!hasWall && bytes.length !== end) return null
  const number = readFixed64(bytes, 1)
  const ack = readFixed64(bytes, 10)
  const credit = readFixed64(bytes, 19)
  const wallMs = hasWall ? readFixed64(bytes, end + 1) : 0
  if (Math.max(number, ack, credit, wallMs) > Number.MAX_SAFE_INTEGER) return null
  return frameOf(number, ack, credit, bytes[28]!, wallMs, bytes.subarray(FRAME_HEADER_BYTES, end))
}

export function frameOf(
  number: number,
  ack: number,
  credit: number,
  flags: number,
  wallMs: number,
  body: Buffer,
): FramePacket {
  return {
    type: 'frame',
    number,
    ack,
    credit,
    ping: (flags & PING_BIT) !== 0,
    late: (flags & LATE_BIT) !== 0,
    wallMs,
    body,
  }
}

function readFixed64(source: Buffer, at: number): number {
  return source.readUInt32LE(at + 4) * 0x1_0000_0000 + source.readUInt32LE(at)
}
