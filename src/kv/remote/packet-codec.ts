import type { BinaryReader, BinaryWriter } from '../../base/bytes/binary.ts'
import {
  boundedListOf,
  type Field,
  FLAG,
  NULLABLE,
  nameUpTo,
  oneOf,
  optional,
  POSITIVE,
  struct,
  typeWithCode,
  VARINT,
  variants,
} from '../../base/bytes/fields.ts'
import { createFrameReader, createFrameWriter } from '../raft/frame-bytes.ts'
import { FrameWriter, readFrame } from '../raft/index.ts'
import { KEY_SPACE_NAMES, type RangeDescriptor } from '../range/coprocessor.ts'
import { COPIED_DESCRIPTOR } from '../range/schema.ts'
import { decodeSnapshotMessage, encodeSnapshotMessage } from '../snapshot/index.ts'
import type { ScrubPacket } from '../store/scrub/contract.ts'
import type { FollowedRange, Packet } from '../store/transport/packet.ts'
import { decodeScrub, encodeScrub } from './scrub-codec.ts'

/**
 * The format version of the frame in which one store sends packets to another, once per loop iteration. A frame is the
 * version byte, the length-prefixed Raft messages, and then all other packets. Each of those is a byte for its kind,
 * followed by its fields in {@link PACKETS}, which `store/transport/packet.ts` explains. The scrub's packets share one
 * kind, which is followed by the range id and the fields in `scrub-codec.ts`. They and the store heartbeats are
 * feature-gated.
 */
const VERSION = 1
const KINDS = {
  'descriptor-request': 1,
  descriptor: 2,
  gone: 3,
  snapshot: 4,
  merged: 5,
  'merge-ask': 6,
  'merge-answer': 7,
  checksum: 8,
  damaged: 9,
  'replicated-index': 10,
  'store-heartbeat': 11,
  'store-heartbeat-answer': 12,
  scrub: 20,
} as const
const REASON_BYTES_MAX = 4_096
/** Maximum number of store ids that a merge request may list. A request with more is malformed. */
const STORES_MAX = 256

const NAME = nameUpTo(255)

const DESCRIPTOR: Field<RangeDescriptor> = {
  write: COPIED_DESCRIPTOR.write,
  read(reader) {
    try {
      return COPIED_DESCRIPTOR.read(reader)
    } catch (cause) {
      throw reader.malformed('a range descriptor cannot be decoded', cause)
    }
  },
}

const MERGE_OUTCOME = struct({
  range: NAME,
  right: NAME,
  version: VARINT,
  state: oneOf(['frozen', 'thawed', 'refused'], (_, reader) => reader.malformed('unknown merge state')),
  descriptor: optional(FLAG, DESCRIPTOR, null),
  index: VARINT,
  term: VARINT,
})

const FOLLOWED_RANGE = struct<FollowedRange>({ range: NAME, replica: POSITIVE, term: VARINT })
const FOLLOWED_RANGES: Field<readonly FollowedRange[] | null> = {
  write(writer, ranges) {
    NULLABLE.write(writer, ranges?.length ?? null)
    for (const range of ranges ?? []) FOLLOWED_RANGE.write(writer, range)
  },
  read(reader) {
    const count = NULLABLE.read(reader)
    if (count === null) return null
    const ranges: FollowedRange[] = []
    while (ranges.length < count) ranges.push(FOLLOWED_RANGE.read(reader))
    return ranges
  },
}

