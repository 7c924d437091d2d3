import { Type } from '@sinclair/typebox'
import { route, type Scope } from '../../api/define-route.ts'
import { PAGE, pageOf } from '../../api/paging.ts'
import { choice, field } from '../../api/schema.ts'
import type { EventHistory } from './history.ts'
import { RECENT_EVENT_TYPES } from './recent-events.ts'
import { RECENT_EVENTS } from './schemas.ts'

const QUERY = {
  ...PAGE,
  client: field('string', 'Only events of exactly this client id.'),
  type: choice(RECENT_EVENT_TYPES, { type: 'string' }),
  search: Type.String({
    maxLength: 256,
    description: 'Only events whose client id or details contain this text, in any case.',
  }),
  problems: Type.Boolean({ default: false, description: 'Only events in which `problem` is true.' }),
}

/** Routes for the events that nodes keep in memory. */
export function eventRoutes(history: EventHistory) {
  const routeUnder = (prefix: Scope, subject: string) =>
    route(`GET ${prefix}/events`, {
      role: 'read',
      tag: 'traces',
      summary: `List the recent events of ${subject}, newest first.`,
      query: QUERY,
      result: RECENT_EVENTS,
      handle: ({ params: { tenant = null }, query }) => {
        const { client: clientId = null, type = null, search: text = '', problems } = query
        return history.list({ tenant, clientId, type, text, problemsOnly: problems === true, ...pageOf(query) })
      },
    })
  return [routeUnder('', 'all tenants'), routeUnder('/tenants/{tenant}', 'one tenant')]
}
