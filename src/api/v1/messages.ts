import { type GivenMessage, MESSAGE } from '../../admin/messages/dto.ts'
import type { Publisher } from '../../admin/messages/publisher.ts'
import type { TenantId } from '../../base/ids.ts'
import type { ApiRequest, ApiRoute } from '../index.ts'
import type { LiveMessages } from './subscribe-sse.ts'

/** Messages of one batch. */
const BATCH_MAX = 1_000

export const tenantOf = ({ params }: ApiRequest) => params.tenant as TenantId
export const isTrue = (text: unknown) => text === true || text === 'true'

const PUBLISHED = {
  reasonCode: { type: 'integer', description: 'as in a PUBACK: 0, or 16 where nobody has subscribed' },
  reason: { type: 'string' },
} as const
const OUTCOME = {
  ...PUBLISHED,
  error: { type: 'string', description: 'where it was not published: why' },
  code: { type: 'string' },
} as const

/** Publishing, and messages as they come. */
export function publishRoutes(
  publisher: Pick<Publisher, 'publish' | 'publishAll'>,
  live: LiveMessages,
  bodyBytesMax: number,
): ApiRoute[] {
  const place = { tag: 'messages', role: 'publish' } as const
  return [
    {
      ...{ ...place, method: 'POST', path: '/tenants/:tenant/publish', bodyBytesMax },
      summary: 'Publishes a message; answers when it is stored wherever it must be.',
      body: MESSAGE,
      result: { type: 'object', properties: PUBLISHED },
      answer: (request) => publisher.publish(tenantOf(request), request.body as GivenMessage),
    },
    {
      ...{ ...place, method: 'POST', path: '/tenants/:tenant/publish/batch', bodyBytesMax },
      summary: 'Publishes up to 1,000 messages in their order; tells what became of each.',
      body: {
        type: 'object',
        required: ['messages'],
        additionalProperties: false,
        properties: { messages: { type: 'array', minItems: 1, maxItems: BATCH_MAX, items: MESSAGE } },
      },
      result: {
        type: 'object',
        properties: {
          failed: { type: 'integer', description: 'how many were not published' },
          outcomes: { type: 'array', items: { type: 'object', properties: OUTCOME } },
        },
      },
      answer: async (request) => {
        const { messages } = request.body as { messages: GivenMessage[] }
        const outcomes = await publisher.publishAll(tenantOf(request), messages)
        return { failed: outcomes.filter(({ error }) => error !== undefined).length, outcomes }
      },
    },
    {
      ...{ ...place, method: 'GET', path: '/tenants/:tenant/messages' },
      summary:
        'Tells messages as they are published, on whichever node, by server-sent events: message, retained, and dropped where the reader is too slow.',
      query: {
        filter: {
          anyOf: [{ type: 'string' }, { type: 'array', items: { type: 'string' } }],
          description: 'topic filter; may be repeated',
        },
        retained: { type: 'boolean', default: false, description: 'true: what is retained comes first' },
      },
      needs: ['filter'],
      stream: (request, sink) => {
        const { filter, retained } = request.query
        return live.open(tenantOf(request), { filters: [filter ?? []].flat(), retained: isTrue(retained) }, sink)
      },
    },
  ]
}
