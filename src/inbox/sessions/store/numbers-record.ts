import { BinaryWriter } from '../../../base/bytes/binary.ts'
import { BOOLEAN, NULLABLE } from '../../../base/bytes/fields.ts'
import { open, RECORD_VERSION, recordKind } from '../../store/records.ts'
import { KIND_NUMBERS } from '../../store/schema.ts'
import { createRecordReader } from '../../store/wire.ts'

export interface ReceivedId {
  packetId: number
  number: number
  /**
   * A hash of the message if the broker rejected this QoS 2 publish, and otherwise null. A client that missed the
   * rejection resends the message, and the hash identifies it.
   */
  refused: number | null
  /** A hash of the message. It is absent if the publish precedes 0.7.0, or was restored. */
  digest?: number
  /** A better hash of the message (since 0.8.0). */
  soundDigest?: number
  /** Set if the message was routed completely (since 0.8.0). A backup leaves it out. */
  isRouted?: true
}

/** The version of a record in which each packet id is followed by its digest. */
const WITH_DIGESTS = 2
/** The version in which the sound digest and the mark `isRouted` follow each digest. */
const WITH_MARKS = 3

/**
 * The sequence numbers of a client's QoS 2 publishes and wills, by which subscribers' queues detect duplicates. Each
 * session starts counting at its creation timestamp, so that a client id's numbers keep increasing across sessions.
 */
export interface PublishNumbers {
  /**
   * The number for the client's next QoS 2 publish or will. Subscribers' queues use these numbers to detect duplicates.
   */
  next: number
  /** The packet ids of the client's QoS 2 publishes that still await PUBREL, oldest publish first. */
  received: ReceivedId[]
  /**
   * The numbers of this client's wills that are still being published, in ascending order. Subscribers' queues use a
   * will's number to detect duplicates.
   */
  firing: number[]
}

/** Returns the oldest version that can hold these packet ids. */
function versionFor(received: readonly ReceivedId[]): number {
  if (received.some(({ soundDigest, isRouted }) => soundDigest !== undefined || isRouted)) return WITH_MARKS
  return received.some(({ digest }) => digest !== undefined) ? WITH_DIGESTS : RECORD_VERSION
}

export function encodeNumbers(numbers: PublishNumbers): Buffer {
  const writer = new BinaryWriter(64 + numbers.received.length * 20)
  const version = versionFor(numbers.received)
  writer.u8(version)
  writer.varint(numbers.next)
  writer.varint(numbers.received.length)
  for (const { packetId, number, digest, soundDigest, isRouted } of numbers.received) {
    writer.varint(packetId)
    writer.varint(numbers.next - number)
    if (version >= WITH_DIGESTS) NULLABLE.write(writer, digest ?? null)
    if (version < WITH_MARKS) continue
    NULLABLE.write(writer, soundDigest ?? null)
    BOOLEAN.write(writer, isRouted === true)
  }
  writer.varint(numbers.firing.length)
  for (const number of numbers.firing) writer.varint(numbers.next - number)
  for (const [at, { refused }] of numbers.received.entries()) {
    if (refused === null) continue
    writer.varint(at)
    writer.varint(refused)
  }
  return writer.finish()
}

export function decodeNumbers(bytes: Uint8Array): PublishNumbers {
  const hasMarks = bytes[0] === WITH_MARKS
  const hasDigests = hasMarks || bytes[0] === WITH_DIGESTS
  const reader = hasDigests ? createRecordReader(bytes.subarray(1)) : open(bytes)
  const numbers: PublishNumbers = { next: reader.varint(), received: [], firing: [] }
  for (let left = reader.varint(); left > 0; left--) {
    const id: ReceivedId = { packetId: reader.varint(), number: numbers.next - reader.varint(), refused: null }
    const digest = hasDigests ? NULLABLE.read(reader) : null
    if (digest !== null) id.digest = digest
    const soundDigest = hasMarks ? NULLABLE.read(reader) : null
    if (soundDigest !== null) id.soundDigest = soundDigest
    if (hasMarks && BOOLEAN.read(reader)) id.isRouted = true
    numbers.received.push(id)
  }
  for (let left = reader.varint(); left > 0; left--) numbers.firing.push(numbers.next - reader.varint())
  while (reader.left > 0) numbers.received[reader.varint()]!.refused = reader.varint()
  return numbers
}

export const NUMBERS_RECORD = recordKind(KIND_NUMBERS, encodeNumbers, decodeNumbers)
