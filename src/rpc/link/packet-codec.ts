/**
 * Encodes and decodes the control packets of an RPC link between two nodes, using protobufjs and
 * proto/flockmq/link.proto. Per-message traffic does not use this codec. It travels in frames with a fixed binary
 * header: see `readFrame`.
 */
import { Buffer } from 'node:buffer'
import { join } from 'node:path'
import type { Field, Long, Reader, Root, Type } from 'protobufjs'
import { protobuf } from '../../base/io/libraries.ts'
import { protoDirectory } from '../../base/io/package-root.ts'
import type { ClockSample } from '../../cluster/time/cluster-clock.ts'
import type { LinkKind } from '../contract.ts'
import {
  frameOf,
  type HelloPacket,
  NONCE_BYTES,
  type Packet,
  type PacketCodec,
  readFrame,
  type SealedTerms,
} from './core/packet.ts'

interface ClusterTimeFields {
  clusterTimeMs: number
  clusterTimeRank: number
}

/** The messages of link.proto, as protobufjs decodes them. */
interface Messages {
  Packet: {
    number: number
    ack: number
    credit: number
    flags: number
    body: Buffer
    wallMs: number
    hello: (Omit<HelloPacket, 'type' | 'kind'> & { kind: number }) | null
    challenge: ({ node: string; incarnation: number; nonce: Buffer; wallMs: number } & ClusterTimeFields) | null
    proof: Omit<SealedTerms, 'type'> | null
    welcome: Omit<SealedTerms, 'type'> | null
    refusal: { reason: string } | null
  }
  Terms: { session: number; seen: number; credit: number; established: boolean; wallMs: number } & ClusterTimeFields
}

/**
 * The kinds of traffic that a connection between two nodes can carry. A kind's index plus 1 is its value in the
 * protobuf enum `Kind`.
 */
const KINDS: readonly LinkKind[] = ['raft', 'deliveries', 'bulk']
/** Names from a peer are truncated to this length, because they are logged before the peer is authenticated. */
const NAME_BYTES_MAX = 255
const UINT32_MAX = 0xffff_ffff
const WIRE_TYPE = { varint: 0, fixed64: 1, length: 2, fixed32: 5 }

export const packetCodec: PacketCodec = {
  encodeHello: (hello) => encode('Packet', { hello: { ...hello, kind: KINDS.indexOf(hello.kind) + 1 } }),
  encodeChallenge: ({ time, ...challenge }) => encode('Packet', { challenge: { ...challenge, ...timeFields(time) } }),
  encodeTerms: ({ time, ...terms }) => encode('Terms', { ...terms, ...timeFields(time) }),
  encodeSealed: (type, terms, proof) => encode('Packet', { [type]: { terms, proof } }),
  encodeRefusal: (reason) => encode('Packet', { refusal: { reason } }),
  decodePacket: (bytes) => readFrame(bytes) ?? decodeAnyPacket(bytes),
  decodeTerms(bytes) {
    const terms = decode('Terms', bytes)
    if (terms === null) return null
    const { session, seen, credit, established, wallMs } = terms
    return { session, seen, credit, established, wallMs, time: sampleOf(terms) }
  },
}

function decodeAnyPacket(bytes: Buffer): Packet | null {
  const packet = decode('Packet', bytes)
  if (packet === null) return null
  const { hello, challenge, proof, welcome, refusal } = packet
  if ([hello, challenge, proof, welcome, refusal].filter((message) => message !== null).length > 1) return null
  if (hello !== null) {
    const kind = KINDS[hello.kind - 1]
    if (kind === undefined || hello.nonce.length !== NONCE_BYTES) return null
    const names = { cluster: truncate(hello.cluster), node: truncate(hello.node), target: truncate(hello.target) }
    return { type: 'hello', ...hello, ...names, kind }
  }
  if (challenge !== null) {
    const { node, incarnation, nonce, wallMs } = challenge
    if (nonce.length !== NONCE_BYTES) return null
    return { type: 'challenge', node: truncate(node), incarnation, nonce, wallMs, time: sampleOf(challenge) }
  }
  if (proof !== null) return { type: 'proof', ...proof }
  if (welcome !== null) return { type: 'welcome', ...welcome }
  if (refusal !== null) return { type: 'refusal', reason: truncate(refusal.reason) }
  return frameOf(packet.number, packet.ack, packet.credit, packet.flags, packet.wallMs, packet.body)
}

