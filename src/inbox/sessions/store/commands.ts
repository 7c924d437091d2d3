import type { BinaryWriter } from '../../../base/bytes/binary.ts'
import { BOOLEAN, listOf, NULLABLE, struct, TEXT, VARINT } from '../../../base/bytes/fields.ts'
import type { Message } from '../../../domain/message.ts'
import type { Will } from '../../contract.ts'
import { OFFLINE_REASON } from '../../presence/store/presence-record.ts'
import { LIMITS } from '../../queue/store/queue-record.ts'
import { FENCED } from '../../store/command.ts'
import { defineCommand, readMessageAt } from '../../store/definition.ts'
import { readExtension, writeExtension } from '../../store/extensions.ts'
import type { RecordReader } from '../../store/wire.ts'
import { type MarkRoutedCommand, markRouted, receive, receiveAgain, receiveDigest, refuse, release } from './qos2.ts'
import { attach, detach, expire, type LiftExpiryCommand, liftExpiry, remove } from './session.ts'
import { POSITION, SUBSCRIPTIONS } from './subscription-record.ts'
import { advance, confirm, type NoteProgressCommand, noteProgress, subscribe, unsubscribe } from './subscriptions.ts'
import type { AttachCommand, DetachCommand } from './types.ts'

export const SESSION_COMMANDS = {
  attach: defineCommand(5, attach, { write: writeAttach, read: readAttach }, { messageOf: willOf }),
  detach: defineCommand(6, detach, { write: writeDetach, read: readDetach }),
  remove: defineCommand(7, remove, { incarnation: NULLABLE }),
  expire: defineCommand(25, expire, { incarnation: VARINT, sinceMs: VARINT }),
  /** Needs the feature gate `unlimited-queues`. */
  'lift-expiry': defineCommand(65, liftExpiry, { write: writeLiftExpiry, read: readLiftExpiry }),

  subscribe: defineCommand(8, subscribe, { ...FENCED, subscriptions: SUBSCRIPTIONS }, { changesRoutes: true }),
  confirm: defineCommand(9, confirm, { ...FENCED, filters: listOf(TEXT) }),
  unsubscribe: defineCommand(10, unsubscribe, { ...FENCED, filters: listOf(TEXT) }, { changesRoutes: true }),
  /**
   * Stores the position of a stream subscription (since late 0.2.0). A replay slows down when writes queue, and
   * must not take these for live traffic.
   */
  advance: defineCommand(33, advance, { ...FENCED, filter: TEXT, position: POSITION }, { isBackground: true }),

  receive: defineCommand(3, receive, { ...FENCED, packetId: VARINT }),
  again: defineCommand(26, receiveAgain, { ...FENCED, packetId: VARINT, digest: VARINT }),
  /** Replaces `receive` and `again` for a QoS 2 PUBLISH (since 0.7.0). */
  'receive-digest': defineCommand(62, receiveDigest, { ...FENCED, packetId: VARINT, digest: VARINT, dup: BOOLEAN }),
  refuse: defineCommand(27, refuse, { ...FENCED, packetId: VARINT, digest: VARINT }),
  release: defineCommand(4, release, { ...FENCED, packetId: VARINT }),
  /** Since 0.8.0. */
  'mark-routed': defineCommand(
    63,
    markRouted,
    { write: writeMarkRouted, read: readMarkRouted },
    { bytesOf: ({ numbers }) => 8 * numbers.length },
  ),
  /** Since 0.8.0. */
  'note-progress': defineCommand(64, noteProgress, { write: writeProgress, read: readProgress }),
}

const FENCE = struct<Pick<NoteProgressCommand, keyof typeof FENCED>>(FENCED)

function writeProgress(writer: BinaryWriter, command: NoteProgressCommand): void {
  FENCE.write(writer, command)
  writeExtension(writer, 'NoteProgress', { filters: command.filters })
}

function readProgress(reader: RecordReader, key: Uint8Array): NoteProgressCommand {
  const fence = FENCE.read(reader)
  return { type: 'note-progress', key, ...fence, filters: readExtension(reader, 'NoteProgress').filters ?? [] }
}

function writeLiftExpiry(writer: BinaryWriter, { expirySeconds }: LiftExpiryCommand): void {
  writeExtension(writer, 'LiftExpiry', { expirySeconds })
}

function readLiftExpiry(reader: RecordReader, key: Uint8Array): LiftExpiryCommand {
  return { type: 'lift-expiry', key, expirySeconds: readExtension(reader, 'LiftExpiry').expirySeconds ?? 0 }
}

function writeMarkRouted(writer: BinaryWriter, { numbers }: MarkRoutedCommand): void {
  writeExtension(writer, 'MarkRouted', { numbers })
}

