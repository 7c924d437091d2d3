/**
 * Declares a binary layout once, for both writing and reading. A layout makes an indirect call for each field, so the
 * formats on the path of every message, Raft entry or CONNECT use `binary.ts` directly.
 */

import type { BinaryReader, BinaryWriter } from './binary.ts'

export interface Field<Value> {
  write(writer: BinaryWriter, value: Value): void
  read(reader: BinaryReader): Value
}

export type ValueOf<Layout extends Field<unknown>> = ReturnType<Layout['read']>

/** The fields of an object. They are stored in the order in which they are listed, so never reorder them. */
export type Fields<Value> = { [Name in keyof Value]-?: Field<Value[Name]> }

/** Creates the error for an unknown code or version. */
type Refusal = (code: number, reader: BinaryReader) => Error

export const U8: Field<number> = { write: (writer, value) => writer.u8(value), read: (reader) => reader.u8() }
export const U16: Field<number> = { write: (writer, value) => writer.u16(value), read: (reader) => reader.u16() }
export const U32: Field<number> = { write: (writer, value) => writer.u32(value), read: (reader) => reader.u32() }
export const U48: Field<number> = { write: (writer, value) => writer.u48(value), read: (reader) => reader.u48() }
export const U64: Field<number> = { write: (writer, value) => writer.u64(value), read: (reader) => reader.u64() }

export const VARINT: Field<number> = {
  write: (writer, value) => writer.varint(value),
  read: (reader) => reader.varint(),
}
/** A varint for which 0 is malformed. */
export const POSITIVE: Field<number> = { write: VARINT.write, read: (reader) => reader.positive() }
/** A varint that is 0 for null, and otherwise `value + 1`. */
export const NULLABLE: Field<number | null> = {
  write: (writer, value) => writer.varint(value === null ? 0 : value + 1),
  read(reader) {
    const stored = reader.varint()
    return stored === 0 ? null : stored - 1
  },
}

/** One byte. Any value other than 1 is read as false. */
export const BOOLEAN: Field<boolean> = {
  write: (writer, value) => writer.u8(value ? 1 : 0),
  read: (reader) => reader.u8() === 1,
}
/** One byte. Any value other than 0 is read as true. */
export const NONZERO: Field<boolean> = { write: BOOLEAN.write, read: (reader) => reader.u8() !== 0 }
/** One byte. Any value other than 0 and 1 is malformed. */
export const FLAG: Field<boolean> = { write: BOOLEAN.write, read: (reader) => reader.flag() }

/** A varint length, and then UTF-8. Invalid UTF-8 is read as U+FFFD. */
export const TEXT: Field<string> = { write: (writer, value) => writer.text(value), read: (reader) => reader.text() }
/** A {@link TEXT} for which invalid UTF-8 is malformed. */
export const STRICT_TEXT: Field<string> = { write: TEXT.write, read: (reader) => reader.strictText() }

/** A {@link STRICT_TEXT} of 1 to `bytesMax` bytes. */
export function nameUpTo(bytesMax: number): Field<string> {
  return { write: TEXT.write, read: (reader) => reader.name(bytesMax) }
}

/** A varint length, and then the bytes. They are read as a view of the input. */
export const BYTES: Field<Uint8Array> = {
  write: (writer, value) => writer.bytes(value),
  read: (reader) => reader.bytes(),
}
/** {@link BYTES} that are read as a copy, for a value that outlives the input. */
export const COPIED_BYTES: Field<Uint8Array> = { write: BYTES.write, read: (reader) => new Uint8Array(reader.bytes()) }
/** {@link BYTES} that are read with `slice`, which copies a Uint8Array but returns a view of a Buffer. */
export const SLICED_BYTES: Field<Uint8Array> = { write: BYTES.write, read: (reader) => reader.bytes().slice() }

/** One byte: the value's index in `values`. */
export function oneOf<const Value>(values: readonly Value[], refusal: Refusal): Field<Value> {
  return {
    write: (writer, value) => writer.u8(values.indexOf(value)),
    read(reader) {
      const code = reader.u8()
      const value = values[code]
      if (value === undefined) throw refusal(code, reader)
      return value
    },
  }
}

/** A value that is stored in another form. */
export function converted<Stored, Value>(
  field: Field<Stored>,
  toStored: (value: Value) => NoInfer<Stored>,
  toValue: (stored: Stored, reader: BinaryReader) => Value,
): Field<Value> {
  return {
    write: (writer, value) => field.write(writer, toStored(value)),
    read: (reader) => toValue(field.read(reader), reader),
  }
}

/** A field that is validated after reading. `check` rejects the input by throwing, or by setting `reader.bad`. */
export function checked<Value>(field: Field<Value>, check: (value: Value, reader: BinaryReader) => void): Field<Value> {
  return {
    write: field.write,
    read(reader) {
      const value = field.read(reader)
      check(value, reader)
      return value
    },
  }
}

