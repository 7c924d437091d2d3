/**
 * The wire format of SWIM packets. Integers are big-endian, and `*` means any number of repetitions.
 *
 * ```
 * packet   version u8 = 1 | cluster name | cluster id, may be empty | sender | generation u64 | message *
 * name     length u8 <= 64 | printable ASCII
 * message  type u8 | length u16 | body
 * record   id name | incarnation u48 | generation u64 | address name | metadata
 * metadata length u16 <= 512 | (key, value) *, each: length u16 | UTF-8
 * ```
 * A `record` describes one member, and `generation` identifies one run of a node's process. A packet holds as many
 * messages as fit, like memberlist's compound message. Unknown message types and extra bytes at the end of a body are
 * skipped, so that different releases can work together during an upgrade.
 *
 * The same format is used in a UDP datagram and in a TCP frame. Decoding never throws, and the memory that it allocates
 * is proportional to the packet's size.
 */

import { assert } from '../../../base/assert.ts'
import { asBuffer, BinaryReader, BinaryWriter, NON_THROWING } from '../../../base/bytes/binary.ts'
import type { NodeId } from '../../../model/ids.ts'
import { readAddress, readMetadata, readName, writeMetadata, writeName } from './bytes.ts'
import { type Address, type ClusterId, INCARNATION_MAX, type MemberRecord, type MemberState } from './member.ts'
import { type Header, type Hello, KNOWN_MAX, MESSAGE_BYTES_MAX, type Message, type Packet } from './message.ts'

export const WIRE_VERSION = 1
/** Maximum size of a TCP frame. It holds 1,024 member records of the largest size. */
export const FRAME_BYTES_MAX = 1_048_576
/** Size in bytes of the header of a SWIM message: its type and its length. */
export const MESSAGE_OVERHEAD_BYTES = 3

const TYPE = {
  ping: 1,
  'ping-req': 2,
  ack: 3,
  nack: 4,
  alive: 5,
  suspect: 6,
  dead: 7,
  left: 8,
  'push-pull': 9,
  state: 10,
  hello: 11,
  payload: 12,
} as const satisfies Record<Message['type'], number>

/** The flags of a hello. */
const HELLO = {
  fresh: 1,
  wantsReply: 2,
  onlyIfSeed: 4,
  referral: 8,
  storageLost: 16,
  nameHash: 32,
  name: 64,
  claims: 128,
} as const

/** Any other name in a hello is ignored, because it would end up in logs and terminals. */
const PRINTABLE_NAME = /^\P{C}{1,128}$/u

const STATES: readonly MemberState[] = ['alive', 'suspect', 'dead', 'left']

/** Why a packet could not be decoded. */
export type WireFault = 'oversized' | 'version' | 'malformed'

export function encodeHeader(header: Header): Uint8Array {
  const writer = new BinaryWriter()
  writer.u8(WIRE_VERSION)
  writeName(writer, header.clusterName)
  writeName(writer, header.clusterId)
  writeName(writer, header.sender)
  writer.u64(header.generation)
  return writer.copy()
}

/** Encodes one message with its type and length. Gossip reuses the result for every retransmission. */
export function encodeMessage(message: Message): Uint8Array {
  const writer = new BinaryWriter(message.type === 'payload' ? message.bytes.length + MESSAGE_OVERHEAD_BYTES : 128)
  writer.u8(TYPE[message.type])
  writer.u16(0)
  writeBody(writer, message)
  const length = writer.length - MESSAGE_OVERHEAD_BYTES
  assert(length <= MESSAGE_BYTES_MAX, 'A message must fit into 65,535 bytes')
  writer.patchLength(1, 2)
  return writer.copy()
}

/** Concatenates a header and messages into a new buffer, which the caller owns. */
export function joinPacket(header: Uint8Array, messages: readonly Uint8Array[]): Uint8Array {
  return new Uint8Array(Buffer.concat([header, ...messages]))
}

export function decodePacket(bytes: Uint8Array, bytesMax: number): Packet | WireFault {
  if (bytes.length > bytesMax) return 'oversized'
  if (bytes.length > 0 && bytes[0] !== WIRE_VERSION) return 'version'
  const reader = new BinaryReader(asBuffer(bytes), NON_THROWING)
  reader.u8()
  const packet: Packet = {
    clusterName: readName(reader, 1),
    clusterId: readName(reader, 0) as ClusterId | '',
    sender: readName(reader, 1) as NodeId,
    generation: reader.u64(),
    messages: [],
    unknown: 0,
  }
  while (!reader.bad && reader.left > 0) {
    const type = reader.u8()
    const length = reader.u16()
    if (reader.bad || length > reader.left) return 'malformed'
    const body = reader.part(length)
    const message = readBody(type, body)
    if (body.bad) return 'malformed'
    if (message === null) packet.unknown++
    else packet.messages.push(message)
  }
  return reader.bad ? 'malformed' : packet
}

