import { unreachable } from '../../base/assert.ts'
import type { BinaryReader, BinaryWriter } from '../../base/bytes/binary.ts'
import { BrokerError } from '../../base/errors.ts'
import type { NodeId } from '../../model/ids.ts'
import { createEntryReader, createEntryWriter } from '../range/wire.ts'
import { readRecordCommand, writeRecordCommand } from '../records/codec.ts'
import type { MetaCommand, SettingChange, SettingLimit } from './contract.ts'

/**
 * The format version of a batch of cluster metadata commands in the Raft log. A batch is this version (1 byte), the
 * number of commands (varint), and the commands. Each command is an operation code (1 byte) followed by its fields.
 */
const BATCH_VERSION = 1
const OPS = [
  'found',
  'assign',
  'created',
  'set',
  'register',
  'fence',
  'leave',
  'gone',
  'write-records',
  'append-records',
] as const
/** Set in the operation code of a `set` or `write-records` whose limits precede its other fields. */
const LIMITED = 0x80

export function encodeCommands(commands: readonly MetaCommand[]): Uint8Array {
  const writer = createEntryWriter()
  writer.u8(BATCH_VERSION)
  writer.varint(commands.length)
  for (const command of commands) writeCommand(writer, command)
  return writer.view()
}

function writeCommand(writer: BinaryWriter, command: MetaCommand): void {
  writeOperation(writer, command)
  switch (command.type) {
    case 'found':
      writer.text(command.id)
      writer.text(command.name)
      writer.text(command.founder)
      return writer.texts(command.services)
    case 'assign':
      writer.text(command.service)
      writer.text(command.store)
      return writer.text(command.expected ?? '')
    case 'created':
      writer.text(command.service)
      return writer.text(command.store)
    case 'set':
      writer.varint(command.changes.length)
      for (const change of command.changes) writeChange(writer, change)
      return
    case 'register':
      writer.text(command.host)
      writer.varint(command.incarnation)
      return writer.texts(command.features)
    case 'fence':
      writer.text(command.host)
      return writer.varint(command.incarnation)
    case 'leave':
      writer.text(command.host)
      return writer.u8(command.leaving ? 1 : 0)
    case 'gone':
      return writer.text(command.host)
    case 'write-records':
    case 'append-records':
      return writeRecordCommand(writer, command)
    default:
      return unreachable(command)
  }
}

function writeOperation(writer: BinaryWriter, command: MetaCommand): void {
  const op = OPS.indexOf(command.type)
  if (command.type === 'set' && command.limits !== undefined) {
    writer.u8(op | LIMITED)
    writer.varint(command.limits.length)
    for (const { section, prefix, countMax, bytesMax = 0 } of command.limits) {
      writer.text(section)
      writer.text(prefix)
      writer.varint(countMax)
      writer.varint(bytesMax)
    }
  } else if (command.type === 'write-records' && command.countMax !== undefined) {
    writer.u8(op | LIMITED)
    writer.varint(command.countMax)
  } else writer.u8(op)
}

/**
 * Encodes a change of a setting. One byte says whether the change sets a value or removes the setting. `expected` is
 * the version that the setting must have (compare-and-set). It is written plus one, so that 0 can mean no check.
 */
function writeChange(writer: BinaryWriter, { section, name, value, expected }: SettingChange): void {
  writer.text(section)
  writer.text(name)
  writer.u8(value === null ? 0 : 1)
  if (value !== null) writer.bytes(value)
  writer.varint(expected === null ? 0 : expected + 1)
}

/** Decodes a Raft log entry into commands for the cluster metadata. Throws STORAGE_FAILED if the bytes are corrupt. */
export function decodeCommands(entry: Uint8Array): MetaCommand[] {
  const reader = createEntryReader(entry)
  const version = reader.u8()
  if (version !== BATCH_VERSION) throw damaged(`a command batch has the unsupported format version ${version}`)
  const commands = reader.list(readCommand)
  reader.end()
  return commands
}

function readCommand(reader: BinaryReader): MetaCommand {
  const op = reader.u8()
  const limited = OPS[op ^ LIMITED]
  if (limited === 'set') return { type: limited, limits: reader.list(readLimit), changes: reader.list(readChange) }
  if (limited === 'write-records')
    return Object.assign({ countMax: reader.varint() }, readRecordCommand(reader, limited))
  const type = OPS[op]
  const host = () => reader.strictText() as NodeId
  switch (type) {
    case 'found':
      return { type, id: reader.strictText(), name: reader.strictText(), founder: host(), services: readTexts(reader) }
    case 'assign': {
      const [service, store, expected] = [reader.strictText(), host(), host()]
      return { type, service, store, expected: expected === '' ? null : expected }
    }
    case 'created':
      return { type, service: reader.strictText(), store: host() }
    case 'set':
      return { type, changes: reader.list(readChange) }
    case 'register':
      return { type, host: host(), incarnation: reader.varint(), features: readTexts(reader) }
    case 'fence':
      return { type, host: host(), incarnation: reader.varint() }
    case 'leave':
      return { type, host: host(), leaving: reader.u8() === 1 }
    case 'gone':
      return { type, host: host() }
    case 'write-records':
    case 'append-records':
      return readRecordCommand(reader, type)
    case undefined:
      throw damaged(`a command has the unknown operation code ${op}`)
    default:
      return unreachable(type)
  }
}

function readLimit(reader: BinaryReader): SettingLimit {
  const limit = { section: reader.strictText(), prefix: reader.strictText(), countMax: reader.varint() }
  const bytesMax = reader.varint()
  return bytesMax === 0 ? limit : { ...limit, bytesMax }
}

function readChange(reader: BinaryReader): SettingChange {
  const [section, name] = [reader.strictText(), reader.strictText()]
  const value = reader.u8() === 0 ? null : reader.bytes().slice()
  const expected = reader.varint()
  return { section, name, value, expected: expected === 0 ? null : expected - 1 }
}

function readTexts(reader: BinaryReader): string[] {
  return reader.list((each) => each.strictText())
}

function damaged(why: string): BrokerError {
  return new BrokerError('STORAGE_FAILED', `Cannot read a log entry of the cluster metadata: ${why}`)
}
