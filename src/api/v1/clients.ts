import { MESSAGE } from '../../admin/messages/dto.ts'
import { SEARCH_ORDERS, type SearchQuery, type SessionSearch } from '../../admin/sessions/search.ts'
import type { SessionAdmin } from '../../admin/sessions/sessions.ts'
import { BrokerError } from '../../base/errors.ts'
import type { ApiRequest, ApiRoute, Schema } from '../index.ts'
import { field, list, NEXT, object, orNull, SESSION, SILENT } from './session-schemas.ts'
import { invalid, PAGE, pageOf, tenantOf } from './sessions.ts'

const PROTOCOL_LEVELS: Record<string, number> = { '3.1': 3, '3.1.1': 4, '5.0': 5 }
/** Maximum sessions in one page of search results. It is low because each result may need a storage read. */
const SEARCH_LIMIT_MAX = 200

const SEARCH_QUERY = {
  after: PAGE.after,
  limit: { ...PAGE.limit, maximum: SEARCH_LIMIT_MAX },
  search: {
    type: 'string',
    maxLength: 256,
    description: 'Only sessions whose client id, user name or address contains this text, in any case.',
  },
  client: { type: 'string', description: 'Only the session with exactly this client id.' },
  user: { type: 'string', description: 'Only sessions of exactly this user.' },
  state: { type: 'string', enum: ['online', 'offline'] },
  node: { type: 'string', description: 'Only clients connected to this node (name or id).' },
  protocol: { type: 'string', enum: Object.keys(PROTOCOL_LEVELS) },
  persistent: { type: 'boolean', description: 'Only persistent sessions, or only clean ones.' },
  sort: {
    type: 'string',
    enum: SEARCH_ORDERS,
    default: 'client',
    description:
      'Sort order. Any order except `client` returns a single page of the sessions with the highest non-zero values. `rate` measures traffic for one second.',
  },
} as const

const FOUND = object({
  sessions: list(
    object({
      ...(SESSION.properties as Schema),
      dropped: field(
        'integer',
        'The count in `lost`, plus the messages dropped because the stored queue was full. That second count resets when a node restarts.',
      ),
      bytesPerSecond: { type: ['number', 'null'], description: 'Bytes received and sent. null unless `sort=rate`.' },
    }),
  ),
  next: orNull('string', 'Pass as `after` to continue. A page may be short or empty and still have a next one.'),
  complete: field(
    'boolean',
    'If false, the ranking covers only the stored sessions that were scanned within the limits.',
  ),
  time: field('string', 'When the search began, in ISO 8601. The result of a long scan is reused for a while.'),
  silent: SILENT,
})

const QUEUED = object({
  messages: list(
    object({
      sequence: field('integer', 'The position in the queue.'),
      message: {
        type: ['object', 'null'],
        description: 'null if the client has received this QoS 2 message and only PUBREL and PUBCOMP remain.',
        required: ['topic', 'qos', 'retain', 'bytes', 'time'],
        properties: {
          ...MESSAGE.properties,
          bytes: field('integer', 'Payload size in bytes.'),
          time: field('string', 'When the broker accepted the message, in ISO 8601.'),
        },
      },
    }),
  ),
  next: NEXT,
})

/** Routes that search the sessions of a tenant and show a session's queue. */
export function clientSearchRoutes(search: SessionSearch, sessions: SessionAdmin): ApiRoute[] {
  const common = { method: 'GET', role: 'read', tag: 'sessions' } as const
  return [
    {
      ...common,
      path: '/tenants/:tenant/clients',
      summary: "Search a tenant's sessions, or rank them by backlog, traffic or dropped messages.",
      query: SEARCH_QUERY,
      result: FOUND,
      handle: ({ params, query, holder }) => search.search(tenantOf(params), parseSearch(query), holder),
    },
    {
      ...common,
      path: '/tenants/:tenant/sessions/:client/messages',
      summary: 'List the messages queued for a persistent session, oldest first. Payloads require the role `publish`.',
      query: { ...PAGE, payload: { type: 'boolean', default: false, description: 'Include payloads and properties.' } },
      result: QUEUED,
      handle: ({ params, query, caller }) => {
        const { after, limit } = pageOf(query)
        if (!/^\d{0,15}$/.test(after)) throw invalid('after', 'the `next` cursor of the previous page')
        const payload = query.payload === 'true'
        if (payload && caller.role === 'read') {
          const message = 'Cannot show payloads: this requires the role "publish", but the token has the role "read"'
          throw new BrokerError('NOT_AUTHORIZED', message)
        }
        return sessions.queued(tenantOf(params), params.client!, { after: Number(after), limit }, payload)
      },
    },
  ]
}

function parseSearch(query: ApiRequest['query']): SearchQuery {
  const { search = '', client = null, user = null, node = null, protocol, persistent } = query
  const sort = (query.sort ?? 'client') as SearchQuery['sort']
  const state = (query.state ?? null) as SearchQuery['state']
  if (state === 'offline' && node !== null)
    throw invalid('node', 'omitted with state=offline, because offline clients have no node')
  if (sort !== 'client' && query.after !== undefined)
    throw invalid('after', `omitted with sort=${sort}, because a ranking has one page`)
  const filter = {
    text: search,
    user,
    protocol: protocol === undefined ? null : PROTOCOL_LEVELS[protocol]!,
    persistent: persistent === undefined ? null : persistent === 'true',
  }
  return { filter, client, state, node, sort, ...pageOf(query) }
}
