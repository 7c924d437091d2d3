import { Type } from '@sinclair/typebox'
import { type QueryOf, route } from '../../api/define-route.ts'
import { MESSAGE, MESSAGE_OUTPUT, PAYLOAD, withPayload } from '../../api/message-schemas.ts'
import { choice, field, list, object, orNull } from '../../api/schema.ts'
import { BrokerError } from '../../base/errors.ts'
import { PAGE_MESSAGES_MAX } from '../../retain/index.ts'
import type { RetainedAdmin, RetainedQuery } from './admin.ts'

const LIMIT_DEFAULT = 100
const PAGE = {
  filter: Type.String({ default: '#', description: 'Topic filter. # does not match topics that start with $.' }),
  after: field('string', 'Cursor for paging: the `next` value from the response for the previous page.'),
  limit: Type.Integer({ minimum: 1, maximum: PAGE_MESSAGES_MAX, default: LIMIT_DEFAULT }),
}
const TOPIC = { topic: MESSAGE.properties.topic }
const NEXT = orNull(
  'string',
  'Cursor for the next page, or null after the last. A page may be short or empty and still have a next one.',
)
const CLEARED = field('integer', 'Number of messages deleted.')

/**
 * HTTP API routes for retained messages. Changes need only the role `publish`, since publishing can make the same
 * changes.
 */
export function retainedRoutes(retained: RetainedAdmin, bodyBytesMax: number) {
  return [
    route('GET /tenants/{tenant}/retained', {
      role: 'read',
      tag: 'messages',
      summary: 'List retained messages in topic order. Payloads require the API role `publish`.',
      query: { ...PAGE, payload: PAYLOAD },
      result: object({ messages: list(MESSAGE_OUTPUT), next: NEXT }),
      handle: (request) => retained.list(request.params.tenant, pageOf(request.query), withPayload(request)),
    }),
    route('DELETE /tenants/{tenant}/retained', {
      role: 'publish',
      tag: 'messages',
      summary: 'Delete one page of the retained messages that match a filter.',
      query: { ...PAGE, filter: field('string', 'Topic filter.') },
      requiredQuery: ['filter'],
      result: object({ cleared: CLEARED, next: NEXT }),
      handle: (request) => {
        if (request.query.filter !== undefined)
          return retained.clearMatching(request.params.tenant, pageOf(request.query))
        throw new BrokerError(
          'INVALID_ARGUMENT',
          'The query parameter "filter" is required (use ?filter=%23 to delete all)',
        )
      },
    }),
    route('POST /tenants/{tenant}/retained/expire', {
      role: 'publish',
      tag: 'messages',
      summary: 'Delete all retained messages older than the given age.',
      body: object({
        olderThanSeconds: Type.Integer({
          minimum: 0,
          description: 'Minimum age of the retained messages to delete, in seconds. 0 deletes all.',
        }),
      }),
      result: object({ cleared: CLEARED }),
      handle: (request) => retained.expire(request.params.tenant, request.body.olderThanSeconds),
    }),
    route('GET /tenants/{tenant}/retained/message', {
      role: 'publish',
      tag: 'messages',
      summary: 'Show the retained message of a topic.',
      query: TOPIC,
      requiredQuery: ['topic'],
      result: MESSAGE_OUTPUT,
      handle: (request) => retained.get(request.params.tenant, topicOf(request.query)),
    }),
    route('PUT /tenants/{tenant}/retained/message', {
      role: 'publish',
      tag: 'messages',
      summary: 'Set a retained message without delivering it to current subscribers. An empty payload deletes it.',
      body: MESSAGE,
      bodyBytesMax,
      result: object({ result: choice(['stored', 'cleared', 'unchanged']) }),
      handle: (request) => retained.set(request.params.tenant, request.body),
    }),
    route('DELETE /tenants/{tenant}/retained/message', {
      role: 'publish',
      tag: 'messages',
      summary: 'Delete the retained message of a topic.',
      query: TOPIC,
      requiredQuery: ['topic'],
      result: object({ cleared: CLEARED }),
      handle: (request) => retained.clear(request.params.tenant, topicOf(request.query)),
    }),
  ]
}

function topicOf(query: QueryOf<typeof TOPIC>): string {
  if (query.topic !== undefined) return query.topic
  throw new BrokerError('INVALID_ARGUMENT', 'The query parameter "topic" is required')
}

function pageOf({ filter = '#', after = '', limit = LIMIT_DEFAULT }: QueryOf<typeof PAGE>): RetainedQuery {
  return { filter, after, limit }
}
