import { asBuffer, type BinaryReader, type BinaryWriter } from '../../base/bytes/binary.ts'
import type { TenantId } from '../../domain/ids.ts'
import type { StepResponse } from '../../kv/range/tenant-removal.ts'
import { createEntryReader, createEntryWriter } from '../../kv/range/wire.ts'
import type { AppendOutcome } from '../contract.ts'
import type { PartitionName, Segment, Totals } from './schema.ts'

export interface AppendCommand {
  type: 'append'
  name: PartitionName
  message: Buffer
  /** The publisher repeats no number below `floor`, if it has one. */
  dedup: { publisher: string; number: number; floor?: number } | null
}

/** All that purges have removed from a segment so far, and the times of the first and last record that are left. */
export interface Purged extends Totals {
  oldestMs: number
  newestMs: number
}

/** The commands for the range of a partition's head. */
export type HeadCommand =
  | AppendCommand
  | ({ name: PartitionName } & (
      | { type: 'configure'; version: number; retentionMs: number; retentionBytes: number }
      /** Like `configure`, but a partition that it creates replaces a lost one. */
      | { type: 'repair'; version: number; retentionMs: number; retentionBytes: number }
      /** Added by `flockmq recover`, with an empty name. Every partition in the range jumps over the offsets it may have lost. */
      | { type: 'recovered' }
      | { type: 'remove' }
      /** It is refused unless the next offset is at least `after`, so that it cannot overtake a record that failed. */
      | { type: 'restore'; after: number; offset: number; timeMs: number; message: Buffer }
      /** Raises the next offset, on the same condition. */
      | { type: 'advance'; after: number; offset: number }
      /** Makes the partition count and expire its dedup marks from now on. Since 0.3.0. */
      | { type: 'countMarks' }
      /** Applies the retention. */
      | { type: 'expire' }
      /** Reports that no segment below this number has keys any more. */
      | { type: 'dropped'; segment: number }
      /** Returns the first segment that has offsets in [start, end), and closes it if it is open. */
      | { type: 'seal'; start: number; end: number }
      /** Reports the result of a purge in the segment with this end. */
      | ({ type: 'purged'; end: number } & Purged)
    ))

/** Deletes the first stored segment with a number in [segment, end). `end` is `OFFSET_MAX` if the stream is deleted. */
export interface DropCommand {
  type: 'drop'
  name: PartitionName
  segment: number
  end: number
}

/** Deletes a bounded number of matching records with offsets in [start, end) from a closed segment. */
export interface PurgeCommand {
  type: 'purge'
  name: PartitionName
  segment: number
  start: number
  end: number
  filter: string | null
}

/** Deletes some of a tenant's partitions in the range that receives it (since 0.6.0). */
export interface RemoveTenantCommand {
  type: 'remove-tenant'
  name: TenantId
}

export type StreamCommand = HeadCommand | DropCommand | PurgeCommand | RemoveTenantCommand

/** The response to each command. Those of a head are `absent` if the partition does not exist. */
export interface Responses {
  append: AppendOutcome
  configure: null | 'absent'
  repair: null | 'absent'
  recovered: null
  remove: null
  restore: AppendOutcome | 'early'
  advance: null | 'absent' | 'early'
  countMarks: null | 'absent'
  expire: null | 'absent'
  dropped: null | 'absent'
  seal: Segment | null | 'absent'
  purged: null | 'absent'
  /** The segment number to continue from. */
  drop: number
  purge: { count: number; next: number; purged: Purged }
  'remove-tenant': StepResponse
}
export type StreamResponse = Responses[keyof Responses]

/**
 * Format of a batch of commands in the Raft log. The part in braces occurs once per command. A partition is written as
 * its position among those of the batch, followed by its name if it is new.
 *
 *     version u8 | count varint | { op u8 | partition varint [text] | numbers as varints | other fields }
 */
