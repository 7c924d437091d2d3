import { Buffer } from 'node:buffer'
import type { ClockSample } from '../../../base/cluster-clock.ts'
import type { LinkKind } from '../../contract.ts'
import { FIXED64, FieldReader, FieldWriter, LENGTH, VARINT } from './protobuf.ts'

/** One message of the gRPC stream: `flockmq.link.v1.Packet` in proto/flockmq/link.proto. */
export type Packet = FramePacket | HelloPacket | ChallengePacket | SealedTerms | RefusalPacket

/** An RPC link packet that carries a numbered frame of messages, or only an acknowledgement if `number` is 0. */
export interface FramePacket {
  type: 'frame'
  number: number
  /** The cumulative acknowledgement: the highest RPC frame number that was received in order. */
  ack: number
  /**
   * Flow control credit: the total number of body bytes that the receiver of this packet may send, counted from the
   * start of the session.
   */
  credit: number
  /** If true, the receiver of this frame must acknowledge it immediately instead of delaying the acknowledgement. */
  ping: boolean
  /**
   * True if the frame was queued or in flight when a connection broke. It then arrives late, and the callers may
   * already have abandoned the requests in it.
   */
  late: boolean
  /**
   * The accepting node's wall clock in ms since 1970. It is sent only in acknowledgement-only packets, and is 0
   * otherwise.
   */
  wallMs: number
  /** The body of an RPC link frame, as a view into the received packet. */
  body: Buffer
}

/** The first packet of the handshake, sent by the node that opened the connection. */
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
   * The accepting node's reading of the clock that all nodes synchronize (the cluster time). Earlier releases do not
   * send this field, and ignore it when they receive it.
   */
  time?: ClockSample | undefined
}

/**
 * A packet of the RPC link handshake. It carries one side's encoded session parameters ({@link Terms}), and a MAC over
 * those and the earlier hello and challenge packets.
 */
export interface SealedTerms {
  type: 'proof' | 'welcome'
  terms: Buffer
  proof: Buffer
}

