import { Type } from '@sinclair/typebox'
import { type QueryOf, route } from '../../api/define-route.ts'
import { PAGE, pageOf } from '../../api/paging.ts'
import { choice, field, object, refine } from '../../api/schema.ts'
import { invalidParameter } from '../../api/validation.ts'
import { isValidTopicFilter } from '../../domain/topic.ts'
import type { RedirectTarget } from '../../mqtt/index.ts'
import { ENDED, EXPIRED, SESSION, SESSIONS, SUBSCRIPTION, SUBSCRIPTIONS, UNSUBSCRIBED } from './schemas.ts'
import type { SessionAdmin } from './sessions.ts'
import type { SessionSubscriptions } from './subscriptions.ts'

const LIST_QUERY = {
  ...PAGE,
  state: choice(['online', 'offline'], { type: 'string' }),
  prefix: field('string', 'Only client ids that start with this prefix.'),
  node: field('string', 'Only clients connected to this node (name or id).'),
}
const END_QUERY = {
  remove: field('boolean', 'Also delete the persistent session, with its queue and subscriptions.'),
  reference: Type.String({
    maxLength: 256,
    description: 'Server Reference to send to an MQTT 5 client, with reason code 0x9C (Use another server).',
  }),
  permanent: field(
    'boolean',
    'Redirect the client permanently, with reason code 0x9D (Server moved) instead of 0x9C (Use another server).',
  ),
}
const SUBSCRIBE_DEFAULTS = {
  qos: 0,
  noLocal: false,
  retainAsPublished: false,
  retainHandling: 0,
  subscriptionId: 0,
} as const
const ZERO_TO_TWO = Type.Unsafe<0 | 1 | 2>({ type: 'integer', minimum: 0, maximum: 2, default: 0 })
const SUBSCRIBE_BODY = object({
  filter: field('string'),
  qos: Type.Optional(ZERO_TO_TWO),
  noLocal: Type.Optional(Type.Boolean({ default: false })),
  retainAsPublished: Type.Optional(Type.Boolean({ default: false })),
  retainHandling: Type.Optional(
    refine(ZERO_TO_TWO, { description: 'MQTT 5 Retain Handling option. 2 sends no retained messages.' }),
  ),
  subscriptionId: Type.Optional(
    Type.Integer({ minimum: 0, maximum: 268_435_455, default: 0, description: '0 means none.' }),
  ),
})
const EXPIRE = object({
  idleSeconds: Type.Integer({
    minimum: 0,
    description: 'Delete only sessions whose client has been offline for at least this many seconds.',
  }),
  after: Type.Optional(field('string', 'To continue, pass the `next` cursor from the previous response.')),
})

/** Routes for sessions and their subscriptions. */
export function clientRoutes(sessions: SessionAdmin, subscriptions: SessionSubscriptions) {
  const tag = 'sessions'
  return [
    route('GET /tenants/{tenant}/sessions', {
      role: 'read',
      tag,
      summary: "List a tenant's online and offline sessions, ordered by client id.",
      query: LIST_QUERY,
      result: SESSIONS,
      handle: ({ params, query }) => {
        const { prefix = '', node = null } = query
        const state = query.state ?? null
        if (state === 'offline' && node !== null)
          throw invalidParameter('node', 'omitted with state=offline, because offline clients have no node')
        return sessions.list(params.tenant, { ...pageOf(query), state, prefix, node })
      },
    }),
    route('POST /tenants/{tenant}/sessions/expire', {
      role: 'operate',
      tag,
      summary:
        'Delete persistent sessions that have been offline for a given time. Repeat with `after` set to the returned `next` until that is null.',
      body: EXPIRE,
      result: EXPIRED,
      handle: ({ params, body }) => {
        const { idleSeconds, after = '' } = body
        return sessions.expire(params.tenant, { idleSeconds, after })
      },
    }),
    route('GET /tenants/{tenant}/sessions/{client}', {
      role: 'read',
      tag,
      summary: 'Show one session.',
      result: SESSION,
      handle: ({ params }) => sessions.one(params.tenant, params.client),
    }),
    route('DELETE /tenants/{tenant}/sessions/{client}', {
      role: 'operate',
      tag,
      summary: 'Disconnect a client. With `remove=true`, also delete its persistent session.',
      query: END_QUERY,
      result: ENDED,
      handle: ({ params, query }) => {
        const remove = query.remove === true
        return sessions.end(params.tenant, params.client, { remove, redirect: parseRedirect(query) })
      },
    }),
    route('GET /tenants/{tenant}/sessions/{client}/subscriptions', {
      role: 'read',
      tag,
      summary: 'List the subscriptions of a client.',
      query: PAGE,
      result: SUBSCRIPTIONS,
      handle: ({ params, query }) => subscriptions.list(params.tenant, params.client, pageOf(query)),
    }),
    route('POST /tenants/{tenant}/sessions/{client}/subscriptions', {
      role: 'operate',
      tag,
      summary: 'Add a subscription to an online or offline session, as if the client had sent SUBSCRIBE.',
      body: SUBSCRIBE_BODY,
      result: SUBSCRIPTION,
      handle: ({ params, body }) =>
        subscriptions.add(params.tenant, params.client, {
          ...SUBSCRIBE_DEFAULTS,
          ...body,
          filter: filterOf(body.filter),
        }),
    }),
    route('DELETE /tenants/{tenant}/sessions/{client}/subscriptions', {
      role: 'operate',
      tag,
      summary: 'Remove a subscription from a session.',
      query: { filter: field('string') },
      requiredQuery: ['filter'],
      result: UNSUBSCRIBED,
      handle: ({ params, query }) => subscriptions.remove(params.tenant, params.client, filterOf(query.filter)),
    }),
  ]
}

function parseRedirect({ reference, permanent = false }: QueryOf<typeof END_QUERY>): RedirectTarget | null {
  if (reference !== undefined) return { reference, permanent }
  if (permanent) throw invalidParameter('permanent', 'given with "reference"')
  return null
}

function filterOf(filter = ''): string {
  if (isValidTopicFilter(filter)) return filter
  throw invalidParameter('filter', 'a topic filter, such as "a/+/b" or "$share/group/a/#"')
}
