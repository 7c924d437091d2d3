import { type QueryOf, route } from '../../api/define-route.ts'
import { field, object, orNull } from '../../api/schema.ts'
import { BrokerError } from '../../base/errors.ts'
import type { DelayedScan } from '../../delayed/index.ts'
import type { DeadLetterAdmin } from '../dead-letters/admin.ts'
import type { Republisher } from '../dead-letters/republish.ts'
import { deadLetterRoutes } from '../dead-letters/routes.ts'
import type { DelayedAdmin } from './admin.ts'
import { deadLetterKey } from './dead-letters.ts'
import { CANCELLED, CANCELLED_PAGE, ID, LIMIT_DEFAULT, PAGE, PENDING, PENDING_PAGE } from './schemas.ts'

export function delayedRoutes(delayed: DelayedAdmin, deadLetters: DeadLetterAdmin, republish: Republisher) {
  return [
    route('GET /tenants/{tenant}/delayed', {
      role: 'read',
      tag: 'messages',
      summary: 'List pending delayed messages in due order, without their payloads.',
      query: PAGE,
      result: PENDING_PAGE,
      handle: ({ params, query }) => delayed.list(params.tenant, scanOf(query)),
    }),
    route('DELETE /tenants/{tenant}/delayed', {
      role: 'publish',
      tag: 'messages',
      summary: 'Cancel one page of the delayed messages that match a topic or filter.',
      query: PAGE,
      requiredQuery: ['filter'],
      result: CANCELLED_PAGE,
      handle: ({ params, query }) => {
        if (query.filter !== undefined) return delayed.cancelMatching(params.tenant, scanOf(query))
        throw new BrokerError(
          'INVALID_ARGUMENT',
          'The query parameter "filter" is required (use ?filter=%23 to cancel all)',
        )
      },
    }),
    route('GET /tenants/{tenant}/delayed/{id}', {
      role: 'publish',
      tag: 'messages',
      summary: 'Show a pending delayed message with its payload.',
      params: ID,
      result: PENDING,
      handle: ({ params }) => delayed.get(params.tenant, params.id),
    }),
    route('DELETE /tenants/{tenant}/delayed/{id}', {
      role: 'publish',
      tag: 'messages',
      summary: 'Cancel a delayed message. It fails with 409 if the message is already being published.',
      params: ID,
      result: CANCELLED,
      handle: ({ params }) => delayed.cancel(params.tenant, params.id),
    }),
    route('GET /tenants/{tenant}/delayed-usage', {
      role: 'read',
      tag: 'messages',
      summary: "Show the number and size of a tenant's pending delayed messages, and their limits.",
      result: object({
        messages: field('integer'),
        messagesMax: orNull('integer', 'The setting `delayedMessagesMax`, or null if it is unlimited.'),
        bytes: field('integer'),
        bytesMax: orNull('integer', 'The setting `delayedBytesMax`, or null if it is unlimited.'),
      }),
      handle: ({ params }) => delayed.usage(params.tenant),
    }),
    ...deadLetterRoutes('/tenants/{tenant}/delayed-dead-letters', {
      tag: 'messages',
      what: 'the delayed messages that were not published when they were due',
      admin: deadLetters,
      find: ({ tenant }) => ({
        key: deadLetterKey(tenant),
        label: 'delayed publishing',
        redeliver: (letter) => republish(tenant, letter),
      }),
    }),
  ]
}

function scanOf({ filter = '#', after = '', limit = LIMIT_DEFAULT }: QueryOf<typeof PAGE>): DelayedScan {
  return { filter: filter === '#' ? null : filter, after: after === '' ? null : after, limit }
}
