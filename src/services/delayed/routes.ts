import { Type } from '@sinclair/typebox'
import { type QueryOf, route } from '../../api/define-route.ts'
import { MESSAGE_OUTPUT } from '../../api/message-schemas.ts'
import { field, list, object, orNull } from '../../api/schema.ts'
import { BrokerError } from '../../base/errors.ts'
import type { DelayedScan } from '../../delayed/index.ts'
import type { DelayedAdmin } from './admin.ts'

const LIMIT_DEFAULT = 100
const LIMIT_MAX = 1_000
const PAGE = {
  filter: field(
    'string',
    'Topic or topic filter, without the $delayed prefix. # also matches topics that start with $.',
  ),
  after: field('string', 'Cursor for paging: the `next` value from the response for the previous page.'),
  limit: Type.Integer({ minimum: 1, maximum: LIMIT_MAX, default: LIMIT_DEFAULT }),
}
const NEXT = orNull(
  'string',
  'Cursor for the next page, or null after the last. A page may be short or empty and still have a next one.',
)
const ID = { id: field('string', 'The id of the message, from the list.') }
const PENDING = object({
  ...ID,
  dueAt: Type.String({ format: 'date-time', description: 'When the message is published.' }),
  ...MESSAGE_OUTPUT.properties,
  user: Type.Optional(field('string', 'The user of the client that sent the message.')),
})
const CANCELLED = field('integer', 'Number of messages that were deleted, and will never be published.')

export function delayedRoutes(delayed: DelayedAdmin) {
  return [
    route('GET /tenants/{tenant}/delayed', {
      role: 'read',
      tag: 'messages',
      summary: 'List pending delayed messages in due order, without their payloads.',
      query: PAGE,
      result: object({ messages: list(PENDING), next: NEXT }),
      handle: ({ params, query }) => delayed.list(params.tenant, scanOf(query)),
    }),
    route('DELETE /tenants/{tenant}/delayed', {
      role: 'publish',
      tag: 'messages',
      summary: 'Cancel one page of the delayed messages that match a topic or filter.',
      query: PAGE,
      requiredQuery: ['filter'],
      result: object({ cancelled: CANCELLED, next: NEXT }),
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
      result: object({ cancelled: CANCELLED }),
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
  ]
}

function scanOf({ filter = '#', after = '', limit = LIMIT_DEFAULT }: QueryOf<typeof PAGE>): DelayedScan {
  return { filter: filter === '#' ? null : filter, after: after === '' ? null : after, limit }
}
