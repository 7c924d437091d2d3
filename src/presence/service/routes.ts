import { Type } from '@sinclair/typebox'
import { route } from '../../api/define-route.ts'
import { choice, field, list, object, orNull, refine, TEXT } from '../../api/schema.ts'
import { PAGE, pageOf } from '../../api/v1/sessions.ts'
import { OFFLINE_REASONS } from '../../base/presence.ts'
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

/** The routes that read presence states. Like the session routes, which show the same facts, they need the role `read`. */
export function presenceRoutes(presence: PresenceAdmin) {
  return [
    route('GET /tenants/{tenant}/presence', {
      role: 'read',
      tag: 'sessions',
      summary: "List the presence of a tenant's clients, including offline clients that have no session.",
      query: {
        state: choice(['online', 'offline'], { type: 'string' }),
        prefix: field('string', 'Only client ids that start with this text.'),
        after: refine(PAGE.after, { pattern: '^[\\w-]*$', description: 'The `next` cursor of the previous page.' }),
        limit: PAGE.limit,
      },
      result: object({
        clients: list(STATE),
        next: orNull('string', 'Pass as `after` to continue. A page may be short or empty and still have a next one.'),
      }),
      handle: ({ params, query, checkpoint }) => {
        const online = query.state === undefined ? null : query.state === 'online'
        return presence.list(params.tenant, { online, prefix: query.prefix ?? '', ...pageOf(query) }, checkpoint)
      },
    }),
    route('GET /tenants/{tenant}/presence/{client}', {
      role: 'read',
      tag: 'sessions',
      summary: 'Show whether a client is online, and since when.',
      result: STATE,
      handle: ({ params }) => presence.show(params.tenant, params.client),
    }),
  ]
}
