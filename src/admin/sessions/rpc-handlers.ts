import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import { compareUtf8 } from '../../base/top-k.ts'
import type {
  AdminSubscription,
  OpenPage,
  OpenSession,
  OpenSessions,
  RedirectTarget,
  Subscribed,
  TenantPage,
} from '../../mqtt/index.ts'
import type { AdminRequest, AdminRpc } from '../../rpc/admin-rpc.ts'

/** Maximum sessions or subscriptions per page. */
export const PAGE_MAX = 1_000

/** Requests between nodes about their connected clients. */
export type SessionRpcRequest =
  | { ask: 'tenants'; after: string; limit: number }
  | { ask: 'sessions'; tenant: TenantId; after: string; prefix: string; limit: number }
  | { ask: 'session'; tenant: TenantId; client: string }
  | { ask: 'session-end'; tenant: TenantId; client: string; elsewhere: RedirectTarget | null }
  | { ask: 'session-filters'; tenant: TenantId; client: string; after: string; limit: number }
  | { ask: 'session-subscribe'; tenant: TenantId; client: string; wish: AdminSubscription }
  | { ask: 'subscribers'; tenant: TenantId; filters: string[]; limit: number }
  | { ask: 'session-unsubscribe'; tenant: TenantId; client: string; filter: string }

/**
 * The response type of each session request between nodes. A null field means that the client is not connected to the
 * queried node.
 */
export interface SessionRpcResponses {
  tenants: TenantPage
  sessions: OpenPage
  session: { session: OpenSession | null }
  'session-end': { ended: boolean }
  'session-filters': { page: FilterPage | null }
  'session-subscribe': { reasonCode: number | null }
  /** The local subscribers of each requested topic filter, in request order. */
  subscribers: { subscribers: { total: number; clients: string[] }[] }
  'session-unsubscribe': { existed: boolean | null }
}

export interface FilterPage {
  subscriptions: Subscribed[]
  next: string | null
}

/** Registers this node's handlers for session requests. `sessions` is null if the node serves no MQTT clients. */
export function handleSessionRequests(control: AdminRpc, sessions: OpenSessions | null): void {
  const on = <RequestType extends SessionRpcRequest['ask']>(
    ask: RequestType,
    handler: (
      request: Extract<SessionRpcRequest, { ask: RequestType }>,
      sessions: OpenSessions,
    ) => Reply<SessionRpcResponses[RequestType]>,
  ) => {
    control.handle(ask, (request) => {
      if (sessions === null)
        throw new BrokerError('INVALID_ARGUMENT', 'Cannot query sessions: this node serves no MQTT clients')
      return handler(validated(request) as Extract<SessionRpcRequest, { ask: RequestType }>, sessions)
    })
  }
  on('tenants', (page, open) => open.tenants(page))
  on('sessions', ({ tenant, ...page }, open) => open.page(tenant, page))
  on('session', ({ tenant, client }, open) => ({ session: open.find(tenant, client) }))
  on('session-end', async ({ tenant, client, elsewhere }, open) => ({
    ended: await open.end(tenant, client, elsewhere),
  }))
  on('session-filters', ({ tenant, client, after, limit }, open) => {
    const subscriptions = open.subscriptions(tenant, client)
    return { page: subscriptions === null ? null : pageOfFilters(subscriptions, after, limit) }
  })
  on('session-subscribe', async ({ tenant, client, wish: subscription }, open) => ({
    reasonCode: await open.subscribe(tenant, client, subscription),
  }))
  on('subscribers', ({ tenant, filters, limit }, open) => ({
    subscribers: filters.map((filter) => open.subscribers(tenant, filter, limit)),
  }))
  on('session-unsubscribe', async ({ tenant, client, filter }, open) => ({
    existed: await open.unsubscribe(tenant, client, filter),
  }))
}

type Reply<Response> = Response | Promise<Response>

/** Returns one page of a client's subscriptions, sorted by filter. */
export function pageOfFilters(subscriptions: readonly Subscribed[], after: string, limit: number): FilterPage {
  const remaining = subscriptions.filter(({ filter }) => compareUtf8(filter, after) > 0)
  remaining.sort((a, b) => compareUtf8(a.filter, b.filter))
  const page = remaining.slice(0, limit).map(({ filter, options }) => ({ filter, options }))
  return { subscriptions: page, next: remaining.length > limit ? page.at(-1)!.filter : null }
}

/** Validates the fields of another node's request that could cause harm: the strings and the page size. */
function validated(request: AdminRequest): AdminRequest {
  const { tenant = '', client = '', after = '', prefix = '', filter = '', limit = 1 } = request
  const texts = [tenant, client, after, prefix, filter].every((text) => typeof text === 'string')
  const validLimit = Number.isInteger(limit) && (limit as number) >= 1 && (limit as number) <= PAGE_MAX
  if (texts && validLimit) return request
  throw new BrokerError(
    'INVALID_ARGUMENT',
    `Another node sent a "${request.ask}" request with an invalid text field or page size`,
  )
}
