import { PAGE_MAX } from '../../admin/sessions/rpc-handlers.ts'
import type { SessionQuery, Sessions } from '../../admin/sessions/sessions.ts'
import type { SessionSubscriptions } from '../../admin/sessions/subscriptions.ts'
import type { TenantLister } from '../../admin/sessions/tenant-list.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import { isValidTopicFilter } from '../../base/topic.ts'
import type { Elsewhere, SubscribeWish } from '../../mqtt/index.ts'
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

const PAGE_DEFAULT = 100

/** The query of a list. */
export const PAGE = {
  after: { type: 'string', description: '`next` of the page before' },
  limit: { type: 'integer', minimum: 1, maximum: PAGE_MAX, default: PAGE_DEFAULT },
} as const
const LIST_QUERY = {
  ...PAGE,
  state: { type: 'string', enum: ['online', 'offline'] },
  prefix: { type: 'string', description: 'what client ids begin with' },
  node: { type: 'string', description: 'name or id of the node that clients are connected to' },
} as const
const END_QUERY = {
  remove: { type: 'boolean', description: 'ends the stored session too, with its queue and subscriptions' },
  reference: { type: 'string', maxLength: 256, description: 'another server, told to MQTT 5 clients (0x9C)' },
  permanent: { type: 'boolean', description: 'the other server is to be used from now on (0x9D)' },
} as const
const WISH: Schema = {
  type: 'object',
  required: ['filter'],
  properties: {
    filter: { type: 'string' },
    qos: { type: 'integer', minimum: 0, maximum: 2, default: 0 },
    noLocal: { type: 'boolean', default: false },
    retainAsPublished: { type: 'boolean', default: false },
    retainHandling: { type: 'integer', minimum: 0, maximum: 2, default: 0, description: '2: no retained messages' },
    subscriptionId: { type: 'integer', minimum: 0, maximum: 268_435_455, default: 0, description: '0 = none' },
  },
}
const EXPIRE: Schema = {
  type: 'object',
  required: ['idleSeconds'],
  properties: {
    idleSeconds: { type: 'integer', minimum: 0, description: 'for so long nobody was connected' },
    after: { type: 'string', description: '`next` of the answer before' },
  },
}

/** What operators see and do of clients, over HTTP. */
export function clientRoutes(sessions: Sessions, subscriptions: SessionSubscriptions): ApiRoute[] {
  const path = '/tenants/:tenant/sessions'
  const one = `${path}/:client`
  const filters = `${one}/subscriptions`
  const tag = 'sessions'
  return [
    {
      ...{ method: 'GET', path, role: 'read', tag, query: LIST_QUERY, result: SESSIONS },
      summary: 'Pages through the sessions of all nodes, connected and stored ones, in the order of their client ids.',
      answer: ({ params, query }) => {
        const { prefix = '', node = null } = query
        const state = (query.state ?? null) as SessionQuery['state']
        if (state === 'offline' && node !== null) throw invalid('node', 'left out: who is offline is at no node')
        return sessions.list(tenantOf(params), { ...pageOf(query), state, prefix, node })
      },
    },
    {
      ...{ method: 'POST', path: `${path}/expire`, role: 'operate', tag, body: EXPIRE, result: EXPIRED },
      summary:
        'Ends stored sessions whose clients have been away for long: some thousand a call, until `next` is null.',
      answer: ({ params, body }) => {
        const { idleSeconds, after = '' } = body as { idleSeconds: number; after?: string }
        return sessions.expire(tenantOf(params), { idleSeconds, after })
      },
    },
    {
      ...{ method: 'GET', path: one, role: 'read', tag, result: SESSION, summary: 'Tells of one session.' },
      answer: ({ params }) => sessions.one(tenantOf(params), params.client!),
    },
    {
      ...{ method: 'DELETE', path: one, role: 'operate', tag, query: END_QUERY, result: ENDED },
      summary: "Ends a client's connection; what is stored of its session stays, unless it is to be removed.",
      answer: ({ params, query }) => {
        const remove = query.remove === 'true'
        return sessions.end(tenantOf(params), params.client!, { remove, elsewhere: elsewhereOf(query) })
      },
    },
    {
      ...{ method: 'GET', path: filters, role: 'read', tag, query: PAGE, result: SUBSCRIPTIONS },
      summary: 'Lists the subscriptions of a client.',
      answer: ({ params, query }) => subscriptions.list(tenantOf(params), params.client!, pageOf(query)),
    },
    {
      ...{ method: 'POST', path: filters, role: 'operate', tag, body: WISH, result: SUBSCRIPTION },
      summary: 'Subscribes a client, connected or not, as if it had asked for it.',
      answer: ({ params, body }) => subscriptions.add(tenantOf(params), params.client!, wishOf(body)),
    },
    {
      ...{ method: 'DELETE', path: filters, role: 'operate', tag, result: UNSUBSCRIBED },
      ...{ query: { filter: { type: 'string' } }, needs: ['filter'] },
      summary: 'Takes a subscription of a client back.',
      answer: ({ params, query }) => subscriptions.remove(tenantOf(params), params.client!, filterOf(query.filter)),
    },
  ]
}

export function tenantsRoute(tenants: TenantLister): ApiRoute {
  return {
    ...{ method: 'GET', path: '/tenants', role: 'read', tag: 'sessions', query: PAGE, result: TENANTS },
    summary:
      'Pages through the tenants that have clients, stored sessions, retained messages or settings of their own.',
    answer: ({ query }) => tenants.list(pageOf(query)),
  }
}

export function tenantOf({ tenant }: ApiRequest['params']): TenantId {
  return tenant as TenantId
}

export function pageOf({ after = '', limit = String(PAGE_DEFAULT) }: ApiRequest['query']) {
  return { after, limit: Number(limit) }
}

function elsewhereOf({ reference, permanent }: ApiRequest['query']): Elsewhere | null {
  if (reference !== undefined) return { reference, permanent: permanent === 'true' }
  if (permanent === 'true') throw invalid('permanent', 'given with "reference"')
  return null
}

function wishOf(body: unknown): SubscribeWish {
  const defaults = { qos: 0, noLocal: false, retainAsPublished: false, retainHandling: 0, subscriptionId: 0 } as const
  const wish = { ...defaults, ...(body as Partial<SubscribeWish>) }
  return { ...wish, filter: filterOf(wish.filter) }
}

function filterOf(filter = ''): string {
  if (isValidTopicFilter(filter)) return filter
  throw invalid('filter', 'a topic filter, such as "a/+/b" or "$share/group/a/#"')
}

export function invalid(name: string, wanted: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `"${name}" must be ${wanted}`)
}
