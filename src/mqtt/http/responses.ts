import { STATUS_CODES } from 'node:http'
import { BrokerError, isTemporary } from '../../base/errors.ts'
import { type Message, NO_BYTES, NO_EXPIRY, remainingExpirySeconds } from '../../domain/message.ts'
import { decodeForwarded, REASON, reasonName } from '../codec/index.ts'
import type { Refusal } from '../session/effects.ts'
import { boundedReason } from '../session/reason-strings.ts'
import { isTemporaryReason } from '../session/refusals.ts'

export interface Response {
  status: number
  headers: Readonly<Record<string, string>>
  body: Uint8Array
}

export const METHODS = 'GET, HEAD, POST, PUT'
export const MESSAGE_HEADERS = 'MQTT-QoS, MQTT-Content-Type, MQTT-Expiry-Seconds, ETag, Accept-Ranges, Content-Range'

/** Every response has these, because it may contain what a client chose. A browser must not run, embed or cache it. */
export const SAFETY_HEADERS = {
  'Cache-Control': 'no-store',
  'Content-Security-Policy': "default-src 'none'; sandbox",
  'Cross-Origin-Resource-Policy': 'same-origin',
  'X-Content-Type-Options': 'nosniff',
} as const

/** The content types that no browser runs. A retained message of any other type is served as plain bytes. */
const INERT_TYPE = /^(?:text\/(?:plain|csv)|application\/(?:json|cbor))(?: *; *charset=[\w-]{1,40})?$/i
const CONTENT_TYPE_CHARS_MAX = 256

/** The status for each MQTT reason code that is not temporary. The rest get 400. */
const STATUS_BY_REASON: Readonly<Record<number, number>> = {
  [REASON.BAD_USER_NAME_OR_PASSWORD]: 401,
  [REASON.BAD_AUTHENTICATION_METHOD]: 401,
  [REASON.NOT_AUTHORIZED]: 403,
  [REASON.BANNED]: 403,
  [REASON.CLIENT_IDENTIFIER_NOT_VALID]: 403,
  [REASON.PACKET_TOO_LARGE]: 413,
  [REASON.PAYLOAD_FORMAT_INVALID]: 422,
  [REASON.MESSAGE_RATE_TOO_HIGH]: 429,
  [REASON.QUOTA_EXCEEDED]: 429,
  [REASON.CONNECTION_RATE_EXCEEDED]: 429,
  [REASON.UNSPECIFIED_ERROR]: 503,
  [REASON.USE_ANOTHER_SERVER]: 503,
  [REASON.SERVER_MOVED]: 503,
}

/** Ends a request with an error status. Its message is sent to the client. */
export class RequestRefused extends Error {
  override name = 'RequestRefused'
  readonly status: number
  /** The reason code that an MQTT 5 client would get, or null if the problem exists only in HTTP. */
  readonly reasonCode: number | null
  /** Further headers of the response. */
  readonly headers: Record<string, string> = {}

  constructor(status: number, message: string, reasonCode: number | null = null) {
    super(message)
    this.status = status
    this.reasonCode = reasonCode
  }
}

/** Converts what an MQTT client would be told. */
export function refusedAs({ reasonCode, reason }: Refusal): RequestRefused {
  const status = isTemporaryReason(reasonCode) ? 503 : (STATUS_BY_REASON[reasonCode] ?? 400)
  return new RequestRefused(status, reason, reasonCode)
}

/** Returns null for an unexpected error, whose details must not reach the client. */
export function refusalOf(error: unknown): RequestRefused | null {
  if (error instanceof RequestRefused) return error
  if (!(error instanceof BrokerError)) return null
  const { reasonCode, message, code } = error
  if (!isTemporary(error)) return refusedAs({ reasonCode, reason: message })
  // The other temporary errors name nodes and ranges.
  const reason = code === 'OVERLOADED' ? 'The broker is overloaded or a queue is full' : 'The broker is unavailable'
  return new RequestRefused(503, `${reason}: retry later`, reasonCode)
}

/** Formats a refusal as an RFC 9457 problem. */
export function problemResponse({ status, message, reasonCode, headers: further }: RequestRefused): Response {
  const headers: Record<string, string> = { 'Content-Type': 'application/problem+json', ...further }
  if (status === 401) headers['WWW-Authenticate'] = 'Basic realm="FlockMQ", charset="UTF-8"'
  if (status === 405) headers.Allow = METHODS
  if (status === 429 || status === 503) headers['Retry-After'] ??= '1'
  const problem = { title: STATUS_CODES[status], status, detail: boundedReason(message) }
  return { status, headers, body: jsonLine(reasonCode === null ? problem : { reasonCode, ...problem }) }
}

export function jsonResponse(value: object): Response {
  return { status: 200, headers: { 'Content-Type': 'application/json' }, body: jsonLine(value) }
}

export function publishedResponse(receivers: number): Response {
  const reasonCode = receivers === 0 ? REASON.NO_MATCHING_SUBSCRIBERS : REASON.SUCCESS
  return jsonResponse({ reasonCode, reason: reasonName(reasonCode) })
}

export function retainedHeaders(message: Message, nowMs: number): Record<string, string> {
  const { contentType } = decodeForwarded(message.properties)
  const isShown = contentType !== undefined && contentType.length <= CONTENT_TYPE_CHARS_MAX
  const headers: Record<string, string> = {
    'Content-Type': isShown && INERT_TYPE.test(contentType) ? contentType : 'application/octet-stream',
    'MQTT-QoS': String(message.qos),
  }
  if (isShown) headers['MQTT-Content-Type'] = contentType.replace(/[^ -~]|%/gu, encodeURIComponent)
  const expirySeconds = remainingExpirySeconds(message, nowMs)
  if (expirySeconds !== NO_EXPIRY) headers['MQTT-Expiry-Seconds'] = String(expirySeconds)
  return headers
}

/** The response to a browser's CORS preflight request. */
export const PREFLIGHT: Response = {
  status: 200,
  headers: {
    Allow: METHODS,
    'Access-Control-Allow-Methods': METHODS,
    'Access-Control-Allow-Headers': 'Authorization, Content-Type, Range, If-Range, If-Match, If-None-Match',
    'Access-Control-Max-Age': '600',
  },
  body: NO_BYTES,
}

function jsonLine(value: object): Buffer {
  return Buffer.from(`${JSON.stringify(value)}\n`)
}
