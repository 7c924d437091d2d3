import { type GivenMessage, MESSAGE } from '../../admin/messages/dto.ts'
import { PAGE_MESSAGES_MAX, type Retained, type RetainedQuery } from '../../admin/messages/retained.ts'
import { BrokerError } from '../../base/errors.ts'
import type { ApiRequest, ApiRoute } from '../index.ts'
import { isTrue, tenantOf } from './messages.ts'

const PAGE = {
  filter: { type: 'string', default: '#', description: 'topic filter; # leaves out topics that begin with $' },
  after: { type: 'string', description: 'next of the page before' },
  limit: { type: 'integer', minimum: 1, maximum: PAGE_MESSAGES_MAX, default: 100 },
} as const
const TOPIC = { topic: MESSAGE.properties.topic } as const
const NEXT = {
  type: ['string', 'null'],
  description: 'null after the last page; a page may have fewer than limit, or none, and a next one',
} as const
const CLEARED = { type: 'integer', description: 'messages that are gone' } as const

/** Retained messages: whoever may publish could change them as well by publishing. */
export function retainedRoutes(retained: Retained, bodyBytesMax: number): ApiRoute[] {
  const place = { tag: 'messages', role: 'publish' } as const
  const all = { ...place, path: '/tenants/:tenant/retained' } as const
  const one = { ...place, path: '/tenants/:tenant/retained/message' } as const
  return [
    {
      ...{ ...all, method: 'GET', role: 'read' },
      summary: 'Lists retained messages in the order of topics; payloads only for those who may publish.',
      query: { ...PAGE, payload: { type: 'boolean', default: false, description: 'with payloads and properties' } },
      result: { type: 'object', properties: { messages: { type: 'array', items: SHOWN }, next: NEXT } },
      answer: (request) => retained.list(tenantOf(request), pageOf(request), withPayload(request)),
    },
    {
      ...{ ...all, method: 'DELETE' },
      summary: 'Clears retained messages of a filter, one page of them.',
      query: { ...PAGE, filter: { type: 'string', description: 'topic filter' } },
      needs: ['filter'],
      result: { type: 'object', properties: { cleared: CLEARED, next: NEXT } },
      answer: (request) => {
        if (request.query.filter !== undefined) return retained.clearMatching(tenantOf(request), pageOf(request))
        throw new BrokerError('INVALID_ARGUMENT', 'Cannot tell what to clear: give ?filter= (%23 stands for all)')
      },
    },
    {
      ...{ ...place, method: 'POST', path: '/tenants/:tenant/retained/expire' },
      summary: 'Clears all retained messages that were set longer ago.',
      body: {
        type: 'object',
        required: ['olderThanSeconds'],
        additionalProperties: false,
        properties: { olderThanSeconds: { type: 'integer', minimum: 0, description: '0: all' } },
      },
      result: { type: 'object', properties: { cleared: CLEARED } },
      answer: (request) =>
        retained.expire(tenantOf(request), (request.body as { olderThanSeconds: number }).olderThanSeconds),
    },
    {
      ...{ ...one, method: 'GET', summary: 'Shows the retained message of a topic.', result: SHOWN },
      ...{ query: TOPIC, needs: ['topic'] },
      answer: (request) => retained.get(tenantOf(request), topicOf(request)),
    },
    {
      ...{ ...one, method: 'PUT', bodyBytesMax },
      summary: 'Retains a message for later subscribers; those that are there are told nothing. Empty: it is cleared.',
      body: MESSAGE,
      result: { type: 'object', properties: { result: { enum: ['stored', 'cleared', 'unchanged'] } } },
      answer: (request) => retained.set(tenantOf(request), request.body as GivenMessage),
    },
    {
      ...{ ...one, method: 'DELETE', summary: 'Clears the retained message of a topic.' },
      ...{ query: TOPIC, needs: ['topic'] },
      result: { type: 'object', properties: { cleared: CLEARED } },
      answer: (request) => retained.clear(tenantOf(request), topicOf(request)),
    },
  ]
}

const SHOWN = {
  type: 'object',
  properties: {
    ...MESSAGE.properties,
    bytes: { type: 'integer', description: 'of the payload' },
    time: { type: 'string', format: 'date-time', description: 'when the broker accepted it' },
  },
} as const

function topicOf({ query }: ApiRequest): string {
  if (query.topic !== undefined) return query.topic
  throw new BrokerError('INVALID_ARGUMENT', 'Cannot tell whose retained message is meant: give ?topic=')
}

function pageOf({ query }: ApiRequest): RetainedQuery {
  const { filter = '#', after = '', limit = PAGE.limit.default } = query
  return { filter, after, limit: Number(limit) }
}

function withPayload({ query, caller }: ApiRequest): boolean {
  if (!isTrue(query.payload)) return false
  if (caller.role !== 'read') return true
  throw new BrokerError(
    'NOT_AUTHORIZED',
    'Cannot show payloads: the token has the role "read", and "publish" is needed',
  )
}