function writeBody(writer: BinaryWriter, message: Message): void {
  switch (message.type) {
    case 'ping':
      writer.u32(message.seq)
      return writeName(writer, message.target)
    case 'ping-req':
      writer.u32(message.seq)
      writeName(writer, message.target)
      return writeName(writer, message.address)
    case 'ack':
      writer.u32(message.seq)
      return writeName(writer, message.id)
    case 'nack':
      return writer.u32(message.seq)
    case 'alive':
      return writeRecord(writer, message.record)
    case 'suspect':
    case 'dead':
      writeName(writer, message.id)
      writer.u48(message.incarnation)
      return writeName(writer, message.by)
    case 'left':
      writeName(writer, message.id)
      return writer.u48(message.incarnation)
    case 'push-pull':
      return
    case 'state':
      writer.u8(STATES.indexOf(message.state))
      writer.u48(message.incarnation)
      writer.u32(message.ageSeconds)
      return writeRecord(writer, message.record)
    case 'hello':
      writeName(writer, message.address)
      writer.u32(message.seq)
      writer.u32(message.echo)
      writeName(writer, message.supports)
      writer.u16(message.expect)
      writer.u16(message.sees)
      writer.u32(message.digest)
      writer.u48(message.formedAtMs)
      writer.u8(helloFlags(message))
      writer.u8(message.known.length)
      for (const address of message.known) writeName(writer, address)
      if (message.nameHash !== undefined) writer.u32(message.nameHash)
      if (message.name !== undefined) writer.text16(message.name)
      return
    case 'payload':
      return writer.raw(message.bytes)
  }
}

/** Decodes a message body. Returns null for a message type that this release does not know. */
function readBody(type: number, body: BinaryReader): Message | null {
  switch (type) {
    case TYPE.ping:
      return { type: 'ping', seq: body.u32(), target: readName(body, 0) as NodeId | '' }
    case TYPE['ping-req']: {
      const seq = body.u32()
      return { type: 'ping-req', seq, target: readName(body, 1) as NodeId, address: readAddress(body) as Address }
    }
    case TYPE.ack:
      return { type: 'ack', seq: body.u32(), id: readName(body, 1) as NodeId }
    case TYPE.nack:
      return { type: 'nack', seq: body.u32() }
    case TYPE.alive:
      return { type: 'alive', record: readRecord(body) }
    case TYPE.suspect:
    case TYPE.dead: {
      const id = readName(body, 1) as NodeId
      const incarnation = readIncarnation(body)
      return { type: type === TYPE.dead ? 'dead' : 'suspect', id, incarnation, by: readName(body, 1) as NodeId }
    }
    case TYPE.left:
      return { type: 'left', id: readName(body, 1) as NodeId, incarnation: readIncarnation(body) }
    case TYPE['push-pull']:
      return { type: 'push-pull' }
    case TYPE.state:
      return readState(body)
    case TYPE.hello:
      return readHello(body)
    case TYPE.payload:
      return { type: 'payload', bytes: new Uint8Array(body.raw(body.left)) }
    default:
      return null
  }
}

function readState(body: BinaryReader): Message {
  const state = STATES[body.u8()]
  if (state === undefined) body.bad = true
  const incarnation = readIncarnation(body)
  const ageSeconds = body.u32()
  const record = readRecord(body)
  // The message has two SWIM incarnation numbers for the member: one for its state (such as suspect) and one for its
  // record (address and metadata). The state can never be older than the record, so such a message is malformed.
  if (incarnation < record.incarnation) body.bad = true
  return { type: 'state', state: state ?? 'alive', incarnation, ageSeconds, record }
}

function readHello(body: BinaryReader): Message {
  const address = readAddress(body) as Address
  const seq = body.u32()
  const echo = body.u32()
  const supports = readName(body, 0) as NodeId | ''
  const expect = body.u16()
  const sees = body.u16()
  const digest = body.u32()
  const formedAtMs = body.u48()
  const flags = body.u8()
  const count = body.u8()
  if (count > KNOWN_MAX) body.bad = true
  const known: Address[] = []
  for (let i = 0; i < count && !body.bad; i++) known.push(readAddress(body) as Address)
  const has = (flag: number) => (flags & flag) !== 0
  const [fresh, wantsReply] = [has(HELLO.fresh), has(HELLO.wantsReply)]
  const hello: Hello = {
    type: 'hello',
    address,
    seq,
    echo,
    supports,
    expect,
    sees,
    digest,
    formedAtMs,
    fresh,
    wantsReply,
    known,
  }
  if (has(HELLO.onlyIfSeed)) hello.onlyIfSeed = true
  if (has(HELLO.claims)) hello.claimsRecipient = true
  if (has(HELLO.referral)) hello.referral = has(HELLO.storageLost) ? 'storage-lost' : 'storage'
  if (has(HELLO.nameHash)) hello.nameHash = body.u32()
  const name = has(HELLO.name) ? body.text16() : ''
  if (PRINTABLE_NAME.test(name)) hello.name = name
  return hello
}

function helloFlags({ fresh, wantsReply, onlyIfSeed, referral, claimsRecipient, nameHash, name }: Hello): number {
  return (
    (fresh ? HELLO.fresh : 0) |
    (wantsReply ? HELLO.wantsReply : 0) |
    (onlyIfSeed ? HELLO.onlyIfSeed : 0) |
    (claimsRecipient ? HELLO.claims : 0) |
    (referral === undefined ? 0 : HELLO.referral) |
    (referral === 'storage-lost' ? HELLO.storageLost : 0) |
    (nameHash === undefined ? 0 : HELLO.nameHash) |
    (name === undefined ? 0 : HELLO.name)
  )
}

function writeRecord(writer: BinaryWriter, record: MemberRecord): void {
  writeName(writer, record.id)
  writer.u48(record.incarnation)
  writer.u64(record.generation)
  writeName(writer, record.address)
  writeMetadata(writer, record.metadata)
}

function readRecord(body: BinaryReader): MemberRecord {
  const id = readName(body, 1) as NodeId
  const incarnation = readIncarnation(body)
  const generation = body.u64()
  return { id, incarnation, generation, address: readAddress(body) as Address, metadata: readMetadata(body) }
}

function readIncarnation(body: BinaryReader): number {
  const incarnation = body.u48()
  if (incarnation > INCARNATION_MAX) body.bad = true
  return incarnation
}
