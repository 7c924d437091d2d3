import type { Field, Reader, Type } from 'protobufjs'
import { protobuf } from '../../base/io/libraries.ts'

/** The memory of a decoded message and of each of its fields. An empty message has two bytes on the wire. */
const OBJECT_BYTES = 32
const FIELD_BYTES = 24
const LENGTH_DELIMITED = 2

export interface EntryLimits {
  /** Maximum fields and list entries at the top level. */
  fieldsMax: number
  /** Maximum list entries and unknown fields at all levels. */
  entriesMax: number
}

/** What the walk needs to know about a field. Looking that up in the schema would take longer than decoding the field. */
interface FieldLayout {
  name: string
  wireType: number
  /** A list or a map. It may also have the length-delimited wire type, because any list may be packed. */
  hasEntries: boolean
  nested: Type | null
  isBytes: boolean
}

const layouts = new WeakMap<Type, Map<number, FieldLayout>>()

/** Returns the memory that a protobuf message will need once it is decoded. Throws if it is malformed or exceeds a limit. */
export function decodedBytesOf(type: Type, bytes: Uint8Array, limits?: EntryLimits): number {
  const total = { bytes: 0, entries: 0, entriesMax: limits?.entriesMax ?? Infinity }
  measure(type, protobuf().Reader.create(bytes), bytes.length, total, limits?.fieldsMax)
  return total.bytes
}

/** Adds the message that ends at `end` to `total`. Bytes fields are views of the input, and cost no memory. */
function measure(
  type: Type,
  reader: Reader,
  end: number,
  total: { bytes: number; entries: number; entriesMax: number },
  fieldsMax = Infinity,
): void {
  total.bytes += OBJECT_BYTES + FIELD_BYTES * type.fieldsArray.length
  const layout = layouts.getOrInsertComputed(type, layoutOf)
  for (let fields = 1; reader.pos < end; fields++) {
    if (fields > fieldsMax) throw new RangeError(`it has more than ${fieldsMax} fields and list entries`)
    const tag = reader.uint32()
    const wireType = tag & 7
    const field = layout.get(tag >>> 3)
    if (field === undefined || field.hasEntries) {
      if (++total.entries > total.entriesMax)
        throw new RangeError(`it has more than ${total.entriesMax} list entries in total: split the request`)
      total.bytes += FIELD_BYTES
    }
    // The decoder reads a field by its declared type, so another wire type could hide entries from this count.
    if (field !== undefined && wireType !== field.wireType && !(field.hasEntries && wireType === LENGTH_DELIMITED))
      throw new RangeError(`the field ${field.name} has the invalid wire type ${wireType}`)
    if (field === undefined || wireType !== LENGTH_DELIMITED) {
      reader.skipType(wireType)
      continue
    }
    const length = reader.uint32()
    if (field.nested !== null) {
      measure(field.nested, reader, reader.pos + length, total)
      continue
    }
    reader.skip(length)
    if (!field.isBytes) total.bytes += length
  }
}

function layoutOf(type: Type): Map<number, FieldLayout> {
  return new Map(type.fieldsArray.map((field) => [field.id, fieldLayoutOf(field)]))
}

function fieldLayoutOf({ name, type, resolvedType, repeated, map, bytes }: Field): FieldLayout {
  const { Enum, Type, types } = protobuf()
  const scalar = resolvedType instanceof Enum ? 'int32' : type
  return {
    name,
    wireType: map ? LENGTH_DELIMITED : (types.basic[scalar as keyof typeof types.basic] ?? LENGTH_DELIMITED),
    hasEntries: repeated || map,
    nested: resolvedType instanceof Type && !map ? resolvedType : null,
    isBytes: bytes,
  }
}
