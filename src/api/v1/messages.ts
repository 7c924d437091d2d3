import { MESSAGE, MESSAGE_OUTPUT, type MessageInput } from '../../admin/messages/dto.ts'
import type { TenantId } from '../../base/ids.ts'
import type { MqttServiceClient } from '../../mqtt/index.ts'
import { BATCH_MAX } from '../../mqtt/service.ts'
import type { ApiRequest, ApiRoute } from '../index.ts'
import type { LiveMessages } from './subscribe-sse.ts'

export const tenantOf = ({ params }: ApiRequest) => params.tenant as TenantId
export const isTrue = (text: unknown) => text === true || text === 'true'

const PUBLISHED = {
  reasonCode: { type: 'integer', description: 'The PUBACK reason code: 0, or 16 if no subscriber matched.' },
  reason: { type: 'string' },
} as const
const OUTCOME = {
  ...PUBLISHED,
  error: { type: 'string', description: 'Why the message was not published. Absent on success.' },
  code: { type: 'string' },
} as const

/** Routes for publishing messages and for subscribing over server-sent events. */
export function publishRoutes(
  publisher: Pick<MqttServiceClient, 'publish' | 'publishAll'>,
  live: LiveMessages,
  bodyBytesMax: number,
): ApiRoute[] {
  const place = { tag: 'messages', role: 'publish' } as const
  return [
    {
      ...place,
      method: 'POST',
      path: '/tenants/:tenant/publish',
      audited: false,
      concurrent: true,
      bodyBytesMax,
      summary: 'Publish a message. At QoS 1 and 2, the response is sent once the message is persisted.',
      body: MESSAGE,
      result: { type: 'object', required: ['reasonCode', 'reason'], properties: PUBLISHED },
      handle: (request) =>
        publisher.publish(tenantOf(request), request.body as MessageInput, !request.holder.isOperator),
    },
    {
      ...place,
      method: 'POST',
      path: '/tenants/:tenant/publish/batch',
      audited: false,
      concurrent: true,
      bodyBytesMax,
      summary: 'Publish up to 1,000 messages in order and return a result for each.',
      body: {
        type: 'object',
        required: ['messages'],
        additionalProperties: false,
        properties: { messages: { type: 'array', minItems: 1, maxItems: BATCH_MAX, items: MESSAGE } },
      },
      result: {
        type: 'object',
        properties: {
          failed: { type: 'integer', description: 'Number of messages that were not published.' },
          outcomes: { type: 'array', items: { type: 'object', properties: OUTCOME } },
        },
      },
      handle: async (request) => {
        const { messages } = request.body as { messages: MessageInput[] }
        const outcomes = await publisher.publishAll(tenantOf(request), messages, !request.holder.isOperator)
        return { failed: outcomes.filter(({ error }) => error !== undefined).length, outcomes }
      },
    },
    {
      ...place,
      method: 'GET',
      path: '/tenants/:tenant/messages',
      summary: 'Stream matching messages from the whole cluster as server-sent events.',
      query: {
        filter: {
          anyOf: [{ type: 'string' }, { type: 'array', items: { type: 'string' } }],
          description: 'Topic filter. May be repeated.',
        },
        retained: {
          type: 'boolean',
          default: false,
          description: 'Send the retained messages that match the filter before any live messages.',
        },
      },
      needs: ['filter'],
      result: {
        message: MESSAGE_OUTPUT,
        retained: MESSAGE_OUTPUT,
        'retained-end': {
          type: 'object',
          required: ['count'],
          properties: {
            count: { type: 'integer', description: 'Number of retained messages sent.' },
            error: { type: 'string', description: 'Why the remaining ones could not be read.' },
            code: { type: 'string' },
          },
        },
      },
      stream: (request, sink) => {
        const {
          query: { filter, retained },
          holder,
          checkpoint,
        } = request
        return live.open(
          tenantOf(request),
          { filters: [filter ?? []].flat(), retained: isTrue(retained), holder, checkpoint },
          sink,
        )
      },
    },
  ]
}
