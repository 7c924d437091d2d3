import { fromJSON, type PackageDefinition, type ServiceDefinition } from '@grpc/proto-loader'
import type { Reader, Type } from 'protobufjs'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { protobuf } from '../../base/io/libraries.ts'
import { checkFieldCount } from '../services/field-count.ts'
import type { Method } from '../services/method.ts'
import { schemaOf, typesOf, withDefaults } from '../services/schema.ts'

/** Encodes the messages of one method. Decoded messages have the shape of the generated types. */
export interface MessageCodec {
  encodeRequest(request: object): Buffer
  /** Throws INVALID_ARGUMENT if the bytes are not a valid request. */
  decodeRequest(bytes: Buffer): object
  /** Returns the memory that the decoded request will need, without decoding it. */
  decodedBytes(bytes: Buffer): number
  encodeResponse(response: object): Buffer
  decodeResponse(bytes: Buffer): object
}

/** Ten times the longest list that a method accepts, so that a list which is a little too long gets the method's own error. */
const REQUEST_FIELDS_MAX = 10_000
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
  return {
    encodeRequest: definition.requestSerialize,
    decodeRequest(bytes) {
      try {
        checkFieldCount(bytes, REQUEST_FIELDS_MAX)
        return withDefaults(types.request, definition.requestDeserialize(bytes))
      } catch (cause) {
        throw new BrokerError('INVALID_ARGUMENT', `Invalid ${types.request.name}: ${errorMessage(cause)}`, { cause })
      }
    },
    decodedBytes(bytes) {
      const total = { bytes: 0 }
      try {
        measure(types.request, protobuf().Reader.create(bytes), bytes.length, total)
      } catch {
        // The decoder gets no further, and reports the error.
      }
      return total.bytes
    },
    encodeResponse: definition.responseSerialize,
    decodeResponse: (bytes) => withDefaults(types.response, definition.responseDeserialize(bytes), 'default'),
  }
}

/** Adds the memory of the message that ends at `end` to `total`. Bytes fields are views of the request, and cost none. */
function measure(type: Type, reader: Reader, end: number, total: { bytes: number }): void {
  total.bytes += OBJECT_BYTES + FIELD_BYTES * type.fieldsArray.length
  while (reader.pos < end) {
    const tag = reader.uint32()
    const field = type.fieldsById[tag >>> 3]
    if (field === undefined || field.repeated || field.map) total.bytes += FIELD_BYTES
    if (field === undefined || (tag & 7) !== LENGTH_DELIMITED) {
      reader.skipType(tag & 7)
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
