import type { BinaryReader, BinaryWriter } from '../../base/bytes/binary.ts'
import { COPIED_BYTES, checked, type Field, listOf, struct, VARINT, variants } from '../../base/bytes/fields.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { StepResponse } from '../../kv/range/tenant-removal.ts'
import { createEntryReader, createEntryWriter } from '../../kv/range/wire.ts'
import type { CancelOutcome, DelayedRestoreOutcome } from '../contract.ts'
import { decodeRecord, ID, ID_BYTES } from './schema.ts'

/** Stores a message. It is due `delayMs` after the time of the log entry, and not before `notBeforeMs`. */
export interface AddCommand {
  type: 'add'
  tenant: TenantId
  record: Uint8Array
  delayMs: number
  notBeforeMs: number
  messagesMax: number
  bytesMax: number
  /** Identifies a QoS 2 publish of a persistent session. The session retransmits no number below `floor`. */
  dedup: { publisher: string; number: number; floor: number } | null
}

/** Makes the earliest due messages the tenant's batch, unless it has one. A single message may exceed `bytesMax`. */
export interface ClaimCommand {
  type: 'claim'
  tenant: TenantId
  messagesMax: number
  bytesMax: number
  /** One moment in both times. Without it, no message with a civil due time is claimed. */
  now?: { clusterMs: number; civilMs: number } | undefined
}

export type DelayedCommand =
  | AddCommand
  | { type: 'restore'; tenant: TenantId; id: Uint8Array; record: Uint8Array }
  | { type: 'cancel'; tenant: TenantId; ids: readonly Uint8Array[] }
  | ClaimCommand
  /** Deletes the batch and its messages, if it is the batch with this first number. */
  | { type: 'finish'; tenant: TenantId; firstNumber: number }
  /** Deletes all keys of the tenant (since 0.6.0). */
  | { type: 'remove-tenant'; tenant: TenantId }

/** `unfinished` means that an earlier claim created the batch, so some of it may have been published. */
export type ClaimOutcome = 'claimed' | 'unfinished' | 'none-due'

export type DelayedResponse =
  | { type: 'add'; outcome: 'stored' | 'duplicate' | 'delayedMessagesMax' | 'delayedBytesMax' }
  | { type: 'restore'; outcome: DelayedRestoreOutcome }
  | { type: 'cancel'; outcomes: CancelOutcome[] }
  | { type: 'claim'; outcome: ClaimOutcome; firstNumber: number }
  | { type: 'finish' }
  | StepResponse

/**
 * Format of a batch of commands in the Raft log. The part in braces occurs once per command.
 *
 *     version u8 | count varint | { op u8 | tenant text | fields }
 */
const VERSION = 1
const OPS = ['add', 'restore', 'cancel', 'claim', 'finish', 'civil-claim', 'remove-tenant'] as const

const COPIED_ID: Field<Uint8Array> = { write: ID.write, read: (reader) => new Uint8Array(ID.read(reader)) }
const RECORD = checked(COPIED_BYTES, decodeRecord)
/** Follows the fields of a claim whose op is `civil-claim`. */
const NOW = struct({ clusterMs: VARINT, civilMs: VARINT })

/** The fields of all commands except `add`, which is hot and encoded by hand. */
const COMMANDS = variants<Exclude<DelayedCommand, AddCommand>, 'tenant' | 'now'>({
  restore: { id: COPIED_ID, record: RECORD },
  cancel: { ids: listOf(COPIED_ID) },
  claim: { messagesMax: VARINT, bytesMax: VARINT },
  finish: { firstNumber: VARINT },
  'remove-tenant': {},
})

export function encodeCommands(commands: readonly DelayedCommand[]): Uint8Array {
  const writer = createEntryWriter()
  writer.u8(VERSION)
  writer.varint(commands.length)
  for (const command of commands) writeCommand(writer, command)
  return writer.view()
}

function writeCommand(writer: BinaryWriter, command: DelayedCommand): void {
  writer.u8(OPS.indexOf(command.type === 'claim' && command.now ? 'civil-claim' : command.type))
  writer.text(command.tenant)
  if (command.type === 'add') return writeAdd(writer, command)
  COMMANDS.write(writer, command)
  if (command.type === 'claim' && command.now) NOW.write(writer, command.now)
}

function writeAdd(writer: BinaryWriter, command: AddCommand): void {
  writer.bytes(command.record)
  writer.varint(command.delayMs)
  writer.varint(command.notBeforeMs)
  writer.varint(command.messagesMax)
  writer.varint(command.bytesMax)
  writer.u8(command.dedup === null ? 0 : 1)
  if (command.dedup === null) return
  writer.text(command.dedup.publisher)
  writer.varint(command.dedup.number)
  writer.varint(command.dedup.floor)
}

/** Throws STORAGE_FAILED if the bytes are not a valid batch of commands. */
export function decodeCommands(entry: Uint8Array): DelayedCommand[] {
  const reader = createEntryReader(entry)
  reader.expectVersion(VERSION)
  const commands = reader.list(readCommand)
  reader.end()
  return commands
}

function readCommand(reader: BinaryReader): DelayedCommand {
  const op = reader.u8()
  const type = OPS[op]
  const tenant = reader.text() as TenantId
  switch (type) {
    case 'add':
      return {
        type,
        tenant,
        record: RECORD.read(reader),
        delayMs: reader.varint(),
        notBeforeMs: reader.varint(),
        messagesMax: reader.varint(),
        bytesMax: reader.varint(),
        dedup: reader.flag() ? { publisher: reader.text(), number: reader.varint(), floor: reader.varint() } : null,
      }
    case 'civil-claim':
      return Object.assign(COMMANDS.read(reader, { type: 'claim', tenant }), { now: NOW.read(reader) })
    case undefined:
      throw reader.malformed(`unknown operation code ${op}`)
    default:
      return COMMANDS.read(reader, { type, tenant })
  }
}

/** Estimates a command's size, by which batches and queues of commands are limited. */
export function commandBytes(command: DelayedCommand): number {
  if (command.type === 'cancel') return 64 + command.ids.length * ID_BYTES
  return 64 + ('record' in command ? command.record.length : 0)
}