/** A boolean `marker`, and then the field if the marker is true. */
export function optional<Value, Absent extends null | undefined>(
  marker: Field<boolean>,
  field: Field<Value>,
  absent: Absent,
): Field<Value | Absent> {
  return {
    write(writer, value) {
      marker.write(writer, value !== absent)
      if (value !== absent) field.write(writer, value as Value)
    },
    read: (reader) => (marker.read(reader) ? field.read(reader) : absent),
  }
}

/** The last field of a record. It is absent if the input ends before it. */
export function trailing<Value, Absent extends null | undefined>(
  field: Field<Value>,
  absent: Absent,
): Field<Value | Absent> {
  return {
    write(writer, value) {
      if (value !== absent) field.write(writer, value as Value)
    },
    read: (reader) => (reader.done ? absent : field.read(reader)),
  }
}

type ListField<Item> = Field<Item[]> & Pick<Field<readonly Item[]>, 'write'>

/** A varint count, and then the items. */
export function listOf<Item>(item: Field<Item>): ListField<Item> {
  return {
    write(writer: BinaryWriter, items: readonly Item[]) {
      writer.varint(items.length)
      for (const each of items) item.write(writer, each)
    },
    read: (reader) => reader.list(item.read),
  }
}

/** A {@link listOf} for which more than `countMax` items are malformed. `reason` words the error. */
export function boundedListOf<Item>(
  item: Field<Item>,
  countMax: number,
  reason: (count: number) => string,
): Field<readonly Item[]> {
  return {
    write: listOf(item).write,
    read(reader) {
      const count = reader.varint()
      if (count > countMax) throw reader.malformed(reason(count))
      return Array.from({ length: count }, () => item.read(reader))
    },
  }
}

/** Items without a count, up to the end of the input. */
export function restOf<Item>(item: Field<Item>): Field<readonly Item[]> {
  return {
    write(writer, items) {
      for (const each of items) item.write(writer, each)
    },
    read(reader) {
      const items: Item[] = []
      while (!reader.done) items.push(item.read(reader))
      return items
    },
  }
}

/** The fields, one after another. `read` adds them to `target`, if one is given. */
export function struct<Value>(fields: Fields<Value>) {
  const names = Object.keys(fields) as (keyof Value)[]
  return {
    write(writer: BinaryWriter, value: Value): void {
      for (const name of names) fields[name].write(writer, value[name])
    },
    read(reader: BinaryReader, target = {} as Value): Value {
      for (const name of names) target[name] = fields[name].read(reader)
      return target
    },
  }
}

/** A version byte, and then the field. */
export function versioned<Value>(version: number, refusal: Refusal, field: Field<Value>): Field<Value> {
  return {
    write(writer, value) {
      writer.u8(version)
      field.write(writer, value)
    },
    read(reader) {
      const stored = reader.u8()
      if (stored !== version) throw refusal(stored, reader)
      return field.read(reader)
    },
  }
}

/** A field after which the input must end. Without this, a reader ignores what newer releases append. */
export function whole<Value>(field: Field<Value>): Field<Value> {
  return checked(field, (_, reader) => reader.end())
}

/** The members of `Union` that can have the type `Type`, without the properties `Head`. */
type BodyOf<Union extends { type: string }, Type, Head extends string> = Union extends unknown
  ? Type extends Union['type']
    ? Omit<Union, 'type' | Head>
    : never
  : never

/** The union that a table of fields describes, with one member for each row. */
export type UnionOf<Rows> = {
  [Type in keyof Rows]: { type: Type } & {
    [Name in keyof Rows[Type]]: Rows[Type][Name] extends Field<unknown> ? ValueOf<Rows[Type][Name]> : never
  }
}[keyof Rows]

/**
 * The layouts of a union's members, by type. A row lists the member's fields, or is one field for all of them. The
 * caller writes and reads the type's code and the properties `Head`, because each format places them differently.
 */
export function variants<Union extends { type: string }, Head extends string = never>(
  rows: NoInfer<{ [Type in Union['type']]: Fields<BodyOf<Union, Type, Head>> | Field<BodyOf<Union, Type, Head>> }>,
) {
  const layouts = new Map<string, Field<object>>()
  for (const [type, row] of Object.entries(rows as Record<string, object>))
    layouts.set(type, 'read' in row ? (row as Field<object>) : struct(row))
  return {
    write: (writer: BinaryWriter, value: Union): void => layouts.get(value.type)!.write(writer, value),
    /** Adds the fields of its type to `head`, and returns it. */
    read: <Given extends Pick<Union, 'type' | (Head & keyof Union)>>(reader: BinaryReader, head: Given): Union =>
      Object.assign(head, layouts.get(head.type)!.read(reader)) as unknown as Union,
  }
}

/** Returns the type that has `code`, or undefined if this release knows none. */
export function typeWithCode<Type extends string>(codes: Record<Type, number>, code: number): Type | undefined {
  for (const type in codes) if (codes[type] === code) return type
  return undefined
}
