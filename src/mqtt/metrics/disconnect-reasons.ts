import type { EventDetail } from '../../events/index.ts'
import { REASON } from '../codec/index.ts'

type Refused = EventDetail<'client.refused'>['reason']
type Ended = EventDetail<'client.disconnected'>['reason']

/**
 * Maps MQTT 5 reason codes to the reasons reported in both the `client.refused` and the `client.disconnected` event.
 */
const COMMON = [
  [REASON.UNSPECIFIED_ERROR, 'connection-lost'],
  [REASON.MALFORMED_PACKET, 'malformed'],
  [REASON.PROTOCOL_ERROR, 'protocol-error'],
  [REASON.NOT_AUTHORIZED, 'not-authorized'],
  [REASON.SERVER_UNAVAILABLE, 'unavailable'],
  [REASON.SERVER_BUSY, 'server-busy'],
  [REASON.BANNED, 'banned'],
  [REASON.SERVER_SHUTTING_DOWN, 'stopping'],
  [REASON.SESSION_TAKEN_OVER, 'taken-over'],
  [REASON.PACKET_TOO_LARGE, 'packet-too-large'],
  [REASON.QUOTA_EXCEEDED, 'quota'],
  [REASON.ADMINISTRATIVE_ACTION, 'kicked'],
  [REASON.RETAIN_NOT_SUPPORTED, 'unsupported'],
  [REASON.QOS_NOT_SUPPORTED, 'unsupported'],
  [REASON.USE_ANOTHER_SERVER, 'redirected'],
  [REASON.SERVER_MOVED, 'redirected'],
] as const

const REFUSED: ReadonlyMap<number, Refused> = new Map<number, Refused>([
  ...COMMON,
  [REASON.SUCCESS, 'connection-lost'],
  [REASON.UNSUPPORTED_PROTOCOL_VERSION, 'protocol-version'],
  [REASON.CLIENT_IDENTIFIER_NOT_VALID, 'client-id'],
  [REASON.BAD_USER_NAME_OR_PASSWORD, 'bad-credentials'],
  [REASON.BAD_AUTHENTICATION_METHOD, 'auth-method'],
  [REASON.KEEP_ALIVE_TIMEOUT, 'timeout'],
  [REASON.CONNECTION_RATE_EXCEEDED, 'quota'],
  // When a CONNECT is refused for an invalid topic name or payload format, its will must be the cause. A CONNECT has no
  // other topic or payload.
  [REASON.TOPIC_NAME_INVALID, 'will-invalid'],
  [REASON.PAYLOAD_FORMAT_INVALID, 'will-invalid'],
])

const ENDED: ReadonlyMap<number, Ended> = new Map<number, Ended>([
  ...COMMON,
  [REASON.SUCCESS, 'by-client'],
  [REASON.DISCONNECT_WITH_WILL, 'by-client'],
  [REASON.BAD_USER_NAME_OR_PASSWORD, 'auth-failed'],
  [REASON.BAD_AUTHENTICATION_METHOD, 'auth-failed'],
  [REASON.KEEP_ALIVE_TIMEOUT, 'keep-alive'],
  [REASON.TOPIC_FILTER_INVALID, 'filter-invalid'],
  [REASON.TOPIC_NAME_INVALID, 'topic-invalid'],
  [REASON.RECEIVE_MAXIMUM_EXCEEDED, 'receive-maximum'],
  [REASON.TOPIC_ALIAS_INVALID, 'topic-alias'],
  [REASON.MESSAGE_RATE_TOO_HIGH, 'rate'],
  [REASON.PAYLOAD_FORMAT_INVALID, 'payload-format'],
  [REASON.MAXIMUM_CONNECT_TIME, 'auth-expired'],
])

export const REFUSAL_REASONS: readonly Refused[] = [...REFUSED.values(), 'internal']
export const DISCONNECT_REASONS: readonly Ended[] = [...ENDED.values(), 'internal']

/** Why a connection ended before its CONNECT was accepted. */
export function refusalEventReason(reasonCode: number): Refused {
  return REFUSED.get(reasonCode) ?? 'internal'
}

/** Why an accepted connection ended. */
export function disconnectEventReason(reasonCode: number): Ended {
  return ENDED.get(reasonCode) ?? 'internal'
}
