import type { BinaryReader, BinaryWriter } from '../../base/bytes/binary.ts'
import { BrokerError } from '../../base/errors.ts'
import { RECORD_TABLES, type RecordAppend, type RecordCommand, type RecordTable, type RecordWrite } from './contract.ts'

/**
 * Encodes a command that writes or appends records, for the Raft log. The fields of the two command types are:
 *
 *     write-records    skipConflicts u8 | count varint | { table u8 | tenant | name | hasValue u8 | [value] | expected }
 *     append-records   keep varint | count varint | { table u8 | tenant | value }
 *
 * The part in braces is repeated `count` times. `expected` is a varint for compare-and-set: the record's expected
 * version plus one, or 0 for an unconditional write. `keep` is the number of entries that an append-only log retains.
 */
export function writeRecordCommand(writer: BinaryWriter, command: RecordCommand): void {
  if (command.type === 'append-records') {
    writer.varint(command.keep)
    writer.varint(command.entries.length)
    for (const { table, tenant, value } of command.entries) {
      writer.u8(RECORD_TABLES.indexOf(table))
      writer.text(tenant)
      writer.bytes(value)
    }
    return
  }
  writer.u8(command.skipConflicts ? 1 : 0)
  writer.varint(command.writes.length)
  for (const { table, tenant, name, value, expected } of command.writes) {
    writer.u8(RECORD_TABLES.indexOf(table))
    writer.text(tenant)
    writer.text(name)
    writer.u8(value === null ? 0 : 1)
    if (value !== null) writer.bytes(value)
    writer.varint(expected === undefined ? 0 : expected + 1)
  }
}

/**
 * Decodes a command that writes or appends records, as encoded by {@link writeRecordCommand}. Throws STORAGE_FAILED if
 * the bytes are corrupt.
 */
export function readRecordCommand(reader: BinaryReader, type: RecordCommand['type']): RecordCommand {
  if (type === 'append-records') {
    const keep = reader.varint()
    const entries: RecordAppend[] = []
    for (let left = reader.varint(); left > 0; left--) {
      entries.push({ table: readTable(reader), tenant: reader.strictText(), value: new Uint8Array(reader.bytes()) })
    }
    return { type, entries, keep }
  }
  const skipConflicts = reader.u8() === 1
  const writes: RecordWrite[] = []
  for (let left = reader.varint(); left > 0; left--) {
    const [table, tenant, name] = [readTable(reader), reader.strictText(), reader.strictText()]
    const value = reader.u8() === 0 ? null : new Uint8Array(reader.bytes())
    const expected = reader.varint()
    writes.push({ table, tenant, name, value, expected: expected === 0 ? undefined : expected - 1 })
  }
  return { type, writes, skipConflicts }
}

function readTable(reader: BinaryReader): RecordTable {
  const code = reader.u8()
  const table = RECORD_TABLES[code]
  if (table !== undefined) return table
  throw new BrokerError('STORAGE_FAILED', `Cannot read a log entry of the cluster metadata: unknown table ${code}`)
}
