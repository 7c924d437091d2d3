import { Type } from '@sinclair/typebox'
import { route, streamRoute } from '../../api/define-route.ts'
import { MESSAGE } from '../../api/message-schemas.ts'
import { field, list, object, optional } from '../../api/schema.ts'
import { BrokerError } from '../../base/errors.ts'
import type { MqttServiceClient } from '../../mqtt/index.ts'
import { BATCH_MAX } from '../../mqtt/service.ts'
import { BATCH_TIMED_OUT } from './publisher.ts'
import type { LiveMessages } from './subscribe-sse.ts'
import { LIVE_EVENTS } from './subscribe-sse.ts'

const PUBLISHED = {
  reasonCode: field('integer', 'The PUBACK reason code: 0, or 16 if no subscriber matched.'),
  reason: field('string'),
}
const NOTE = field('string', 'What the message rules did with the message. Absent if it stayed on its topic.')
const FAILURE = {
  error: field('string', 'Why the message was not published. Absent on success.'),
  code: field('string'),
}

/** Routes for publishing messages and for subscribing over server-sent events. */
export function publishRoutes(
  publisher: Pick<MqttServiceClient, 'publish' | 'publishAll'>,
  live: LiveMessages,
  bodyBytesMax: number,
) {
  return [
    route('POST /tenants/{tenant}/publish', {
      role: 'publish',
      tag: 'messages',
      summary: 'Publish a message. At QoS 1 and 2, the response is sent once the message is persisted.',
      audited: false,
      concurrent: true,
      body: MESSAGE,
      bodyBytesMax,
      result: object({ ...PUBLISHED, note: Type.Optional(NOTE) }),
      handle: async ({ params, body, holder }) => {
        const { reasonCode, reason, note } = await publisher.publish(params.tenant, body, !holder.isOperator)
        return { reasonCode, reason, ...(note && { note }) }
      },
    }),
    route('POST /tenants/{tenant}/publish/batch', {
      role: 'publish',
      tag: 'messages',
      summary: 'Publish up to 1,000 messages in order and return a result for each.',
      audited: false,
      concurrent: true,
      body: object({ messages: Type.Array(MESSAGE, { minItems: 1, maxItems: BATCH_MAX }) }),
      bodyBytesMax,
      result: object({
        failed: field('integer', 'Number of messages that were not published.'),
        outcomes: list(object({ ...PUBLISHED, ...optional(FAILURE) })),
      }),
      handle: async (request) => {
        const { messages } = request.body
        const outcomes = await publisher.publishAll(request.params.tenant, messages, !request.holder.isOperator)
        if (outcomes.some(({ error }) => error === BATCH_TIMED_OUT))
          throw new BrokerError('OVERLOADED', BATCH_TIMED_OUT)
        return { failed: outcomes.filter(({ error }) => error !== undefined).length, outcomes }
      },
    }),
    streamRoute('GET /tenants/{tenant}/messages', {
      role: 'publish',
      tag: 'messages',
      summary: 'Stream matching messages from the whole cluster as server-sent events.',
      query: {
        filter: Type.Union([field('string'), list(field('string'))], { description: 'Topic filter. May be repeated.' }),
        retained: Type.Boolean({
          default: false,
          description: 'Send the retained messages that match the filter before any live messages.',
        }),
      },
      requiredQuery: ['filter'],
      result: LIVE_EVENTS,
      stream: ({ params, query: { filter = [], retained = false }, holder, charge, checkpoint }, sink) =>
        live.open(params.tenant, { filters: [filter].flat(), retained, holder, charge, checkpoint }, sink),
    }),
  ]
}
