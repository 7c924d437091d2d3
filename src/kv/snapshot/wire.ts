import {
  BYTES,
  boundedListOf,
  checked,
  converted,
  FLAG,
  nameUpTo,
  POSITIVE,
  struct,
  typeWithCode,
  VARINT,
  variants,
} from '../../base/bytes/fields.ts'
import { createFrameReader, createFrameWriter } from '../raft/frame-bytes.ts'
import { readSnapshot, writeSnapshot } from '../raft/wire.ts'
import { KEY_SPACE_NAMES } from '../range/coprocessor.ts'
import { DESCRIPTOR } from '../range/schema.ts'
import type { Checksum, SnapshotEnd, SnapshotMessage, SnapshotOffer } from './contract.ts'

/**
 * Wire format of the messages with which one replica sends a Raft snapshot to another. Each starts with a version byte,
 * a kind byte and the id of the transfer. The fields in {@link MESSAGES} follow.
 */
const VERSION = 1
const KINDS = { offer: 1, chunk: 2, end: 3, credit: 4, done: 5, cancel: 6 } as const
const KEY_SPACES: readonly string[] = KEY_SPACE_NAMES
const LAST_RECORDS_MAX = 16
const REASON_BYTES_MAX = 1024

const MESSAGES = variants<SnapshotMessage, 'stream'>({
  offer: {
    from: POSITIVE,
    to: POSITIVE,
    term: VARINT,
    snapshot: { write: writeSnapshot, read: readSnapshot },
    descriptor: checked(DESCRIPTOR, ({ id, service }, reader) => {
      if (!KEY_SPACES.includes(service)) throw reader.malformed(`"${service}" is not a service`)
      if (id === '' || id.includes('\0')) throw reader.malformed(`"${id}" is not a valid range id`)
    }),
  },
  chunk: { number: POSITIVE, checksum: VARINT, bytes: BYTES },
  end: {
    chunks: VARINT,
    checksum: VARINT,
    last: boundedListOf(
      struct({ key: BYTES, value: BYTES }),
      LAST_RECORDS_MAX,
      (count) => `the end message of the snapshot has too many final records: ${count}`,
    ),
  },
  credit: { upTo: VARINT },
  done: {
    outcome: converted(
      FLAG,
      (outcome) => outcome === 'needless',
      (isNeedless) => (isNeedless ? 'needless' : 'installed'),
    ),
  },
  cancel: {
    reason: converted(
      nameUpTo(REASON_BYTES_MAX),
      (reason) => reason.slice(0, REASON_BYTES_MAX / 4) || '-',
      (reason) => reason,
    ),
  },
})

/** Encodes a message of a snapshot transfer. The result is a view into `bytes`, whose former content is discarded. */
export function encodeSnapshotMessage(message: SnapshotMessage, bytes = createFrameWriter(256)): Uint8Array {
  bytes.clear()
  bytes.u8(VERSION)
  bytes.u8(KINDS[message.type])
  bytes.varint(message.stream)
  MESSAGES.write(bytes, message)
  return bytes.view()
}

/** Decodes a message of a snapshot transfer. Throws a BrokerError if it is malformed. */
export function decodeSnapshotMessage(frame: Uint8Array): SnapshotMessage {
  const cursor = createFrameReader(frame, 'a snapshot message')
  const version = cursor.u8()
  if (version !== VERSION) throw cursor.malformed(`unsupported version ${version}`)
  const kind = cursor.u8()
  const stream = cursor.varint()
  const type = typeWithCode(KINDS, kind)
  if (type === undefined) throw cursor.malformed(`unknown message kind ${kind}`)
  const message = MESSAGES.read(cursor, { type, stream })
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