function timeFields(time: ClockSample | undefined): ClusterTimeFields {
  return { clusterTimeMs: time?.timeMs ?? 0, clusterTimeRank: time?.rank ?? 0 }
}

function sampleOf({ clusterTimeMs, clusterTimeRank }: ClusterTimeFields): ClockSample | undefined {
  return clusterTimeMs === 0 ? undefined : { rank: clusterTimeRank, timeMs: clusterTimeMs }
}

function truncate(name: string): string {
  return Buffer.from(name).subarray(0, NAME_BYTES_MAX).toString()
}

let schema: Root | null = null

/** Looks up a message of link.proto. The file is parsed on first use, so a node without peers never parses it. */
function typeOf(name: keyof Messages): Type {
  if (schema === null) {
    schema = protobuf().loadSync(join(protoDirectory(), 'flockmq', 'link.proto'))
    schema.resolveAll()
  }
  return schema.lookupType(`flockmq.link.v1.${name}`)
}

function encode(name: keyof Messages, message: object): Buffer {
  return Buffer.from(typeOf(name).encode(message).finish())
}

/** Decodes a message, or returns null if it is malformed. */
function decode<Name extends keyof Messages>(name: Name, bytes: Buffer): Messages[Name] | null {
  const type = typeOf(name)
  try {
    if (!isWellFormed(type, bytes)) return null
    return type.toObject(type.decode(bytes), { longs: Number, defaults: true }) as Messages[Name]
  } catch {
    // protobufjs throws on truncated input and on invalid UTF-8.
    return null
  }
}

/**
 * Rejects malformed protobuf that protobufjs would accept:
 * - a field whose wire type does not match its declared type;
 * - a number that is too large, which it would round or wrap;
 * - the group wire types, and the field number 0.
 */
function isWellFormed(type: Type, bytes: Uint8Array): boolean {
  const reader = protobuf().Reader.create(bytes)
  while (reader.pos < reader.len) {
    const tag = readVarint(reader)
    const wireType = tag & 7
    const field = type.fieldsById[tag >>> 3]
    if (tag < 8 || tag > UINT32_MAX || (field !== undefined && wireType !== wireTypeOf(field))) return false
    const max = field === undefined || field.long ? Number.MAX_SAFE_INTEGER : UINT32_MAX
    if (wireType === WIRE_TYPE.varint) {
      if (readVarint(reader) > max) return false
    } else if (wireType === WIRE_TYPE.fixed64) {
      if (toNumber(reader.fixed64()) > max) return false
    } else if (wireType === WIRE_TYPE.length) {
      const length = readVarint(reader)
      const value = bytes.subarray(reader.pos, reader.skip(length).pos)
      if (field?.resolvedType instanceof protobuf().Type && !isWellFormed(field.resolvedType, value)) return false
    } else if (wireType === WIRE_TYPE.fixed32) reader.skip(4)
    else return false
  }
  return true
}

function readVarint(reader: Reader): number {
  return toNumber(reader.uint64())
}

function toNumber(value: Long): number {
  return protobuf().util.LongBits.from(value).toNumber(true)
}

function wireTypeOf({ type, resolvedType }: Field): number {
  if (resolvedType instanceof protobuf().Enum) return WIRE_TYPE.varint
  return (protobuf().types.basic as Record<string, number>)[type] ?? WIRE_TYPE.length
}
