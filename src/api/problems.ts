import { BrokerError, type ErrorCode } from '../base/errors.ts'

/** What HTTP alone can fail at. */
type HttpCode =
  | 'BODY_TOO_LARGE'
  | 'BODY_TYPE_UNKNOWN'
  | 'HEADERS_TOO_LARGE'
  | 'INTERNAL'
  | 'METHOD_NOT_ALLOWED'
  | 'TOKEN_NEEDED'
  | 'TOO_MANY_GUESSES'

export type ProblemCode = ErrorCode | HttpCode

/** The status of each failure, and what it is in general. */
export const PROBLEMS: Readonly<Record<ProblemCode, { status: number; title: string }>> = {
  INVALID_ARGUMENT: { status: 400, title: 'The request is not as the documentation says' },
  CONFIG_INVALID: { status: 400, title: 'The value is not allowed' },
  TOKEN_NEEDED: { status: 401, title: 'A valid token is needed' },
  NOT_AUTHORIZED: { status: 403, title: 'The token does not allow this' },
  NOT_FOUND: { status: 404, title: 'There is no such thing' },
  METHOD_NOT_ALLOWED: { status: 405, title: 'The path does not know this method' },
  CONFLICT: { status: 409, title: 'It does not fit what is there' },
  NOT_LEADER: { status: 409, title: 'The leader has changed meanwhile' },
  EPOCH_MISMATCH: { status: 409, title: 'The range has changed meanwhile' },
  BODY_TOO_LARGE: { status: 413, title: 'The body is too large' },
  BODY_TYPE_UNKNOWN: { status: 415, title: 'The body is of a type that is not taken here' },
  QUOTA_EXCEEDED: { status: 429, title: 'A quota is used up' },
  TOO_MANY_GUESSES: { status: 429, title: 'Too many wrong tokens came from this address' },
  HEADERS_TOO_LARGE: { status: 431, title: 'Path and headers are too large' },
  INTERNAL: { status: 500, title: 'The node has failed at this' },
  PLUGIN_FAILED: { status: 502, title: 'A plugin has failed' },
  CANCELLED: { status: 503, title: 'It was given up' },
  CLOSED: { status: 503, title: 'What it needs is closed' },
  NO_QUORUM: { status: 503, title: 'Too few replicas answer' },
  OVERLOADED: { status: 503, title: 'The node has too much to do' },
  RANGE_HALTED: { status: 503, title: 'The range is halted' },
  RANGE_NOT_FOUND: { status: 503, title: 'The range is not known on this node yet' },
  REPLICA_GONE: { status: 503, title: 'The replica has moved' },
  SEQUENCE_GAP: { status: 503, title: 'An earlier command is missing' },
  STORAGE_FAILED: { status: 503, title: 'The disk has failed' },
  UNAVAILABLE: { status: 503, title: 'It is not available now' },
  TIMEOUT: { status: 504, title: 'It took too long' },
}

export const PROBLEM_TYPE = 'application/problem+json'

/** Source: RFC 9457, Problem Details for HTTP APIs. */
export interface Problem {
  /** Where the documentation tells of it. */
  type: string
  title: string
  status: number
  /** What failed, and what to do. */
  detail: string
  /** For programs. */
  code: ProblemCode
}

export function problemOf(code: ProblemCode, detail: string): Problem {
  return { type: `/api/docs#${code}`, ...PROBLEMS[code], detail, code }
}

/** A failure that only HTTP knows. */
export class HttpError extends Error {
  override name = 'HttpError'
  readonly code: HttpCode

  constructor(code: HttpCode, message: string) {
    super(message)
    this.code = code
  }
}

/** Fastify's own failures, by its code; others are ours. */
const HTTP_FAILURES: Readonly<Record<string, ProblemCode>> = {
  FST_ERR_CTP_BODY_TOO_LARGE: 'BODY_TOO_LARGE',
  FST_ERR_CTP_INVALID_MEDIA_TYPE: 'BODY_TYPE_UNKNOWN',
}

/** Null: nobody expected this error, and nothing of it is told. */
export function problemOfError(error: unknown): Problem | null {
  if (error instanceof BrokerError || error instanceof HttpError) return problemOf(error.code, error.message)
  const { code = '', message, statusCode = 500 } = error as Error & { code?: string; statusCode?: number }
  if (statusCode < 400 || statusCode > 499) return null
  return problemOf(HTTP_FAILURES[code] ?? 'INVALID_ARGUMENT', message)
}
