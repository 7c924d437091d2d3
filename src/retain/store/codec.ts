import type { BinaryReader, BinaryWriter } from '../../base/bytes/binary.ts'
import { BOOLEAN, checked, SLICED_BYTES, type UnionOf, VARINT, variants } from '../../base/bytes/fields.ts'
import { BrokerError } from '../../base/errors.ts'
import type { StepResponse } from '../../kv/range/tenant-removal.ts'
import { createEntryReader, createEntryWriter } from '../../kv/range/wire.ts'
import type { RetainLimits, RetainResult } from '../contract.ts'
import { type LastValueResult, type LastValueStep, readStep, writeStep } from './last-value.ts'
import { damaged, readSlot } from './schema.ts'
import type { Usage } from './usage-index.ts'

export type RetainCommand = SetCommand | ClearCommand | LastValueCommand | AdminCommand

/** The fields of the commands that no publish causes. The other commands are hot, and are encoded by hand. */
const ADMIN_FIELDS = {
  /** Deletes one batch of a tenant's retained messages, starting at the key `from`. */
  purge: { from: SLICED_BYTES, olderThanSeconds: VARINT },
  /** Deletes one expired retained message or tombstone, identified by its entry in the expiry index. */
  expire: { deadlineMs: VARINT, key: SLICED_BYTES },
  rebuild: {},
  /** Restores one retained message from a backup (since early 0.2.0). */
  restore: {
    key: SLICED_BYTES,
    slot: checked(SLICED_BYTES, readSlot),
    /** If true, the message overwrites a different retained message on the same topic, even if that one is newer. */
    replace: BOOLEAN,
  },
  /** Deletes some of a tenant's slots, from the key `from` on (since 0.6.0). */
  'remove-tenant': { from: SLICED_BYTES },
}

type AdminCommand = UnionOf<typeof ADMIN_FIELDS>
const ADMIN_COMMANDS = variants<AdminCommand>(ADMIN_FIELDS)

export type PurgeCommand = Extract<AdminCommand, { type: 'purge' }>
export type ExpireCommand = Extract<AdminCommand, { type: 'expire' }>
export type RestoreCommand = Extract<AdminCommand, { type: 'restore' }>
export type RemoveTenantCommand = Extract<AdminCommand, { type: 'remove-tenant' }>

/** A command on a rule's last value. */
export interface LastValueCommand {
  type: 'last-value'
  key: Uint8Array
  step: LastValueStep
  topicsMax: number
}

export interface SetCommand extends RetainLimits {
  type: 'set'
  key: Uint8Array
  slot: Uint8Array
}

/**
 * The result of restoring a retained message from a backup. `present` means that the topic already has this message.
 * `skipped` means that the topic has a different message, which was kept.
 */
export type RestoreOutcome = 'restored' | 'replaced' | 'present' | 'skipped' | 'expired'

export interface ClearCommand {
  type: 'clear'
  key: Uint8Array
  timestamp: number
}

/**
 * The response to a command on retained messages. `usage` is what the tenant currently stores in this range. It may be
 * too low while the per-tenant totals are being recounted.
 */
export type RetainResponse =
  | { type: 'set'; result: RetainResult | 'quota-topics' | 'quota-bytes'; usage: Usage }
  /**
   * The response to a purge of retained messages. `next` is the key at which the next purge command must continue,
   * which may be in the next range. It is null after the tenant's last key.
   */
  | { type: 'purge'; cleared: number; next: Uint8Array | null }
  | { type: 'restore'; outcome: RestoreOutcome }
  | { type: 'last-value'; result: LastValueResult; usage: Usage }
  | { type: 'none' }
  | StepResponse

/**
 * Format of a batch of commands on retained messages, as stored in the Raft log. The part in braces occurs `count`
 * times, once per command. `op` is the command's type, which determines its fields.
 *
 *     version u8 | count varint | { op u8 | fields }
 */
