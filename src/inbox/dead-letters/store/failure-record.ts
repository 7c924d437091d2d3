/** The history of a declared group's message that a member has failed to process (feature gate `declared-groups`). */
import type { BinaryWriter } from '../../../base/bytes/binary.ts'
import { damaged, type RecordReader } from '../../store/wire.ts'

/** An index in this list is the stored code. `rejected` is a PUBACK with an error code. */
export const FAILURE_REASONS = ['connection-lost', 'ack-timeout', 'rejected', 'too-large', 'not-authorized'] as const
export type FailureReason = (typeof FAILURE_REASONS)[number]

/** A longer client id is truncated, because it is stored with every message of a window. */
export const FAILURE_CLIENT_LENGTH_MAX = 256

/** A good message can fail this many deliveries by chance, as when a deployment kills its workers. */
export const CHANCE_FAILURES_MAX = 3

export interface Failure {
  /** The deliveries that have failed, whatever the cause. */
  deliveries: number
  /** Those of them that count against the group's `attemptsMax`. */
  attempts: number
  /** Those of them in which the client had reached the message, and left it unacknowledged for too long. */
  stalls: number
  /** Only nodes of release 0.5.0 set and read this. */
  isSingledOut: boolean
  /** True once only a new connection can show whether the message is bad: see `suspect-pins.ts`. */
  needsNewConnection: boolean
  /** This field and the following ones describe the latest failure. */
  reason: FailureReason
  client: string
  sentAtMs: number
  failedAtMs: number
}

export function writeFailureReason(writer: BinaryWriter, reason: FailureReason): void {
  writer.u8(FAILURE_REASONS.indexOf(reason))
}

export function readFailureReason(reader: RecordReader): FailureReason {
  const reason = FAILURE_REASONS[reader.u8()]
  if (reason === undefined) throw damaged('the reason of a failed delivery has an unknown code')
  return reason
}

export function writeFailure(writer: BinaryWriter, failure: Failure): void {
  writer.varint(failure.deliveries)
  writer.varint(failure.attempts)
  writer.varint(failure.stalls)
  writer.u8(failure.isSingledOut ? 1 : 0)
  writer.u8(failure.needsNewConnection ? 1 : 0)
  writeFailureReason(writer, failure.reason)
  writer.text(failure.client)
  writer.varint(failure.sentAtMs)
  writer.varint(failure.failedAtMs)
}

export function readFailure(reader: RecordReader): Failure {
  return {
    deliveries: reader.varint(),
    attempts: reader.varint(),
    stalls: reader.varint(),
    isSingledOut: reader.u8() === 1,
    needsNewConnection: reader.u8() === 1,
    reason: readFailureReason(reader),
    client: reader.text(),
    sentAtMs: reader.varint(),
    failedAtMs: reader.varint(),
  }
}

/** Reserves a suspect for one member: see `suspect-pins.ts`. */
export interface Pin {
  sequence: number
  keyHash: number
  /** The member must have connected at this time or later. */
  openedFromMs: number
  /** Until when the suspect waits for such a member, or 0. */
  dueMs: number
  /** Empty while it waits. */
  connection: string
}

export function writePin(writer: BinaryWriter, pin: Pin): void {
  for (const value of [pin.sequence, pin.keyHash, pin.openedFromMs, pin.dueMs]) writer.varint(value)
  writer.text(pin.connection)
}

export function readPin(reader: RecordReader): Pin {
  return {
    sequence: reader.varint(),
    keyHash: reader.varint(),
    openedFromMs: reader.varint(),
    dueMs: reader.varint(),
    connection: reader.text(),
  }
}
