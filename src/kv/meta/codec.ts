import type { BinaryReader, BinaryWriter } from '../../base/bytes/binary.ts'
import {
  BOOLEAN,
  converted,
  type Field,
  listOf,
  NONZERO,
  NULLABLE,
  optional,
  SLICED_BYTES,
  STRICT_TEXT,
  struct,
  VARINT,
  variants,
  versioned,
  whole,
} from '../../base/bytes/fields.ts'
import { BrokerError } from '../../base/errors.ts'
import type { NodeId } from '../../domain/ids.ts'
import { entryCodec } from '../range/wire.ts'
import { RECORD_COMMAND_FIELDS } from '../records/codec.ts'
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

const HOST = STRICT_TEXT as Field<NodeId>
const CHANGE = struct<SettingChange>({
  section: STRICT_TEXT,
  name: STRICT_TEXT,
  value: optional(NONZERO, SLICED_BYTES, null),
  expected: NULLABLE,
})
/** A `bytesMax` of 0 means that there is none. */
const LIMIT = converted(
  struct({ section: STRICT_TEXT, prefix: STRICT_TEXT, countMax: VARINT, bytesMax: VARINT }),
  ({ bytesMax = 0, ...limit }: SettingLimit) => ({ bytesMax, ...limit }),
  ({ bytesMax, ...limit }): SettingLimit => (bytesMax === 0 ? limit : { ...limit, bytesMax }),
)
const LIMITS = listOf(LIMIT)

const COMMANDS = variants<MetaCommand, 'limits' | 'countMax'>({
  found: { id: STRICT_TEXT, name: STRICT_TEXT, founder: HOST, services: listOf(STRICT_TEXT) },
  assign: {
    service: STRICT_TEXT,
    store: HOST,
    expected: converted(
      STRICT_TEXT,
      (host) => host ?? '',
      (host) => (host === '' ? null : (host as NodeId)),
    ),
  },
  created: { service: STRICT_TEXT, store: HOST },
  set: { changes: listOf(CHANGE) },
  register: { host: HOST, incarnation: VARINT, features: listOf(STRICT_TEXT) },
  fence: { host: HOST, incarnation: VARINT },
  leave: { host: HOST, leaving: BOOLEAN },
  gone: { host: HOST },
  ...RECORD_COMMAND_FIELDS,
})

const BATCH = entryCodec<readonly MetaCommand[]>(
  whole(
    versioned(
      BATCH_VERSION,
      (version) => damaged(`a command batch has the unsupported format version ${version}`),
      listOf({ write: writeCommand, read: readCommand }),
    ),
  ),
)

export const encodeCommands = BATCH.encode

/** Decodes a Raft log entry into commands for the cluster metadata. Throws STORAGE_FAILED if the bytes are corrupt. */
export function decodeCommands(entry: Uint8Array): MetaCommand[] {
  return BATCH.decode(entry) as MetaCommand[]
}

function writeCommand(writer: BinaryWriter, command: MetaCommand): void {
  const op = OPS.indexOf(command.type)
  if (command.type === 'set' && command.limits !== undefined) {
    writer.u8(op | LIMITED)
    LIMITS.write(writer, command.limits)
  } else if (command.type === 'write-records' && command.countMax !== undefined) {
    writer.u8(op | LIMITED)
    writer.varint(command.countMax)
  } else writer.u8(op)
  COMMANDS.write(writer, command)
}

function readCommand(reader: BinaryReader): MetaCommand {
  const op = reader.u8()
  const limited = OPS[op ^ LIMITED]
  if (limited === 'set') return COMMANDS.read(reader, { type: limited, limits: LIMITS.read(reader) })
  if (limited === 'write-records') return COMMANDS.read(reader, { type: limited, countMax: reader.varint() })
  const type = OPS[op]
  if (type === undefined) throw damaged(`a command has the unknown operation code ${op}`)
  return COMMANDS.read(reader, { type })
}

function damaged(why: string): BrokerError {
  return new BrokerError('STORAGE_FAILED', `Cannot read a log entry of the cluster metadata: ${why}`)
}
