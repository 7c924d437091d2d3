import type { DeviceSecret } from '../auth/device-secrets.ts'
import { InterruptedImport } from '../auth/device-secrets.ts'
import { BrokerError, type ErrorCode, UnfinishedError } from '../base/errors.ts'
import { VersionConflict } from '../base/version-check.ts'
import { TenantInactive } from '../domain/refusals.ts'
import { InvalidRule, type RuleProblem } from '../rules/contract.ts'

/** Error codes that only the HTTP layer produces. */
type HttpCode =
  | 'BODY_TOO_LARGE'
  | 'BODY_TYPE_UNKNOWN'
  | 'HEADERS_TOO_LARGE'
  | 'INTERNAL'
  | 'METHOD_NOT_ALLOWED'
  | 'NO_REPLY'
  | 'TOKEN_NEEDED'
  | 'TOO_MANY_GUESSES'

export type ProblemCode = ErrorCode | HttpCode

/** The HTTP status and title for each error code. */
export const PROBLEMS: Readonly<Record<ProblemCode, { status: number; title: string }>> = {
  INVALID_ARGUMENT: { status: 400, title: 'Invalid request' },
  CONFIG_INVALID: { status: 400, title: 'Invalid configuration value' },
  TOKEN_NEEDED: { status: 401, title: 'Missing or invalid token' },
  NOT_AUTHORIZED: { status: 403, title: 'Permission denied' },
  NOT_FOUND: { status: 404, title: 'Not found' },
  METHOD_NOT_ALLOWED: { status: 405, title: 'Method not allowed' },
  CONFLICT: { status: 409, title: 'The request conflicts with the current state of the resource' },
  NOT_LEADER: { status: 409, title: 'The range leader has changed' },
  EPOCH_MISMATCH: { status: 409, title: "The range's boundaries or replicas changed during the request" },
  BODY_TOO_LARGE: { status: 413, title: 'Request body too large' },
  BODY_TYPE_UNKNOWN: { status: 415, title: 'Unsupported content type' },
  QUOTA_EXCEEDED: { status: 429, title: 'Quota exceeded' },
  TOO_MANY_GUESSES: { status: 429, title: 'Too many invalid tokens from this address' },
  HEADERS_TOO_LARGE: { status: 431, title: 'URL and headers too large' },
  INTERNAL: { status: 500, title: 'Internal error' },
  PLUGIN_FAILED: { status: 502, title: 'A plugin failed' },
  CANCELLED: { status: 503, title: 'The operation was cancelled' },
  CLOSED: { status: 503, title: 'A component that the request needs has shut down' },
  NO_QUORUM: { status: 503, title: 'The range has no quorum' },
  OVERLOADED: { status: 503, title: 'The node is overloaded' },
  RANGE_HALTED: { status: 503, title: "The range has halted after an error: see the node's log" },
  RANGE_NOT_FOUND: { status: 503, title: 'This node does not know yet which range holds the data' },
  REPLICA_GONE: { status: 503, title: 'The replica that holds the data was moved or removed' },
  SEQUENCE_GAP: { status: 503, title: 'A write arrived out of order and was not applied' },
  STORAGE_FAILED: { status: 503, title: 'Storage failure' },
  UNAVAILABLE: { status: 503, title: 'Temporarily unavailable' },
  NO_REPLY: { status: 504, title: 'The command was published, but no reply arrived in time' },
  TIMEOUT: { status: 504, title: 'The operation timed out' },
}

export const PROBLEM_TYPE = 'application/problem+json'

/** The body of an HTTP error response. Source: RFC 9457, Problem Details for HTTP APIs. */
export interface Problem {
  /** A link to the error code's entry in the API documentation. */
  type: string
  title: string
  status: number
  /** What failed and how to fix it. */
  detail: string
  /** The stable, machine-readable error code. */
  code: ProblemCode
  /** Where the mistake is, if the request had an invalid rule. */
  mistake?: RuleProblem
  /** The generated secrets that an import may have stored before it failed. */
  secrets?: DeviceSecret[]
  /** Set if the request was refused for the state of its tenant. */
  tenantState?: TenantInactive['state']
  /** Set if the request's `version` is outdated. */
  currentVersion?: number
  /** Set if the request has made progress, and continues when it is repeated. */
  unfinished?: true
}

export function problemOf(code: ProblemCode, detail: string): Problem {
  return { type: `/api/docs#${code}`, ...PROBLEMS[code], detail, code }
}

/** An error of the HTTP layer itself, with a code that BrokerError does not have. */
export class HttpError extends Error {
  override name = 'HttpError'
  readonly code: HttpCode

  constructor(code: HttpCode, message: string) {
    super(message)
    this.code = code
  }
}

/** Maps Fastify's error codes to problem codes. Its other 4xx errors become INVALID_ARGUMENT. */
const HTTP_FAILURES: Readonly<Record<string, ProblemCode>> = {
  FST_ERR_CTP_BODY_TOO_LARGE: 'BODY_TOO_LARGE',
  FST_ERR_CTP_INVALID_MEDIA_TYPE: 'BODY_TYPE_UNKNOWN',
}

/**
 * Converts an error to an RFC 9457 problem response. Returns null for an unexpected error, whose details must not reach
 * the caller.
 */
export function problemOfError(error: unknown): Problem | null {
  if (error instanceof InvalidRule) return { ...problemOf(error.code, error.message), mistake: error.detail }
  if (error instanceof InterruptedImport) return { ...problemOf(error.code, error.message), secrets: error.secrets }
  if (error instanceof TenantInactive) return { ...problemOf(error.code, error.message), tenantState: error.state }
  if (error instanceof VersionConflict)
    return { ...problemOf(error.code, error.message), currentVersion: error.currentVersion }
  if (error instanceof UnfinishedError) return { ...problemOf(error.code, error.message), unfinished: true }
  if (error instanceof BrokerError || error instanceof HttpError) return problemOf(error.code, error.message)
  const { code = '', message, statusCode = 500 } = error as Error & { code?: string; statusCode?: number }
  if (statusCode < 400 || statusCode > 499) return null
  return problemOf(HTTP_FAILURES[code] ?? 'INVALID_ARGUMENT', message)
}
