import { Type } from '@sinclair/typebox'
import { route } from '../../api/define-route.ts'
import { PAGE, pageOf } from '../../api/paging.ts'
import { choice, field, list, object, orNull, refine, TEXT } from '../../api/schema.ts'
import { invalidParameter } from '../../api/validation.ts'
import { OFFLINE_REASONS } from '../../model/presence.ts'
import { OFFLINE_ORDERS } from '../../presence/offline-window.ts'
import type { PresenceAdmin } from './admin.ts'

const STATE = object({
  clientId: TEXT,
  online: field('boolean'),
  version: field('integer', 'Rises with every change of this client’s state.'),
  timeMs: field('integer', 'Time of the change, in milliseconds since 1970.'),
  user: field('string', 'The user of the latest connection. Empty if it was anonymous.'),
  reason: Type.Optional(
    choice(OFFLINE_REASONS, { type: 'string', description: 'Why the client went offline. Absent while it is online.' }),
  ),
})

const PREFIX = field('string', 'Only client ids that start with this text.')

const SCAN = object({
  ageMs: orNull('integer', 'Age of the result. Null until the first scan is complete: repeat the request.'),
  scanned: orNull('integer', 'States that the scan in progress has read. Null if none is in progress.'),
  quotaReached: field('boolean', 'The tenant is at its quota of retained messages, so clients may be missing.'),
})

/** The routes that read presence states. Like the session routes, which show the same facts, they need the role `read`. */
export function presenceRoutes(presence: PresenceAdmin) {
  const requires = { gate: 'presence', problem: 'Presence is not recorded yet' } as const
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
      result: object({
        clients: list(STATE),
        next: orNull('string', 'Pass as `after` to continue. A page may be short or empty and still have a next one.'),
        scan: Type.Optional(SCAN),
        nowMs: Type.Optional(field('integer', 'The time of the cluster. Subtract a `timeMs` to get a duration.')),
      }),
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
      result: object({
        online: orNull('integer', 'Null until the first scan is complete.'),
        offline: orNull('integer', 'Null until the first scan is complete.'),
        scan: SCAN,
      }),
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
