import type { IncomingMessage } from 'node:http'
import type { TenantId } from '../../domain/ids.ts'
import type { EventBus, EventDetail } from '../../events/index.ts'
import { REASON } from '../codec/index.ts'
import type { ConnectionInfo } from '../listener/index.ts'
import { boundedReason } from '../session/reason-strings.ts'
import { percentDecoded } from './query.ts'
import { splitUrl } from './request.ts'
import type { RequestRefused } from './responses.ts'

/** Who sent a refused request, as far as that is known. */
export interface Sender {
  readonly socket: ConnectionInfo
  /** Empty unless the request has logged in. */
  readonly tenant: TenantId
  readonly claimedTenant: string
  readonly user: string
  readonly clientId: string
}

/** The statuses that are reported. Rules (422) and rates (429) have their own events, and 404 and 412 are routine. */
const REASONS: Readonly<Record<number, EventDetail<'http.refused'>['reason']>> = {
  400: 'malformed',
  401: 'malformed',
  403: 'origin',
  405: 'unsupported',
  408: 'timeout',
  411: 'malformed',
  413: 'too-large',
  415: 'unsupported',
  416: 'malformed',
  431: 'too-large',
  503: 'unavailable',
}

/**
 * Emits `http.refused`. The event has neither the query nor a header, because those may hold credentials.
 * @param request null if its headers could not be read
 */
export function reportRefusal(
  events: EventBus,
  { status, reasonCode, message }: RequestRefused,
  request: IncomingMessage | null,
  senderOf: () => Sender,
): void {
  const reason = REASONS[status]
  // Logins and permissions have the events of MQTT.
  const isDenied = (status === 401 || status === 403) && reasonCode !== null
  if (reason === undefined || isDenied || !events.enabled('http.refused')) return
  const path = splitUrl(request?.url)?.path ?? ''
  const isHealthCheck = status === 503 && path === ''
  if (isHealthCheck) return
  const { socket, tenant, claimedTenant, user, clientId } = senderOf()
  events.report('http.refused', tenant, clientId, reasonCode ?? REASON.UNSPECIFIED_ERROR, {
    reason,
    status,
    method: request?.method ?? '',
    topic: withoutParameters(percentDecoded(path).toString()),
    address: socket.remoteAddress,
    listener: socket.listener,
    user,
    // Unreadable input names no tenant, so the default tenant must not see its address.
    claimedTenant: request === null ? '' : claimedTenant,
    message: boundedReason(message),
  })
}

/** Cuts off a query that has become part of the path, because its `?` was encoded or mistyped. */
function withoutParameters(path: string): string {
  return path.includes('=') ? path.split(/[?&;#]/, 1)[0]! : path
}