function readMarkRouted(reader: RecordReader, key: Uint8Array): MarkRoutedCommand {
  return { type: 'mark-routed', key, numbers: readExtension(reader, 'MarkRouted').numbers ?? [] }
}

function willOf({ will }: AttachCommand): Message | null {
  return will?.message ?? null
}

/** A flag of `attach`: the command's user is stored with its will (since 0.3.0). */
const WILL_HAS_SENDER = 2

/**
 * Marks an `attach` that ends with the presence retention, in its `cleanStart` byte, and a `detach` that ends with a
 * reason, in its `discardWill` byte. Since late 0.2.0.
 */
const PRESENCE = 4
/** A flag of `attach` (since 0.4.0). */
const REPORTS_LAG = 16

/** A flag of `attach` and `restore`: the session's user owns the client id (since 0.4.0). */
export const OWNS_CLIENT_ID = 64

/**
 * Marks a will that is followed by the name of its listener. Stored in the byte of `attach` that is otherwise 0 or 1,
 * and used since late 0.2.0.
 */
const WILL_WITH_LISTENER = 2

/**
 * Marks a session as disconnected because its client's node has died. Stored in the `discardWill` byte, which is
 * otherwise 0 or 1, and used since early 0.2.0.
 */
const DETACH_ABANDONED = 2

function writeAttach(writer: BinaryWriter, command: AttachCommand, messageIndex: number): void {
  writer.text(command.connection)
  writer.text(command.node)
  writer.varint(command.nodeIncarnation)
  const flags = (command.cleanStart ? 1 : 0) | (command.will?.sender === undefined ? 0 : WILL_HAS_SENDER)
  writer.u8(
    flags |
      (command.reportsLag ? REPORTS_LAG : 0) |
      (command.ownsClientId ? OWNS_CLIENT_ID : 0) |
      (command.presenceRetentionSeconds === undefined ? 0 : PRESENCE),
  )
  writer.varint(command.expirySeconds)
  writer.u8(command.will === null ? 0 : command.will.listener === undefined ? 1 : WILL_WITH_LISTENER)
  if (command.will !== null) {
    writer.varint(messageIndex)
    writer.varint(command.will.delaySeconds)
    if (command.will.listener !== undefined) writer.text(command.will.listener)
  }
  writer.text(command.user)
  writer.text(command.address)
  writer.u8(command.protocol)
  LIMITS.write(writer, command.limits)
  if (command.presenceRetentionSeconds !== undefined) writer.varint(command.presenceRetentionSeconds)
}

function readAttach(reader: RecordReader, key: Uint8Array, messages: readonly Message[]): AttachCommand {
  const at = { connection: reader.text(), node: reader.text(), nodeIncarnation: reader.varint() }
  const flags = reader.u8()
  const cleanStart = (flags & 1) !== 0
  const expirySeconds = reader.varint()
  const form = reader.u8()
  const will: Will | null =
    form === 0 ? null : { message: readMessageAt(reader, messages), delaySeconds: reader.varint() }
  if (form === WILL_WITH_LISTENER) will!.listener = reader.text()
  const client = { user: reader.text(), address: reader.text(), protocol: reader.u8() as 3 | 4 | 5 }
  if (will !== null && (flags & WILL_HAS_SENDER) !== 0) will.sender = client.user
  const limits = LIMITS.read(reader)
  const command: AttachCommand = { type: 'attach', key, ...at, cleanStart, expirySeconds, will, ...client, limits }
  if ((flags & PRESENCE) !== 0) command.presenceRetentionSeconds = reader.varint()
  if ((flags & REPORTS_LAG) !== 0) command.reportsLag = true
  if ((flags & OWNS_CLIENT_ID) !== 0) command.ownsClientId = true
  return command
}

function writeDetach(writer: BinaryWriter, command: DetachCommand): void {
  const { discardWill, abandoned, reason } = command
  writer.varint(command.incarnation)
  writer.text(command.connection)
  NULLABLE.write(writer, command.expirySeconds)
  writer.u8((discardWill ? 1 : abandoned ? DETACH_ABANDONED : 0) | (reason === undefined ? 0 : PRESENCE))
  writer.varint(command.sentUpTo)
  if (reason !== undefined) OFFLINE_REASON.write(writer, reason)
}

function readDetach(reader: RecordReader, key: Uint8Array): DetachCommand {
  const fence = { incarnation: reader.varint(), connection: reader.text() }
  const expirySeconds = NULLABLE.read(reader)
  const flags = reader.u8()
  const will = flags & ~PRESENCE
  const sentUpTo = reader.varint()
  const command: DetachCommand = { type: 'detach', key, ...fence, expirySeconds, discardWill: will === 1, sentUpTo }
  if (will === DETACH_ABANDONED) command.abandoned = true
  if ((flags & PRESENCE) !== 0) command.reason = OFFLINE_REASON.read(reader)
  return command
}
