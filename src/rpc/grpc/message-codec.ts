import { fromJSON, type PackageDefinition, type ServiceDefinition } from '@grpc/proto-loader'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { checkFieldCount } from '../services/field-count.ts'
import type { Method } from '../services/method.ts'
import { schemaOf, typesOf, withDefaults } from '../services/schema.ts'

/** Encodes the messages of one method. Decoded messages have the shape of the generated types. */
export interface MessageCodec {
  encodeRequest(request: object): Buffer
  /** Throws INVALID_ARGUMENT if the bytes are not a valid request. */
  decodeRequest(bytes: Buffer): object
  encodeResponse(response: object): Buffer
  decodeResponse(bytes: Buffer): object
}

/** Ten times the longest list that a method accepts, so that a list which is a little too long gets the method's own error. */
const REQUEST_FIELDS_MAX = 10_000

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
    encodeResponse: definition.responseSerialize,
    decodeResponse: (bytes) => withDefaults(types.response, definition.responseDeserialize(bytes), 'default'),
  }
}
