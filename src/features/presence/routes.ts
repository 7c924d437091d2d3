import { route } from '../../api/define-route.ts'
import { PAGE, pageOf } from '../../api/paging.ts'
import { choice, field, refine } from '../../api/schema.ts'
import { invalidParameter } from '../../api/validation.ts'
import { OFFLINE_ORDERS } from '../../presence/offline-window.ts'
import type { PresenceAdmin } from './admin.ts'
import { COUNTS, STATE, STATES } from './schemas.ts'

const PREFIX = field('string', 'Only client ids that start with this text.')

/** The routes that read presence states. Like the session routes, which show the same facts, they need the role `read`. */
export function presenceRoutes(presence: PresenceAdmin) {
  const requires = { problem: 'Presence is not recorded yet' }
  return [
    route('GET /tenants/{tenant}/presence', {
      requires,
      role: 'read',
      tag: 'sessions',
      summary: "List the presence of a tenant's clients, including offline clients that have no session.",
      query: {
        state: choice(['online', 'offline'], { type: 'string' }),
        prefix: PREFIX,
        sort: choice(OFFLINE_ORDERS, {
          type: 'string',
          description: 'Lists only offline clients, by their time offline, and adds `scan` and `nowMs`.',
        }),
        now: field('boolean', 'Adds `nowMs`.'),
        after: refine(PAGE.after, { pattern: '^[\\w-]*$', description: 'The `next` cursor of the previous page.' }),
        limit: PAGE.limit,
      },
      result: STATES,
      handle: async ({ params: { tenant }, query, checkpoint }) => {
        const { state, sort, prefix = '', now = sort !== undefined } = query
        if (sort !== undefined && state === 'online')
          throw invalidParameter('state', '"offline" or absent if "sort" is given')
        const online = state === undefined ? null : state === 'online'
        const page = await (sort === undefined
          ? presence.list(tenant, { online, prefix, ...pageOf(query) }, checkpoint)
          : presence.listOffline(tenant, sort, { prefix, ...pageOf(query) }))
        return now ? { nowMs: await presence.nowMs(), ...page } : page
      },
    }),
    // The path is not below `/presence/`, where every name is a client id.
    route('GET /tenants/{tenant}/presence-counts', {
      requires,
      role: 'read',
      tag: 'sessions',
      summary: "Count a tenant's online and offline clients by their presence states.",
      query: { prefix: PREFIX },
      result: COUNTS,
      handle: ({ params, query }) => presence.count(params.tenant, query.prefix ?? ''),
    }),
    route('GET /tenants/{tenant}/presence/{client}', {
      requires,
      role: 'read',
      tag: 'sessions',
      summary: 'Show whether a client is online, and since when.',
      result: STATE,
      handle: ({ params }) => presence.show(params.tenant, params.client),
    }),
  ]
}
