import { BinaryWriter } from '../../../base/bytes/binary.ts'
import { open, RECORD_VERSION, recordKind } from '../../store/records.ts'
import { KIND_NUMBERS } from '../../store/schema.ts'

export interface ReceivedId {
  packetId: number
  number: number
  /**
   * A hash of the message if the broker rejected this QoS 2 publish, and otherwise null. A client that missed the
   * rejection resends the message, and the hash identifies it.
   */
  refused: number | null
}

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

export function encodeNumbers(numbers: PublishNumbers): Buffer {
  const writer = new BinaryWriter(64 + numbers.received.length * 8)
  writer.u8(RECORD_VERSION)
  writer.varint(numbers.next)
  writer.varint(numbers.received.length)
  for (const { packetId, number } of numbers.received) {
    writer.varint(packetId)
    writer.varint(numbers.next - number)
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
  const reader = open(bytes)
  const numbers: PublishNumbers = { next: reader.varint(), received: [], firing: [] }
  for (let left = reader.varint(); left > 0; left--) {
    const packetId = reader.varint()
    numbers.received.push({ packetId, number: numbers.next - reader.varint(), refused: null })
  }
  for (let left = reader.varint(); left > 0; left--) numbers.firing.push(numbers.next - reader.varint())
  while (reader.left > 0) numbers.received[reader.varint()]!.refused = reader.varint()
  return numbers
}

export const NUMBERS_RECORD = recordKind(KIND_NUMBERS, encodeNumbers, decodeNumbers)
