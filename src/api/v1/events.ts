import type { EventHistory } from '../../admin/sessions/event-history.ts'
import { RECENT_EVENT_TYPES } from '../../admin/sessions/recent-events.ts'
import type { ApiRoute } from '../index.ts'
import { EVENT_FIELDS, field, list, object, orNull, SILENT } from './session-schemas.ts'
import { PAGE, pageOf } from './sessions.ts'

const QUERY = {
  ...PAGE,
  client: { type: 'string', description: 'Only events of exactly this client id.' },
  type: { type: 'string', enum: RECENT_EVENT_TYPES },
  search: {
    type: 'string',
    maxLength: 256,
    description: 'Only events whose client id or details contain this text, in any case.',
  },
  problems: { type: 'boolean', default: false, description: 'Only events in which `problem` is true.' },
} as const

const EVENTS = object({
  events: list(
    object({
      id: field('string', 'Identifies the event in the cluster.'),
      ...EVENT_FIELDS,
      tenant: field('string', 'For a client that did not authenticate, the tenant that it claimed, or empty.'),
      description: field('string', 'What the event type means.'),
      problem: field('boolean', 'True for a failure, a refusal, or a disconnect that the client did not request.'),
    }),
  ),
  next: orNull('string', 'Pass as `after` to get older events. null on the last page.'),
  silent: SILENT,
})

/** Routes for the events that nodes keep in memory. */
export function eventRoutes(history: EventHistory): ApiRoute[] {
  const routeUnder = (prefix: string, subject: string): ApiRoute => ({
    method: 'GET',
    path: `${prefix}/events`,
    role: 'read',
    tag: 'traces',
    summary: `List the recent events of ${subject}, newest first.`,
    query: QUERY,
    result: EVENTS,
    handle: ({ params: { tenant = null }, query }) => {
      const { client: clientId = null, type = null, search: text = '', problems } = query
      return history.list({ tenant, clientId, type, text, problemsOnly: problems === 'true', ...pageOf(query) })
    },
  })
  return [routeUnder('', 'all tenants'), routeUnder('/tenants/:tenant', 'one tenant')]
}
