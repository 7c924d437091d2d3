import { MESSAGE, MESSAGE_OUTPUT, type MessageInput } from '../../admin/messages/dto.ts'
import type { RetainedAdmin, RetainedQuery } from '../../admin/messages/retained.ts'
import { BrokerError } from '../../base/errors.ts'
import { PAGE_MESSAGES_MAX } from '../../retain/index.ts'
import type { ApiRequest, ApiRoute } from '../index.ts'
import { isTrue, tenantOf } from './messages.ts'

const PAGE = {
  filter: { type: 'string', default: '#', description: 'Topic filter. # does not match topics that start with $.' },
  after: {
    type: 'string',
    description: 'Cursor for paging: the `next` value from the response for the previous page.',
  },
  limit: { type: 'integer', minimum: 1, maximum: PAGE_MESSAGES_MAX, default: 100 },
} as const
const TOPIC = { topic: MESSAGE.properties.topic } as const
const NEXT = {
  type: ['string', 'null'],
  description:
    'Cursor for the next page, or null after the last. A page may be short or empty and still have a next one.',
} as const
const CLEARED = { type: 'integer', description: 'Number of messages deleted.' } as const

/**
 * HTTP API routes for retained messages. Changes need only the role `publish`, since publishing can make the same
 * changes.
 */
export function retainedRoutes(retained: RetainedAdmin, bodyBytesMax: number): ApiRoute[] {
  const place = { tag: 'messages', role: 'publish' } as const
  const all = { ...place, path: '/tenants/:tenant/retained' } as const
  const one = { ...place, path: '/tenants/:tenant/retained/message' } as const
  return [
    {
      ...all,
      method: 'GET',
      role: 'read',
      summary: 'List retained messages in topic order. Payloads require the role `publish`.',
      query: { ...PAGE, payload: { type: 'boolean', default: false, description: 'Include payloads and properties.' } },
      result: {
        type: 'object',
        required: ['messages', 'next'],
        properties: { messages: { type: 'array', items: MESSAGE_OUTPUT }, next: NEXT },
      },
      handle: (request) => retained.list(tenantOf(request), pageOf(request), withPayload(request)),
    },
    {
      ...all,
      method: 'DELETE',
      summary: 'Delete one page of the retained messages that match a filter.',
      query: { ...PAGE, filter: { type: 'string', description: 'Topic filter.' } },
      needs: ['filter'],
      result: { type: 'object', required: ['cleared', 'next'], properties: { cleared: CLEARED, next: NEXT } },
      handle: (request) => {
        if (request.query.filter !== undefined) return retained.clearMatching(tenantOf(request), pageOf(request))
        throw new BrokerError(
          'INVALID_ARGUMENT',
          'The query parameter "filter" is required (use ?filter=%23 to delete all)',
        )
      },
    },
    {
      ...place,
      method: 'POST',
      path: '/tenants/:tenant/retained/expire',
      summary: 'Delete all retained messages older than the given age.',
      body: {
        type: 'object',
        required: ['olderThanSeconds'],
        additionalProperties: false,
        properties: {
          olderThanSeconds: {
            type: 'integer',
            minimum: 0,
            description: 'Minimum age of the retained messages to delete, in seconds. 0 deletes all.',
          },
        },
      },
      result: { type: 'object', required: ['cleared'], properties: { cleared: CLEARED } },
      handle: (request) =>
        retained.expire(tenantOf(request), (request.body as { olderThanSeconds: number }).olderThanSeconds),
    },
    {
      ...one,
      method: 'GET',
      summary: 'Show the retained message of a topic.',
      result: MESSAGE_OUTPUT,
      query: TOPIC,
      needs: ['topic'],
      handle: (request) => retained.get(tenantOf(request), topicOf(request)),
    },
    {
      ...one,
      method: 'PUT',
      bodyBytesMax,
      summary: 'Set a retained message without delivering it to current subscribers. An empty payload deletes it.',
      body: MESSAGE,
      result: {
        type: 'object',
        required: ['result'],
        properties: { result: { enum: ['stored', 'cleared', 'unchanged'] } },
      },
      handle: (request) => retained.set(tenantOf(request), request.body as MessageInput),
    },
    {
      ...one,
      method: 'DELETE',
      summary: 'Delete the retained message of a topic.',
      query: TOPIC,
      needs: ['topic'],
      result: { type: 'object', required: ['cleared'], properties: { cleared: CLEARED } },
      handle: (request) => retained.clear(tenantOf(request), topicOf(request)),
    },
  ]
}

function topicOf({ query }: ApiRequest): string {
  if (query.topic !== undefined) return query.topic
  throw new BrokerError('INVALID_ARGUMENT', 'The query parameter "topic" is required')
}

function pageOf({ query }: ApiRequest): RetainedQuery {
  const { filter = '#', after = '', limit = PAGE.limit.default } = query
  return { filter, after, limit: Number(limit) }
}

export function withPayload({ query, caller }: ApiRequest): boolean {
  if (!isTrue(query.payload)) return false
  if (caller.role !== 'read') return true
  throw new BrokerError(
    'NOT_AUTHORIZED',
    'Cannot show payloads: this requires the role "publish", but the token has the role "read"',
  )
}
