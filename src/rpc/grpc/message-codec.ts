import { fromJSON, type PackageDefinition, type ServiceDefinition } from '@grpc/proto-loader'
import type { Field, Reader, Type } from 'protobufjs'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { protobuf } from '../../base/io/libraries.ts'
import type { Method } from '../services/method.ts'
import { schemaOf, typesOf, withDefaults } from '../services/schema.ts'

/** Encodes the messages of one method. Decoded messages have the shape of the generated types. */
export interface MessageCodec {
  encodeRequest(request: object): Buffer
  /**
   * Throws INVALID_ARGUMENT if the bytes are not a valid request.
   * @param charge called before decoding with the memory that the result will need. It may throw.
   */
  decodeRequest(bytes: Buffer, charge?: (decodedBytes: number) => void): object
  encodeResponse(response: object): Buffer
  decodeResponse(bytes: Buffer): object
}

/** Ten times the longest list that a method accepts, so that a list which is a little too long gets the method's own error. */
const REQUEST_FIELDS_MAX = 10_000
/** Maximum list entries and unknown fields at all levels. It equals the values of a JSON body, which a node may forward. */
const REQUEST_ENTRIES_MAX = 100_000
/** The memory of a decoded message and of each of its fields. An empty message has two bytes on the wire. */
const OBJECT_BYTES = 32
const FIELD_BYTES = 24
const LENGTH_DELIMITED = 2

const packages = new Map<string, PackageDefinition>()

/**
 * Returns the protobuf codec for a gRPC method. This module is imported on the first remote call, so that it does not
 * slow down start-up.
 */
export function codecOf(method: Method): MessageCodec {
  const { file, service, name } = method
  if (!packages.has(file)) packages.set(file, fromJSON(schemaOf(file).toJSON(), { longs: Number, enums: String }))
  const definition = (packages.get(file)![service] as ServiceDefinition)[name]!
  const types = typesOf(method)
  const validated = <Result>(read: () => Result): Result => {
    try {
      return read()
    } catch (cause) {
      throw new BrokerError('INVALID_ARGUMENT', `Invalid ${types.request.name}: ${errorMessage(cause)}`, { cause })
    }
  }
  return {
    encodeRequest: definition.requestSerialize,
    decodeRequest(bytes, charge) {
      const decodedBytes = validated(() => measureRequest(types.request, bytes))
      charge?.(decodedBytes)
      return validated(() => withDefaults(types.request, definition.requestDeserialize(bytes)))
    },
    encodeResponse: definition.responseSerialize,
    decodeResponse: (bytes) => withDefaults(types.response, definition.responseDeserialize(bytes), 'default'),
  }
}

/** Returns the memory that a request will need once it is decoded. Throws if it is malformed or has too many entries. */
function measureRequest(type: Type, bytes: Buffer): number {
  const total = { bytes: 0, entries: 0 }
  measure(type, protobuf().Reader.create(bytes), bytes.length, total, REQUEST_FIELDS_MAX)
  return total.bytes
}

/** Adds the message that ends at `end` to `total`. Bytes fields are views of the request, and cost no memory. */
function measure(
  type: Type,
  reader: Reader,
  end: number,
  total: { bytes: number; entries: number },
  fieldsMax = Infinity,
): void {
  total.bytes += OBJECT_BYTES + FIELD_BYTES * type.fieldsArray.length
  for (let fields = 1; reader.pos < end; fields++) {
    if (fields > fieldsMax) throw new RangeError(`it has more than ${fieldsMax} fields and list entries`)
    const tag = reader.uint32()
    const wireType = tag & 7
    const field = type.fieldsById[tag >>> 3]
    if (field === undefined || field.repeated || field.map) {
      if (++total.entries > REQUEST_ENTRIES_MAX)
        throw new RangeError(`it has more than ${REQUEST_ENTRIES_MAX} list entries in total: split the request`)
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
