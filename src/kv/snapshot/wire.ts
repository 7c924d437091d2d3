import { unreachable } from '../../base/assert.ts'
import type { BinaryReader, BinaryWriter } from '../../base/bytes/binary.ts'
import { createFrameReader, createFrameWriter } from '../raft/frame-bytes.ts'
import { readSnapshot, writeSnapshot } from '../raft/wire.ts'
import { SERVICE_NAMES } from '../range/coprocessor.ts'
import { decodeDescriptor, encodeDescriptor } from '../range/schema.ts'
import type { Checksum, SnapshotEnd, SnapshotMessage, SnapshotOffer } from './contract.ts'

/**
 * Wire format of the messages with which one replica sends a Raft snapshot to another. Each starts with a version byte,
 * a kind byte and the id of the transfer. The table lists each kind's number, its name, and the fields that follow:
 *
 *     1 offer    sender, receiver, Raft term, snapshot metadata, range descriptor
 *     2 chunk    chunk number, checksum, data
 *     3 end      number of chunks, checksum, number of metadata records, each record's key and value
 *     4 credit   highest chunk number that may be sent
 *     5 done     whether the snapshot was unnecessary
 *     6 cancel   reason
 *
 * Numbers are varints. Data, keys and values are length-prefixed, and are decoded as views into the message.
 */
const VERSION = 1
const KINDS = { offer: 1, chunk: 2, end: 3, credit: 4, done: 5, cancel: 6 } as const
const SERVICES: readonly string[] = SERVICE_NAMES
const LAST_RECORDS_MAX = 16
const REASON_BYTES_MAX = 1024

/** Encodes a message of a snapshot transfer. The result is a view into `bytes`, whose former content is discarded. */
export function encodeSnapshotMessage(message: SnapshotMessage, bytes = createFrameWriter(256)): Uint8Array {
  bytes.clear()
  bytes.u8(VERSION)
  bytes.u8(KINDS[message.type])
  bytes.varint(message.stream)
  writeBody(bytes, message)
  return bytes.view()
}

/** Decodes a message of a snapshot transfer. Throws a BrokerError if it is malformed. */
export function decodeSnapshotMessage(frame: Uint8Array): SnapshotMessage {
  const cursor = createFrameReader(frame, 'a snapshot message')
  const version = cursor.u8()
  if (version !== VERSION) throw cursor.malformed(`unsupported version ${version}`)
  const kind = cursor.u8()
  const message = readBody(cursor, kind, cursor.varint())
  cursor.end()
  return message
}

/**
 * Returns the checksum of the offer, the first message of a snapshot stream. It is the initial value of the stream's
 * running checksum.
 */
export function checksumOfOffer(offer: SnapshotOffer, checksum: Checksum): number {
  return checksum(encodeSnapshotMessage(offer), 0)
}

export function checksumOfLast(last: SnapshotEnd['last'], before: number, checksum: Checksum): number {
  let sum = before
  for (const { key, value } of last) sum = checksum(value, checksum(key, sum))
  return sum
}

function writeBody(bytes: BinaryWriter, message: SnapshotMessage): void {
  switch (message.type) {
    case 'offer':
      bytes.varint(message.from)
      bytes.varint(message.to)
      bytes.varint(message.term)
      writeSnapshot(bytes, message.snapshot)
      return bytes.bytes(encodeDescriptor(message.descriptor))
    case 'chunk':
      bytes.varint(message.number)
      bytes.varint(message.checksum)
      return bytes.bytes(message.bytes)
    case 'end':
      bytes.varint(message.chunks)
      bytes.varint(message.checksum)
      bytes.varint(message.last.length)
      for (const { key, value } of message.last) {
        bytes.bytes(key)
        bytes.bytes(value)
      }
      return
    case 'credit':
      return bytes.varint(message.upTo)
    case 'done':
      return bytes.u8(message.outcome === 'needless' ? 1 : 0)
    case 'cancel':
      return bytes.text(message.reason.slice(0, REASON_BYTES_MAX / 4) || '-')
    default:
      return unreachable(message)
  }
}

function readBody(cursor: BinaryReader, kind: number, stream: number): SnapshotMessage {
  switch (kind) {
    case KINDS.offer: {
      const ends = { from: cursor.positive(), to: cursor.positive(), term: cursor.varint() }
      const snapshot = readSnapshot(cursor)
      const descriptor = decodeDescriptor(cursor.bytes())
      const { id, service } = descriptor
      if (!SERVICES.includes(service)) throw cursor.malformed(`"${service}" is not a service`)
      if (id === '' || id.includes('\0')) throw cursor.malformed(`"${id}" is not a valid range id`)
      return { type: 'offer', stream, ...ends, snapshot, descriptor }
    }
    case KINDS.chunk: {
      const number = cursor.positive()
      const checksum = cursor.varint()
      return { type: 'chunk', stream, number, bytes: cursor.bytes(), checksum }
    }
    case KINDS.end: {
      const chunks = cursor.varint()
      const checksum = cursor.varint()
      const count = cursor.varint()
      if (count > LAST_RECORDS_MAX)
        throw cursor.malformed(`the end message of the snapshot has too many final records: ${count}`)
      const last = Array.from({ length: count }, () => ({ key: cursor.bytes(), value: cursor.bytes() }))
      return { type: 'end', stream, chunks, checksum, last }
    }
    case KINDS.credit:
      return { type: 'credit', stream, upTo: cursor.varint() }
    case KINDS.done:
      return { type: 'done', stream, outcome: cursor.flag() ? 'needless' : 'installed' }
    case KINDS.cancel:
      return { type: 'cancel', stream, reason: cursor.name(REASON_BYTES_MAX) }
    default:
      throw cursor.malformed(`unknown message kind ${kind}`)
  }
}
