import { fromJSON, type PackageDefinition, type ServiceDefinition } from '@grpc/proto-loader'
import { BrokerError, errorMessage } from '../../base/errors.ts'
import { decodedBytesOf, type EntryLimits } from '../services/decoded-size.ts'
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

const REQUEST_LIMITS: EntryLimits = {
  // Ten times the longest list that a method accepts, so that a list which is a little too long gets the method's own error.
  fieldsMax: 10_000,
  // This equals the values of a JSON body, which a node may forward.
  entriesMax: 100_000,
}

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
      const decodedBytes = validated(() => decodedBytesOf(types.request, bytes, REQUEST_LIMITS))
      charge?.(decodedBytes)
      return validated(() => withDefaults(types.request, definition.requestDeserialize(bytes)))
    },
    encodeResponse: definition.responseSerialize,
    decodeResponse: (bytes) => withDefaults(types.response, definition.responseDeserialize(bytes), 'default'),
  }
}
