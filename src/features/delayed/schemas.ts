import { Type } from '@sinclair/typebox'
import { MESSAGE_OUTPUT } from '../../api/message-schemas.ts'
import { field, list, object, orNull } from '../../api/schema.ts'

export const LIMIT_DEFAULT = 100
const LIMIT_MAX = 1_000
export const PAGE = {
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
export const ID = { id: field('string', 'The id of the message, from the list.') }
export const PENDING = object({
  ...ID,
  dueAt: Type.String({ format: 'date-time', description: 'When the message is published.' }),
  ...MESSAGE_OUTPUT.properties,
  user: Type.Optional(field('string', 'The user of the client that sent the message.')),
})
export const PENDING_PAGE = object({ messages: list(PENDING), next: NEXT })
export const CANCELLED = object({
  cancelled: field('integer', 'Number of messages that were deleted, and will never be published.'),
})
export const CANCELLED_PAGE = object({ ...CANCELLED.properties, next: NEXT })
