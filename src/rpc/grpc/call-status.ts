import type { Metadata, StatusObject } from '@grpc/grpc-js'
import { BrokerError, ERRORS, type ErrorCode } from '../../base/errors.ts'
import { errorCodec } from '../peers/error-codec.ts'
import { NotExecutedError } from '../services/transport.ts'
import { grpc, status } from './library.ts'

/** Maximum size of one gRPC response. */
export const RESPONSE_BYTES_MAX = 64 * 1024 * 1024
const DETAILS_CHARS_MAX = 2_000

/** The trailer with the code of a BrokerError, which is more specific than the gRPC status. */
const CODE = 'flockmq-error-code'
/** The trailer with the whole BrokerError as JSON, including its hint. */
const ERROR = 'flockmq-error-bin'
/** The name of the gRPC trailer with which the server reports that it refused a call without reading the request. */
export const REFUSED = 'flockmq-refused'

/**
 * Maps a gRPC status to a broker error code, for calls that failed before reaching a handler or inside grpc-js. Any
 * other status means UNAVAILABLE.
 */
const CODES: Partial<Record<status, ErrorCode>> = {
  [status.CANCELLED]: 'CANCELLED',
  [status.INVALID_ARGUMENT]: 'INVALID_ARGUMENT',
  [status.PERMISSION_DENIED]: 'NOT_AUTHORIZED',
  [status.RESOURCE_EXHAUSTED]: 'QUOTA_EXCEEDED',
}

/** An error that rejects a gRPC call based on its headers, before the request body is read. */
export class Refusal extends Error {
  readonly code: status
  readonly trailers: Readonly<Record<string, string>>

  constructor(code: status, message: string, trailers: Record<string, string> = {}) {
    super(message)
    this.code = code
    this.trailers = trailers
  }
}

/** Converts the failure of a method to its gRPC status. */
export function statusOf(error: unknown): StatusObject {
  const metadata = new (grpc().Metadata)()
  if (!(error instanceof BrokerError)) return { code: status.INTERNAL, details: detailsOf(String(error)), metadata }
  const encoded = Buffer.alloc(errorCodec.bytes(error))
  errorCodec.write(encoded, 0, error)
  metadata.set(CODE, error.code)
  metadata.set(ERROR, encoded)
  return { code: ERRORS[error.code].grpc, details: detailsOf(error.message), metadata }
}

/** Converts the status of a failed call to the node `name` back to a BrokerError. */
export function errorOf({ code, details, metadata }: StatusObject, name: string): BrokerError {
  const [encoded] = metadata.get(ERROR)
  if (encoded instanceof Buffer) return errorCodec.read(encoded)
  if (isRefusal(metadata)) return new NotExecutedError(`Node ${name} refused the call: ${details}`)
  // Leave `details` out of a timeout error, because it holds only internal timings of grpc-js.
  if (code === status.DEADLINE_EXCEEDED) return new BrokerError('TIMEOUT', `Node ${name} did not respond in time`)
  return new BrokerError(CODES[code] ?? 'UNAVAILABLE', `The call to node ${name} failed: ${details}`)
}

export function isRefusal(metadata: Metadata): boolean {
  return metadata.get(REFUSED).length > 0
}

/** Shortens a status message, and replaces lone surrogates, on which its percent-encoding would throw. */
export function detailsOf(message: string): string {
  return Buffer.from(message.slice(0, DETAILS_CHARS_MAX)).toString()
}

/** Ends a streaming gRPC call with an error status. */
export function failStream(call: NodeJS.EventEmitter, code: status, details: string): void {
  call.emit('error', { code, details })
}
