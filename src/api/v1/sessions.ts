import type { SessionAdmin, SessionQuery } from '../../admin/sessions/sessions.ts'
import type { SessionSubscriptions } from '../../admin/sessions/subscriptions.ts'
import type { TenantLister } from '../../admin/sessions/tenant-list.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import { isValidTopicFilter } from '../../base/topic.ts'
import type { AdminSubscription, RedirectTarget } from '../../mqtt/index.ts'
import { PAGE_DEFAULT, PAGE_MAX } from '../../mqtt/paging.ts'
import type { ApiRequest, ApiRoute, Schema } from '../index.ts'
import {
  ENDED,
  EXPIRED,
  SESSION,
  SESSIONS,
  SUBSCRIPTION,
  SUBSCRIPTIONS,
  TENANTS,
  UNSUBSCRIBED,
} from './session-schemas.ts'

/** The query parameters for paging. */
export const PAGE = {
  after: { type: 'string', description: 'To get the next page, pass the `next` cursor from the previous page.' },
  limit: { type: 'integer', minimum: 1, maximum: PAGE_MAX, default: PAGE_DEFAULT },
} as const
const LIST_QUERY = {
  ...PAGE,
  state: { type: 'string', enum: ['online', 'offline'] },
  prefix: { type: 'string', description: 'Only client ids that start with this prefix.' },
  node: { type: 'string', description: 'Only clients connected to this node (name or id).' },
} as const
const END_QUERY = {
  remove: { type: 'boolean', description: 'Also delete the persistent session, with its queue and subscriptions.' },
  reference: {
    type: 'string',
    maxLength: 256,
    description: 'Server Reference to send to an MQTT 5 client, with reason code 0x9C (Use another server).',
  },
  permanent: {
    type: 'boolean',
    description:
      'Redirect the client permanently, with reason code 0x9D (Server moved) instead of 0x9C (Use another server).',
  },
} as const
const SUBSCRIBE_BODY: Schema = {
  type: 'object',
  required: ['filter'],
  properties: {
    filter: { type: 'string' },
    qos: { type: 'integer', minimum: 0, maximum: 2, default: 0 },
    noLocal: { type: 'boolean', default: false },
    retainAsPublished: { type: 'boolean', default: false },
    retainHandling: {
      type: 'integer',
      minimum: 0,
      maximum: 2,
      default: 0,
      description: 'MQTT 5 Retain Handling option. 2 sends no retained messages.',
    },
    subscriptionId: { type: 'integer', minimum: 0, maximum: 268_435_455, default: 0, description: '0 means none.' },
  },
}
const EXPIRE: Schema = {
  type: 'object',
  required: ['idleSeconds'],
  properties: {
    idleSeconds: {
      type: 'integer',
      minimum: 0,
      description: 'Delete only sessions whose client has been offline for at least this many seconds.',
    },
    after: { type: 'string', description: 'To continue, pass the `next` cursor from the previous response.' },
  },
}

/** Routes for sessions and their subscriptions. */
export function clientRoutes(sessions: SessionAdmin, subscriptions: SessionSubscriptions): ApiRoute[] {
  const path = '/tenants/:tenant/sessions'
  const one = `${path}/:client`
  const filters = `${one}/subscriptions`
  const tag = 'sessions'
  return [
    {
      method: 'GET',
      path,
      role: 'read',
      tag,
      query: LIST_QUERY,
      result: SESSIONS,
      summary: "List a tenant's online and offline sessions, ordered by client id.",
      handle: ({ params, query }) => {
        const { prefix = '', node = null } = query
        const state = (query.state ?? null) as SessionQuery['state']
        if (state === 'offline' && node !== null)
          throw invalid('node', 'omitted with state=offline, because offline clients have no node')
        return sessions.list(tenantOf(params), { ...pageOf(query), state, prefix, node })
      },
    },
    {
      method: 'POST',
      path: `${path}/expire`,
      role: 'operate',
      tag,
      body: EXPIRE,
      result: EXPIRED,
      summary:
        'Delete persistent sessions that have been offline for a given time. Repeat with `after` set to the returned `next` until that is null.',
      handle: ({ params, body }) => {
        const { idleSeconds, after = '' } = body as { idleSeconds: number; after?: string }
        return sessions.expire(tenantOf(params), { idleSeconds, after })
      },
    },
    {
      method: 'GET',
      path: one,
      role: 'read',
      tag,
      result: SESSION,
      summary: 'Show one session.',
      handle: ({ params }) => sessions.one(tenantOf(params), params.client!),
    },
    {
      method: 'DELETE',
      path: one,
      role: 'operate',
      tag,
      query: END_QUERY,
      result: ENDED,
      summary: 'Disconnect a client. With `remove=true`, also delete its persistent session.',
      handle: ({ params, query }) => {
        const remove = query.remove === 'true'
        return sessions.end(tenantOf(params), params.client!, { remove, redirect: parseRedirect(query) })
      },
    },
    {
      method: 'GET',
      path: filters,
      role: 'read',
      tag,
      query: PAGE,
      result: SUBSCRIPTIONS,
      summary: 'List the subscriptions of a client.',
      handle: ({ params, query }) => subscriptions.list(tenantOf(params), params.client!, pageOf(query)),
    },
    {
      method: 'POST',
      path: filters,
      role: 'operate',
      tag,
      body: SUBSCRIBE_BODY,
      result: SUBSCRIPTION,
      summary: 'Add a subscription to an online or offline session, as if the client had sent SUBSCRIBE.',
      handle: ({ params, body }) => subscriptions.add(tenantOf(params), params.client!, parseSubscribe(body)),
    },
    {
      method: 'DELETE',
      path: filters,
      role: 'operate',
      tag,
      result: UNSUBSCRIBED,
      query: { filter: { type: 'string' } },
      needs: ['filter'],
      summary: 'Remove a subscription from a session.',
      handle: ({ params, query }) => subscriptions.remove(tenantOf(params), params.client!, filterOf(query.filter)),
    },
  ]
}

export function tenantsRoute(tenants: TenantLister): ApiRoute {
  return {
    method: 'GET',
    path: '/tenants',
    role: 'read',
    tag: 'sessions',
    query: PAGE,
    result: TENANTS,
    summary: 'List the tenants that have clients, persistent sessions, retained messages or their own settings.',
    handle: ({ query }) => tenants.list(pageOf(query)),
  }
}

export function tenantOf({ tenant }: ApiRequest['params']): TenantId {
  return tenant as TenantId
}

export function pageOf({ after = '', limit = String(PAGE_DEFAULT) }: ApiRequest['query']) {
  return { after, limit: Number(limit) }
}

function parseRedirect({ reference, permanent }: ApiRequest['query']): RedirectTarget | null {
  if (reference !== undefined) return { reference, permanent: permanent === 'true' }
  if (permanent === 'true') throw invalid('permanent', 'given with "reference"')
  return null
}

function parseSubscribe(body: unknown): AdminSubscription {
  const defaults = { qos: 0, noLocal: false, retainAsPublished: false, retainHandling: 0, subscriptionId: 0 } as const
  const subscription = { ...defaults, ...(body as Partial<AdminSubscription>) }
  return { ...subscription, filter: filterOf(subscription.filter) }
}

function filterOf(filter = ''): string {
  if (isValidTopicFilter(filter)) return filter
  throw invalid('filter', 'a topic filter, such as "a/+/b" or "$share/group/a/#"')
}

export function invalid(name: string, wanted: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `Invalid request: "${name}" must be ${wanted}`)
}
