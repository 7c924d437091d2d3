import { unreachable } from '../../base/assert.ts'
import type { BinaryReader, BinaryWriter } from '../../base/bytes/binary.ts'
import type { StepResponse } from '../../kv/range/tenant-removal.ts'
import { createEntryReader, createEntryWriter } from '../../kv/range/wire.ts'
import type { TenantId } from '../../model/ids.ts'
import type { CancelOutcome, DelayedRestoreOutcome } from '../contract.ts'
import { decodeRecord, ID_BYTES } from './schema.ts'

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
  /** Deletes all keys of the tenant (feature gate `tenant-lifecycle`). */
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
  switch (command.type) {
    case 'add':
      writer.bytes(command.record)
      writer.varint(command.delayMs)
      writer.varint(command.notBeforeMs)
      writer.varint(command.messagesMax)
      writer.varint(command.bytesMax)
      writer.u8(command.dedup === null ? 0 : 1)
      if (command.dedup === null) return
      writer.text(command.dedup.publisher)
      writer.varint(command.dedup.number)
      return writer.varint(command.dedup.floor)
    case 'restore':
      writer.raw(command.id)
      return writer.bytes(command.record)
    case 'cancel':
      writer.varint(command.ids.length)
      for (const id of command.ids) writer.raw(id)
      return
    case 'claim':
      writer.varint(command.messagesMax)
      writer.varint(command.bytesMax)
      if (!command.now) return
      writer.varint(command.now.clusterMs)
      return writer.varint(command.now.civilMs)
    case 'remove-tenant':
      return
    case 'finish':
      return writer.varint(command.firstNumber)
    default:
      return unreachable(command)
  }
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
        record: readRecord(reader),
        delayMs: reader.varint(),
        notBeforeMs: reader.varint(),
        messagesMax: reader.varint(),
        bytesMax: reader.varint(),
        dedup: reader.flag() ? { publisher: reader.text(), number: reader.varint(), floor: reader.varint() } : null,
      }
    case 'restore':
      return { type, tenant, id: readId(reader), record: readRecord(reader) }
    case 'cancel':
      return { type, tenant, ids: reader.list(readId) }
    case 'claim':
      return { type, tenant, messagesMax: reader.varint(), bytesMax: reader.varint() }
    case 'civil-claim': {
      const limits = { messagesMax: reader.varint(), bytesMax: reader.varint() }
      return { type: 'claim', tenant, ...limits, now: { clusterMs: reader.varint(), civilMs: reader.varint() } }
    }
    case 'finish':
      return { type, tenant, firstNumber: reader.varint() }
    case 'remove-tenant':
      return { type, tenant }
    case undefined:
      throw reader.malformed(`unknown operation code ${op}`)
    default:
      return unreachable(type)
  }
}

function readId(reader: BinaryReader): Uint8Array {
  return new Uint8Array(reader.raw(ID_BYTES))
}

function readRecord(reader: BinaryReader): Uint8Array {
  const record = new Uint8Array(reader.bytes())
  decodeRecord(record)
  return record
}

/** Estimates a command's size, by which batches and queues of commands are limited. */
export function commandBytes(command: DelayedCommand): number {
  if (command.type === 'cancel') return 64 + command.ids.length * ID_BYTES
  return 64 + ('record' in command ? command.record.length : 0)
}