const PACKETS = variants<Exclude<Packet, ScrubPacket | { type: 'raft' }>>({
  'descriptor-request': { range: NAME, replica: POSITIVE },
  descriptor: { descriptor: DESCRIPTOR },
  gone: { range: NAME, replica: POSITIVE },
  snapshot: {
    write(writer, { service, toSender, message }) {
      writer.u8((KEY_SPACE_NAMES.indexOf(service) << 1) | (toSender ? 1 : 0))
      writer.bytes(encodeSnapshotMessage(message, snapshot))
    },
    read(reader) {
      const bits = reader.u8()
      const keySpace = KEY_SPACE_NAMES[bits >> 1]
      if (keySpace === undefined) throw reader.malformed(`unknown service ${bits >> 1}`)
      return { service: keySpace, toSender: (bits & 1) === 1, message: decodeSnapshotMessage(reader.bytes()) }
    },
  },
  merged: { range: NAME, into: NAME, version: POSITIVE },
  'merge-ask': {
    range: NAME,
    left: NAME,
    version: VARINT,
    thaw: FLAG,
    stores: boundedListOf(NAME, STORES_MAX, (count) => `it lists ${count} stores, but the limit is ${STORES_MAX}`),
  },
  'merge-answer': {
    write(writer, response) {
      MERGE_OUTCOME.write(writer, response)
      if (response.state === 'refused') writer.text(response.reason)
    },
    read(reader) {
      const outcome = MERGE_OUTCOME.read(reader)
      return Object.assign(outcome, { reason: outcome.state === 'refused' ? reader.name(REASON_BYTES_MAX) : '' })
    },
  },
  checksum: { range: NAME, index: POSITIVE, hash: VARINT },
  damaged: { range: NAME, replica: POSITIVE },
  'replicated-index': { range: NAME, index: POSITIVE },
  'store-heartbeat': { round: POSITIVE, revision: VARINT },
  'store-heartbeat-answer': { round: POSITIVE, revision: POSITIVE, ranges: FOLLOWED_RANGES },
})

/**
 * The encoding buffers are reused. With large Raft entries, allocating new ones would trigger a garbage collection
 * every few dozen frames.
 */
const raft = new FrameWriter()
const snapshot = createFrameWriter()
const bytes = createFrameWriter()

/**
 * Encodes the packets for another store into one frame. The returned buffer is reused, so it is valid only until the
 * next call.
 */
export function encodePackets(packets: readonly Packet[]): Uint8Array {
  raft.clear()
  for (const packet of packets) if (packet.type === 'raft') raft.add(packet.range, packet.message)
  bytes.clear()
  bytes.u8(VERSION)
  bytes.bytes(raft.written)
  for (const packet of packets) if (packet.type !== 'raft') encodeOther(bytes, packet)
  return bytes.view()
}

/**
 * Decodes a frame of packets from another store. The result lists the Raft packets before the others. Throws
 * INVALID_ARGUMENT if the frame is malformed.
 */
export function decodePackets(frame: Uint8Array): Packet[] {
  const cursor = createFrameReader(frame, 'a frame of store packets')
  const version = cursor.u8()
  if (version !== VERSION) throw cursor.malformed(`unsupported version ${version}`)
  const raft = cursor.bytes()
  const packets: Packet[] =
    raft.length === 0 ? [] : readFrame(raft).map(({ group, message }) => ({ type: 'raft', range: group, message }))
  while (!cursor.done) packets.push(decodeOther(cursor))
  return packets
}

function encodeOther(bytes: BinaryWriter, packet: Exclude<Packet, { type: 'raft' }>): void {
  if (isScrub(packet)) {
    bytes.u8(KINDS.scrub)
    bytes.text(packet.range)
    return encodeScrub(bytes, packet)
  }
  bytes.u8(KINDS[packet.type])
  PACKETS.write(bytes, packet)
}

function isScrub(packet: Packet): packet is ScrubPacket {
  return packet.type.startsWith('scrub-')
}

function decodeOther(cursor: BinaryReader): Packet {
  const kind = cursor.u8()
  const type = typeWithCode(KINDS, kind)
  if (type === undefined) throw cursor.malformed(`unknown packet kind ${kind}`)
  return type === 'scrub' ? decodeScrub(cursor, NAME.read(cursor)) : PACKETS.read(cursor, { type })
}
