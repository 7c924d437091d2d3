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
import {
  checked,
  converted,
  type Field,
  struct,
  typeWithCode,
  U8,
  U16,
  U32,
  U48,
  U64,
  variants,
} from '../../../base/bytes/fields.ts'
import type { NodeId } from '../../../domain/ids.ts'
import { ADDRESS, METADATA, NAME, NAME_OR_EMPTY } from './bytes.ts'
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

const NODE_ID = NAME as Field<NodeId>
const NODE_ID_OR_EMPTY = NAME_OR_EMPTY as Field<NodeId | ''>
const INCARNATION = checked(U48, (incarnation, reader) => {
  if (incarnation > INCARNATION_MAX) reader.bad = true
})
const STATE = converted(
  U8,
  (state: MemberState) => STATES.indexOf(state),
  (code, reader) => {
    if (code >= STATES.length) reader.bad = true
    return STATES[code] ?? 'alive'
  },
)

const HEADER = struct<Header>({
  clusterName: NAME,
  clusterId: NAME_OR_EMPTY as Field<ClusterId | ''>,
  sender: NODE_ID,
  generation: U64,
})
const RECORD = struct<MemberRecord>({
  id: NODE_ID,
  incarnation: INCARNATION,
  generation: U64,
  address: ADDRESS,
  metadata: METADATA,
})
/** The fields of a hello that precede its flags. */
const HELLO_HEAD = struct({
  address: ADDRESS,
  seq: U32,
  echo: U32,
  supports: NODE_ID_OR_EMPTY,
  expect: U16,
  sees: U16,
  digest: U32,
  formedAtMs: U48,
})

const BODIES = variants<Message>({
  ping: { seq: U32, target: NODE_ID_OR_EMPTY },
  'ping-req': { seq: U32, target: NODE_ID, address: ADDRESS },
  ack: { seq: U32, id: NODE_ID },
  nack: { seq: U32 },
  alive: { record: RECORD },
  suspect: { id: NODE_ID, incarnation: INCARNATION, by: NODE_ID },
  dead: { id: NODE_ID, incarnation: INCARNATION, by: NODE_ID },
  left: { id: NODE_ID, incarnation: INCARNATION },
  'push-pull': {},
  // The message has two SWIM incarnation numbers for the member: one for its state (such as suspect) and one for its
  // record (address and metadata). The state can never be older than the record, so such a message is malformed.
  state: checked(
    struct({ state: STATE, incarnation: INCARNATION, ageSeconds: U32, record: RECORD }),
    ({ incarnation, record }, reader) => {
      if (incarnation < record.incarnation) reader.bad = true
    },
  ),
  hello: { write: writeHello, read: readHello },
  payload: {
    bytes: { write: (writer, bytes) => writer.raw(bytes), read: (reader) => new Uint8Array(reader.raw(reader.left)) },
  },
})

/** Why a packet could not be decoded. */
export type WireFault = 'oversized' | 'version' | 'malformed'

export function encodeHeader(header: Header): Uint8Array {
  const writer = new BinaryWriter()
  writer.u8(WIRE_VERSION)
  HEADER.write(writer, header)
  return writer.copy()
}

/** Encodes one message with its type and length. Gossip reuses the result for every retransmission. */
export function encodeMessage(message: Message): Uint8Array {
  const writer = new BinaryWriter(message.type === 'payload' ? message.bytes.length + MESSAGE_OVERHEAD_BYTES : 128)
  writer.u8(TYPE[message.type])
  writer.u16(0)
  BODIES.write(writer, message)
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
  const packet: Packet = Object.assign(HEADER.read(reader), { messages: [], unknown: 0 })
  while (!reader.bad && reader.left > 0) {
    const type = typeWithCode(TYPE, reader.u8())
    const length = reader.u16()
    if (reader.bad || length > reader.left) return 'malformed'
    const body = reader.part(length)
    if (type === undefined) packet.unknown++
    else packet.messages.push(BODIES.read(body, { type }))
    if (body.bad) return 'malformed'
  }
  return reader.bad ? 'malformed' : packet
}

function writeHello(writer: BinaryWriter, hello: Omit<Hello, 'type'>): void {
  HELLO_HEAD.write(writer, hello)
  writer.u8(helloFlags(hello))
  writer.u8(hello.known.length)
  for (const address of hello.known) ADDRESS.write(writer, address)
  if (hello.nameHash !== undefined) writer.u32(hello.nameHash)
  if (hello.name !== undefined) writer.text16(hello.name)
}

function readHello(body: BinaryReader): Omit<Hello, 'type'> {
  const head = HELLO_HEAD.read(body)
  const flags = body.u8()
  const count = body.u8()
  if (count > KNOWN_MAX) body.bad = true
  const known: Address[] = []
  for (let i = 0; i < count && !body.bad; i++) known.push(ADDRESS.read(body))
  const has = (flag: number) => (flags & flag) !== 0
  const [fresh, wantsReply] = [has(HELLO.fresh), has(HELLO.wantsReply)]
  const hello: Omit<Hello, 'type'> = Object.assign(head, { fresh, wantsReply, known })
  if (has(HELLO.onlyIfSeed)) hello.onlyIfSeed = true
  if (has(HELLO.claims)) hello.claimsRecipient = true
  if (has(HELLO.referral)) hello.referral = has(HELLO.storageLost) ? 'storage-lost' : 'storage'
  if (has(HELLO.nameHash)) hello.nameHash = body.u32()
  const name = has(HELLO.name) ? body.text16() : ''
  if (PRINTABLE_NAME.test(name)) hello.name = name
  return hello
}

function helloFlags(hello: Omit<Hello, 'type'>): number {
  const { fresh, wantsReply, onlyIfSeed, referral, claimsRecipient, nameHash, name } = hello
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
