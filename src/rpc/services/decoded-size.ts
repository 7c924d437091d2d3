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
  for (let fields = 1; reader.pos < end; fields++) {
    if (fields > fieldsMax) throw new RangeError(`it has more than ${fieldsMax} fields and list entries`)
    const tag = reader.uint32()
    const wireType = tag & 7
    const field = type.fieldsById[tag >>> 3]
    if (field === undefined || field.repeated || field.map) {
      if (++total.entries > total.entriesMax)
        throw new RangeError(`it has more than ${total.entriesMax} list entries in total: split the request`)
      total.bytes += FIELD_BYTES
    }
    // The decoder reads a field by its declared type, so another wire type could hide entries from this count.
    if (field !== undefined && !hasWireType(field, wireType))
      throw new RangeError(`the field ${field.name} has the invalid wire type ${wireType}`)
    if (field === undefined || wireType !== LENGTH_DELIMITED) {
      reader.skipType(wireType)
      continue
    }
    const length = reader.uint32()
    if (field.resolvedType instanceof protobuf().Type && !field.map) {
      measure(field.resolvedType, reader, reader.pos + length, total)
      continue
    }
    reader.skip(length)
    if (!field.bytes) total.bytes += length
  }
}

function hasWireType(field: Field, wireType: number): boolean {
  // Any list may be packed.
  if (field.map || (field.repeated && wireType === LENGTH_DELIMITED)) return wireType === LENGTH_DELIMITED
  const { Enum, types } = protobuf()
  const scalar = field.resolvedType instanceof Enum ? 'int32' : field.type
  return wireType === (types.basic[scalar as keyof typeof types.basic] ?? LENGTH_DELIMITED)
}
