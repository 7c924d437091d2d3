/** Describes a binary layout once, for both writing and reading. Inserts and trims, which are hot, do without it. */

import type { BinaryWriter } from '../../base/bytes/binary.ts'
import { damaged, type RecordReader } from './wire.ts'

export interface Field<Value> {
  write(writer: BinaryWriter, value: Value): void
  read(reader: RecordReader): Value
}

/** The fields of an object. They are stored in the order in which they are listed, so never reorder them. */
export type Fields<Value> = { [Name in keyof Value]-?: Field<Value[Name]> }

export const U8: Field<number> = { write: (writer, value) => writer.u8(value), read: (reader) => reader.u8() }
export const VARINT: Field<number> = {
  write: (writer, value) => writer.varint(value),
  read: (reader) => reader.varint(),
}
export const TEXT: Field<string> = { write: (writer, value) => writer.text(value), read: (reader) => reader.text() }
export const BYTES: Field<Uint8Array> = {
  write: (writer, value) => writer.bytes(value),
  read: (reader) => reader.bytes(),
}
export const BOOLEAN: Field<boolean> = {
  write: (writer, value) => writer.u8(value ? 1 : 0),
  read: (reader) => reader.u8() === 1,
}

/** A varint that is 0 for null, and otherwise `value + 1`. */
export const NULLABLE: Field<number | null> = {
  write: (writer, value) => writer.varint(value === null ? 0 : value + 1),
  read(reader) {
    const stored = reader.varint()
    return stored === 0 ? null : stored - 1
  },
}

/** One byte: the value's index in `values`. */
export function oneOf<const Value>(what: string, values: readonly Value[]): Field<Value> {
  return {
    write: (writer, value) => writer.u8(values.indexOf(value)),
    read(reader) {
      const value = values[reader.u8()]
      if (value === undefined) throw damaged(`${what} has an unknown code`)
      return value
    },
  }
}

/** A varint count, and then the items. */
export function listOf<Item>(item: Field<Item>): Field<Item[]> & Pick<Field<readonly Item[]>, 'write'> {
  return {
    write(writer: BinaryWriter, items: readonly Item[]) {
      writer.varint(items.length)
      for (const each of items) item.write(writer, each)
    },
    read: (reader) => reader.list(item.read),
  }
}

/** The fields, one after another. `read` adds them to `target`, if one is given. */
export function struct<Value>(fields: Fields<Value>) {
  const names = Object.keys(fields) as (keyof Value)[]
  return {
    write(writer: BinaryWriter, value: Value): void {
      for (const name of names) fields[name].write(writer, value[name])
    },
    read(reader: RecordReader, target = {} as Value): Value {
      for (const name of names) target[name] = fields[name].read(reader)
      return target
    },
  }
}