export interface Terms {
  /** The random id of the RPC link's session, which stays the same across reconnects. */
  session: number
  /** The sequence number of the last frame that the sender of this handshake packet has received on the RPC link. */
  seen: number
  /**
   * The flow control credit granted to the other end of the RPC link: the total body bytes that it may send since the
   * session began.
   */
  credit: number
  /**
   * The state of the RPC link's session, as reported in the handshake. The dialling node sends true if the session was
   * already accepted on an earlier connection. The accepting node sends true if it resumes or creates the session, and
   * false if it no longer has it.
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
  | 'version'
  | 'wrong-cluster'
  | 'wrong-node'
  | 'not-authenticated'
  | 'stale'
  | 'busy'
  | 'clock'

export interface RefusalPacket {
  type: 'refusal'
  reason: string
}

export const LINK_VERSION = 1
/** Size in bytes of the header of an RPC link frame. */
export const FRAME_HEADER_BYTES = 34
export const NONCE_BYTES = 16
const BODY_FIELD = 5
const WALL_FIELD = 11
const PING_BIT = 1
const LATE_BIT = 2
const NAME_BYTES_MAX = 255
const KINDS: readonly LinkKind[] = ['raft', 'deliveries', 'bulk']

/**
 * Writes the header in front of a frame's body. Every field has a fixed width, so that a resent frame can be given a
 * new acknowledgement in place:
 * `09 number | 11 ack | 19 credit | 20 flags | 2a length (4 bytes) | body`, numbers fixed64.
 */
export function stampFrame(
  target: Buffer,
  at: number,
  frame: Omit<FramePacket, 'type' | 'body' | 'wallMs'> & { bodyBytes: number },
): void {
  target[at] = 0x09
  writeFixed64(target, at + 1, frame.number)
  target[at + 9] = 0x11
  writeFixed64(target, at + 10, frame.ack)
  target[at + 18] = 0x19
  writeFixed64(target, at + 19, frame.credit)
  target[at + 27] = 0x20
  target[at + 28] = (frame.ping ? PING_BIT : 0) | (frame.late ? LATE_BIT : 0)
  target[at + 29] = BODY_FIELD * 8 + LENGTH
  const length = frame.bodyBytes
  target[at + 30] = (length & 0x7f) | 0x80
  target[at + 31] = ((length >>> 7) & 0x7f) | 0x80
  target[at + 32] = ((length >>> 14) & 0x7f) | 0x80
  target[at + 33] = (length >>> 21) & 0x7f
}

/**
 * Encodes the protobuf field with this node's wall clock, which is appended to RPC link packets that carry only an
 * acknowledgement.
 */
export function encodeWall(wallMs: number): Buffer {
  const field = Buffer.alloc(9)
  field[0] = WALL_FIELD * 8 + FIXED64
  writeFixed64(field, 1, wallMs)
  return field
}

function writeFixed64(target: Buffer, at: number, value: number): void {
  target.writeUInt32LE(value % 0x1_0000_0000, at)
  target.writeUInt32LE(Math.floor(value / 0x1_0000_0000), at + 4)
}

export function encodeHello(hello: Omit<HelloPacket, 'type'>): Buffer {
  const message = new FieldWriter()
    .varint(1, hello.version)
    .text(2, hello.cluster)
    .text(3, hello.node)
    .varint(4, hello.incarnation)
    .text(5, hello.target)
    .varint(6, KINDS.indexOf(hello.kind) + 1)
    .bytes(7, hello.nonce)
  return new FieldWriter().message(6, message.finish()).finish()
}

export function encodeChallenge(challenge: Omit<ChallengePacket, 'type'>): Buffer {
  const message = new FieldWriter()
    .text(1, challenge.node)
    .varint(2, challenge.incarnation)
    .bytes(3, challenge.nonce)
    .varint(4, challenge.wallMs)
    .varint(5, challenge.time?.timeMs ?? 0)
    .varint(6, challenge.time?.rank ?? 0)
  return new FieldWriter().message(7, message.finish()).finish()
}

export function encodeTerms(terms: Terms): Buffer {
  return new FieldWriter()
    .varint(1, terms.session)
    .varint(2, terms.seen)
    .varint(3, terms.credit)
    .varint(4, terms.established ? 1 : 0)
    .varint(5, terms.wallMs)
    .varint(6, terms.time?.timeMs ?? 0)
    .varint(7, terms.time?.rank ?? 0)
    .finish()
}

export function encodeSealed(type: SealedTerms['type'], terms: Uint8Array, proof: Uint8Array): Buffer {
  const message = new FieldWriter().message(1, terms).bytes(2, proof)
  return new FieldWriter().message(type === 'proof' ? 8 : 9, message.finish()).finish()
}

export function encodeRefusal(reason: RefusalReason): Buffer {
  return new FieldWriter().message(10, new FieldWriter().text(1, reason).finish()).finish()
}

/** Decodes an RPC link packet, or returns null if it is malformed. Byte fields are views into `bytes`. */
export function decodePacket(bytes: Buffer): Packet | null {
  const reader = new FieldReader(bytes)
  const frame: FramePacket = {
    type: 'frame',
    number: 0,
    ack: 0,
    credit: 0,
    ping: false,
    late: false,
    wallMs: 0,
    body: bytes.subarray(0, 0),
  }
  let other: Packet | null = null
  while (reader.next()) {
    const { field, wireType } = reader
    if (wireType === FIXED64 && field === 1) frame.number = reader.number
    else if (wireType === FIXED64 && field === 2) frame.ack = reader.number
    else if (wireType === FIXED64 && field === 3) frame.credit = reader.number
    else if (wireType === FIXED64 && field === WALL_FIELD) frame.wallMs = reader.number
    else if (wireType === VARINT && field === 4) {
      frame.ping = (reader.number & PING_BIT) !== 0
      frame.late = (reader.number & LATE_BIT) !== 0
    } else if (wireType === LENGTH && field === BODY_FIELD) frame.body = reader.bytes
    else if (wireType === LENGTH && field >= 6 && field <= 10) {
      other = decodeHandshake(field, reader.bytes)
      if (other === null) return null
    }
  }
  return reader.ok ? (other ?? frame) : null
}

export function decodeTerms(bytes: Buffer): Terms | null {
  const fields = collect(bytes)
  if (fields === null) return null
  return {
    session: fields.number(1),
    seen: fields.number(2),
    credit: fields.number(3),
    established: fields.number(4) !== 0,
    wallMs: fields.number(5),
    time: sampleOf(fields.number(6), fields.number(7)),
  }
}

function sampleOf(timeMs: number, rank: number): ClockSample | undefined {
  return timeMs === 0 ? undefined : { rank, timeMs }
}

function decodeHandshake(field: number, bytes: Buffer): Packet | null {
  const fields = collect(bytes)
  if (fields === null) return null
  switch (field) {
    case 6:
      return decodeHello(fields)
    case 7: {
      const [node, incarnation, wallMs] = [fields.text(1), fields.number(2), fields.number(4)]
      const time = sampleOf(fields.number(5), fields.number(6))
      const challenge = { node, incarnation, nonce: fields.bytes(3), wallMs, time }
      return challenge.nonce.length === NONCE_BYTES ? { type: 'challenge', ...challenge } : null
    }
    case 8:
      return { type: 'proof', terms: fields.bytes(1), proof: fields.bytes(2) }
    case 9:
      return { type: 'welcome', terms: fields.bytes(1), proof: fields.bytes(2) }
    default:
      return { type: 'refusal', reason: fields.text(1) }
  }
}

function decodeHello(fields: Fields): HelloPacket | null {
  const kind = KINDS[fields.number(6) - 1]
  const nonce = fields.bytes(7)
  if (kind === undefined || nonce.length !== NONCE_BYTES) return null
  return {
    type: 'hello',
    version: fields.number(1),
    cluster: fields.text(2),
    node: fields.text(3),
    incarnation: fields.number(4),
    target: fields.text(5),
    kind,
    nonce,
  }
}

interface Fields {
  number(field: number): number
  bytes(field: number): Buffer
  /** Returns a string field of a decoded RPC link packet, truncated to the maximum length allowed for names. */
  text(field: number): string
}

/**
 * Indexes the fields of a small protobuf message by field number. If a field is repeated, the last value wins, as in
 * proto3.
 */
function collect(source: Buffer): Fields | null {
  const numbers = new Map<number, number>()
  const views = new Map<number, Buffer>()
  const reader = new FieldReader(source)
  while (reader.next()) {
    if (reader.wireType === VARINT) numbers.set(reader.field, reader.number)
    else if (reader.wireType === LENGTH) views.set(reader.field, reader.bytes)
  }
  if (!reader.ok) return null
  const bytes = (field: number) => views.get(field) ?? source.subarray(0, 0)
  return {
    number: (field) => numbers.get(field) ?? 0,
    bytes,
    text: (field) => bytes(field).subarray(0, NAME_BYTES_MAX).toString(),
  }
}