const VERSION = 1
/** The numeric fields of each command. The position of a command in this table is its op. */
const NUMBERS = {
  append: [],
  configure: ['version', 'retentionMs', 'retentionBytes'],
  remove: [],
  restore: ['after', 'offset', 'timeMs'],
  advance: ['after', 'offset'],
  expire: [],
  dropped: ['segment'],
  seal: ['start', 'end'],
  purged: ['end', 'messages', 'bytes', 'oldestMs', 'newestMs'],
  drop: ['segment', 'end'],
  purge: ['segment', 'start', 'end'],
  repair: ['version', 'retentionMs', 'retentionBytes'],
  recovered: [],
  countMarks: [],
  'remove-tenant': [],
} as const satisfies { [Type in StreamCommand['type']]: readonly (keyof Extract<StreamCommand, { type: Type }>)[] }
const OPS = Object.keys(NUMBERS) as StreamCommand['type'][]
const DEDUP = { none: 0, withoutFloor: 1, withFloor: 2 } as const

export function encodeCommands(commands: readonly StreamCommand[]): Uint8Array {
  let capacity = 64
  for (const command of commands) capacity += 'message' in command ? command.message.length + 8 : 64
  const writer = createEntryWriter(capacity)
  const names = new Map<PartitionName, number>()
  writer.u8(VERSION)
  writer.varint(commands.length)
  for (const command of commands) {
    writer.u8(OPS.indexOf(command.type))
    const position = names.get(command.name)
    writer.varint(position ?? names.size)
    if (position === undefined) {
      names.set(command.name, names.size)
      writer.text(command.name)
    }
    if (command.type === 'append') writeAppend(writer, command)
    else writeOther(writer, command)
  }
  return writer.view()
}

function writeAppend(writer: BinaryWriter, { message, dedup }: AppendCommand): void {
  writer.bytes(message)
  if (dedup === null) return writer.u8(DEDUP.none)
  writer.u8(dedup.floor === undefined ? DEDUP.withoutFloor : DEDUP.withFloor)
  writer.text(dedup.publisher)
  writer.varint(dedup.number)
  if (dedup.floor !== undefined) writer.varint(dedup.floor)
}

function writeOther(writer: BinaryWriter, command: StreamCommand): void {
  for (const field of NUMBERS[command.type]) writer.varint(Reflect.get(command, field))
  if (command.type === 'restore') writer.bytes(command.message)
  if (command.type === 'purge') writer.text(command.filter ?? '')
}

/** Throws STORAGE_FAILED if the bytes are not a valid batch of commands. The messages are views into `entry`. */
export function decodeCommands(entry: Uint8Array): StreamCommand[] {
  const reader = createEntryReader(asBuffer(entry))
  reader.expectVersion(VERSION)
  const names: PartitionName[] = []
  const commands = reader.list((): StreamCommand => {
    const type = OPS[reader.u8()]
    if (type === undefined) throw reader.malformed('unknown command')
    const position = reader.varintUpTo(names.length)
    if (position === names.length) names.push(reader.text())
    const name = names[position]!
    if (type === 'append') return { type, name, message: asBuffer(reader.bytes()), dedup: readDedup(reader) }
    const command: Record<string, unknown> = { type, name }
    for (const field of NUMBERS[type]) command[field] = reader.varint()
    if (type === 'restore') command.message = asBuffer(reader.bytes())
    if (type === 'purge') command.filter = reader.text() || null
    return command as StreamCommand
  })
  reader.end()
  return commands
}

function readDedup(reader: BinaryReader): AppendCommand['dedup'] {
  const kind = reader.varintUpTo(DEDUP.withFloor)
  if (kind === DEDUP.none) return null
  const dedup = { publisher: reader.text(), number: reader.varint() }
  return kind === DEDUP.withFloor ? { ...dedup, floor: reader.varint() } : dedup
}

/** Estimates a command's size, by which batches and queues of commands are limited. */
export function commandBytes(command: StreamCommand): number {
  return 64 + ('message' in command ? command.message.length : 0)
}
