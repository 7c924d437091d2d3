/**
 * The one table of expected failures. Each code says whether a retry is safe, and which MQTT reason code and
 * gRPC status a client sees.
 *
 * `retry`: `always` = the command was certainly not applied; `idempotent` = it may have been applied, so only a
 * numbered or idempotent command may be sent again; `never` = the same command would fail again.
 *
 * `temporary`: the cause lies with the broker or a backend, so the same request can succeed later or on another node. A
 * client must never get a response that looks final for such an error.
 */
import { ordinaryPaths } from './text/pinned-paths.ts'
export const ERRORS = {
  NOT_LEADER: { retry: 'always', temporary: true, reason: 0x83, grpc: 9 },
  EPOCH_MISMATCH: { retry: 'always', temporary: true, reason: 0x83, grpc: 9 },
  RANGE_NOT_FOUND: { retry: 'always', temporary: true, reason: 0x83, grpc: 5 },
  REPLICA_GONE: { retry: 'always', temporary: true, reason: 0x83, grpc: 9 },
  SEQUENCE_GAP: { retry: 'always', temporary: true, reason: 0x83, grpc: 9 },
  OVERLOADED: { retry: 'always', temporary: true, reason: 0x97, grpc: 8 },
  NO_QUORUM: { retry: 'idempotent', temporary: true, reason: 0x83, grpc: 14 },
  TIMEOUT: { retry: 'idempotent', temporary: true, reason: 0x83, grpc: 4 },
  UNAVAILABLE: { retry: 'idempotent', temporary: true, reason: 0x88, grpc: 14 },
  CANCELLED: { retry: 'idempotent', temporary: true, reason: 0x83, grpc: 1 },
  CONFLICT: { retry: 'never', temporary: false, reason: 0x8e, grpc: 10 },
  NOT_FOUND: { retry: 'never', temporary: false, reason: 0x83, grpc: 5 },
  QUOTA_EXCEEDED: { retry: 'never', temporary: false, reason: 0x97, grpc: 8 },
  NOT_AUTHORIZED: { retry: 'never', temporary: false, reason: 0x87, grpc: 7 },
  INVALID_ARGUMENT: { retry: 'never', temporary: false, reason: 0x83, grpc: 3 },
  CONFIG_INVALID: { retry: 'never', temporary: false, reason: 0x83, grpc: 3 },
  PLUGIN_FAILED: { retry: 'never', temporary: true, reason: 0x83, grpc: 13 },
  STORAGE_FAILED: { retry: 'never', temporary: true, reason: 0x83, grpc: 15 },
  RANGE_HALTED: { retry: 'never', temporary: true, reason: 0x83, grpc: 13 },
  CLOSED: { retry: 'never', temporary: true, reason: 0x8b, grpc: 14 },
} as const satisfies Record<string, ErrorSpec>

interface ErrorSpec {
  retry: 'always' | 'idempotent' | 'never'
  temporary: boolean
  reason: number
  grpc: number
}

export type ErrorCode = keyof typeof ERRORS

/** An expected failure. Its message states what failed, the values involved, and what to do. */
export class BrokerError extends Error {
  override name = 'BrokerError'
  readonly code: ErrorCode
  /**
   * Data that helps the caller retry, such as the location of the current leader or the range's new boundaries. Null if
   * there is none.
   */
  readonly hint: unknown

  constructor(code: ErrorCode, message: string, options: { cause?: unknown; hint?: unknown } = {}) {
    // Other errors may quote a client's text, which must not reveal where the data directory is.
    const shown = code === 'STORAGE_FAILED' ? ordinaryPaths(message) : message
    super(shown, options.cause === undefined ? undefined : { cause: options.cause })
    this.code = code
    this.hint = options.hint ?? null
  }

  /** MQTT 5 reason code for the client. */
  get reasonCode(): number {
    return ERRORS[this.code].reason
  }
}

/** The request has done one step of a long job. Repeating it continues the job, so the caller should not time out. */
export class UnfinishedError extends BrokerError {
  constructor(message: string) {
    super('UNAVAILABLE', message)
  }
}

export function invalidArgument(message: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', message)
}

/** Whether a client should retry after this error. An unexpected error is not the client's fault, so it counts as temporary. */
export function isTemporary(error: unknown): boolean {
  return !(error instanceof BrokerError) || ERRORS[error.code].temporary
}

/** Returns the message of a caught value, which may not be an Error. */
export function errorMessage(error: unknown): string {
  if (error instanceof BrokerError) return error.message
  return ordinaryPaths(String(error instanceof Error ? error.message : error))
}

/** A rejection handler that turns NOT_FOUND into null and rethrows every other error. */
export function nullIfNotFound(error: unknown): null {
  if (error instanceof BrokerError && error.code === 'NOT_FOUND') return null
  throw error
}