const BATCH_VERSION = 1
const OPS = ['set', 'clear', 'purge', 'expire', 'rebuild', 'restore', 'last-value', 'remove-tenant'] as const

export function encodeCommands(commands: readonly RetainCommand[]): Uint8Array {
  const writer = createEntryWriter()
  writer.u8(BATCH_VERSION)
  writer.varint(commands.length)
  for (const command of commands) writeCommand(writer, command)
  return writer.view()
}

function writeCommand(writer: BinaryWriter, command: RetainCommand): void {
  writer.u8(OPS.indexOf(command.type))
  switch (command.type) {
    case 'set':
      writer.bytes(command.key)
      writer.bytes(command.slot)
      writeLimit(writer, command.topicsMax)
      return writeLimit(writer, command.bytesMax)
    case 'clear':
      writer.bytes(command.key)
      // Write the command's timestamp as a length-prefixed float64, which represents any clock value exactly.
      writer.varint(8)
      return writer.f64(command.timestamp)
    case 'last-value':
      writer.bytes(command.key)
      writeStep(writer, command.step)
      return writeLimit(writer, command.topicsMax)
    default:
      return ADMIN_COMMANDS.write(writer, command)
  }
}

function readFloat(bytes: Uint8Array): number {
  if (bytes.length !== 8) throw damaged('a timestamp field does not have the required length of 8 bytes')
  return Buffer.from(bytes).readDoubleBE()
}

/** Encodes a quota limit as `limit + 1`, or as 0 for no limit. */
function writeLimit(writer: BinaryWriter, limit: number): void {
  writer.varint(limit === Infinity ? 0 : limit + 1)
}

/**
 * Decodes a Raft log entry into commands on retained messages. Throws STORAGE_FAILED if the bytes are not a valid
 * batch.
 */
export function decodeCommands(entry: Uint8Array): RetainCommand[] {
  const reader = createEntryReader(entry)
  const version = reader.u8()
  if (version !== BATCH_VERSION) throw damaged(`a command batch has the unsupported format version ${version}`)
  const commands = reader.list(readCommand)
  reader.end()
  return commands
}

function readCommand(reader: BinaryReader): RetainCommand {
  const op = reader.u8()
  const type = OPS[op]
  switch (type) {
    case 'set': {
      const key = reader.bytes().slice()
      const slot = reader.bytes().slice()
      readSlot(slot)
      return { type, key, slot, topicsMax: readLimit(reader), bytesMax: readLimit(reader) }
    }
    case 'clear':
      return { type, key: reader.bytes().slice(), timestamp: readFloat(reader.bytes()) }
    case 'last-value':
      return { type, key: reader.bytes().slice(), step: readStep(reader), topicsMax: readLimit(reader) }
    case undefined:
      throw damaged(`a command has the unknown operation code ${op}`)
    default:
      return ADMIN_COMMANDS.read(reader, { type })
  }
}

function readLimit(reader: BinaryReader): number {
  const limit = reader.varint()
  return limit === 0 ? Infinity : limit - 1
}

/**
 * Estimates the size in bytes of a command for the retained message store. Command batches and queues are limited by
 * this size.
 */
export function commandBytes(command: RetainCommand): number {
  switch (command.type) {
    case 'set':
    case 'restore':
      return command.key.length + command.slot.length + 64
    case 'clear':
    case 'expire':
      return command.key.length + 64
    case 'last-value':
      return command.key.length + 128
    default:
      return 64
  }
}

/**
 * Throws unless a tenant's retained message quotas are non-negative integers or Infinity. The sender must check them,
 * because replicas apply commands without validation.
 */
export function checkLimits({ topicsMax, bytesMax }: RetainLimits): void {
  for (const limit of [topicsMax, bytesMax]) {
    if (limit === Infinity || (Number.isSafeInteger(limit) && limit >= 0)) continue
    throw new BrokerError(
      'INVALID_ARGUMENT',
      `Cannot retain a message: the tenant's retained message quota is ${limit}, but must be a non-negative integer`,
    )
  }
}
