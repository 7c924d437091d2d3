import { Type } from '@sinclair/typebox'
import { type QueryOf, route } from '../../api/define-route.ts'
import { PAYLOAD, withPayload } from '../../api/message-schemas.ts'
import { PAGE, pageOf } from '../../api/paging.ts'
import { choice, field, refine } from '../../api/schema.ts'
import { invalidParameter } from '../../api/validation.ts'
import { ALL_SUBSCRIPTIONS, FOUND, QUEUED_MESSAGES, WILL } from './schemas.ts'
import { SEARCH_ORDERS, type SearchQuery, type SessionSearch } from './search.ts'
import { keyOf, type SessionAdmin } from './sessions.ts'
import type { SubscriptionSearch } from './subscription-search.ts'
import type { SessionWills } from './will.ts'

const PROTOCOL_LEVELS = { '3.1': 3, '3.1.1': 4, '5.0': 5 }
/** Maximum sessions in one page of search results. It is low because each result may need a storage read. */
const SEARCH_LIMIT_MAX = 200

const SEARCH_QUERY = {
  after: PAGE.after,
  limit: refine(PAGE.limit, { maximum: SEARCH_LIMIT_MAX }),
  search: Type.String({
    maxLength: 256,
    description: 'Only sessions whose client id, user name or address contains this text, in any case.',
  }),
  client: field('string', 'Only the session with exactly this client id.'),
  user: field('string', 'Only sessions of exactly this user.'),
  state: choice(['online', 'offline'], { type: 'string' }),
  node: field('string', 'Only clients connected to this node (name or id).'),
  protocol: choice(['3.1', '3.1.1', '5.0'], { type: 'string' }),
  persistent: field('boolean', 'Only persistent sessions, or only clean ones.'),
  sort: choice(SEARCH_ORDERS, {
    type: 'string',
    default: 'client',
    description:
      'Sort order. Any order except `client` returns a single page of the sessions with the highest non-zero values. `rate` measures traffic for one second.',
  }),
}

/** Routes that search the sessions and subscriptions of a tenant, and show a session's queue and will. */
export function clientSearchRoutes(
  search: SessionSearch,
  sessions: SessionAdmin,
  subscriptions: SubscriptionSearch,
  wills: SessionWills,
) {
  return [
    route('GET /tenants/{tenant}/clients', {
      role: 'read',
      tag: 'sessions',
      summary: "Search a tenant's sessions, or rank them by backlog, traffic or dropped messages.",
      query: SEARCH_QUERY,
      result: FOUND,
      handle: ({ params, query, holder }) => search.search(params.tenant, parseSearch(query), holder),
    }),
    route('GET /tenants/{tenant}/sessions/{client}/messages', {
      role: 'read',
      tag: 'sessions',
      summary:
        'List the messages queued for a persistent session, oldest first. Payloads require the API role `publish`.',
      query: { ...PAGE, payload: PAYLOAD },
      result: QUEUED_MESSAGES,
      handle: (request) => {
        const { params, query } = request
        const { after, limit } = pageOf(query)
        if (!/^\d{0,15}$/.test(after)) throw invalidParameter('after', 'the `next` cursor of the previous page')
        return sessions.queued(params.tenant, params.client, { after: Number(after), limit }, withPayload(request))
      },
    }),
    route('GET /tenants/{tenant}/sessions/{client}/will', {
      role: 'read',
      tag: 'sessions',
      summary: "Show a client's will. Its payload requires the API role `publish`.",
      query: { payload: PAYLOAD },
      result: WILL,
      handle: (request) => wills.show(keyOf(request.params.tenant, request.params.client), withPayload(request)),
    }),
    route('GET /tenants/{tenant}/subscriptions', {
      role: 'read',
      tag: 'sessions',
      summary:
        "List the subscriptions of all of a tenant's online and offline sessions, ordered by client id and filter.",
      query: {
        ...PAGE,
        search: Type.String({
          maxLength: 256,
          description: 'Only subscriptions whose filter or client id contains this text, in any case.',
        }),
      },
      result: ALL_SUBSCRIPTIONS,
      handle: ({ params, query, checkpoint }) => {
        const page = pageOf(query)
        if (!/^[\w-]*$/.test(page.after)) throw invalidParameter('after', 'the `next` cursor of the previous page')
        return subscriptions.list(params.tenant, { text: query.search ?? '', ...page }, checkpoint)
      },
    }),
  ]
}

function parseSearch(query: QueryOf<typeof SEARCH_QUERY>): SearchQuery {
  const {
    search = '',
    client = null,
    user = null,
    node = null,
    protocol,
    persistent = null,
    sort = 'client',
    state = null,
  } = query
  if (state === 'offline' && node !== null)
    throw invalidParameter('node', 'omitted with state=offline, because offline clients have no node')
  if (sort !== 'client' && query.after !== undefined)
    throw invalidParameter('after', `omitted with sort=${sort}, because a ranking has one page`)
  const filter = {
    text: search,
    user,
    protocol: protocol === undefined ? null : PROTOCOL_LEVELS[protocol],
    persistent,
  }
  return { filter, client, state, node, sort, ...pageOf(query) }
}
