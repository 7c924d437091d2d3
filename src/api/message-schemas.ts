/** Schemas of a message in its JSON form. */
import { Type } from '@sinclair/typebox'
import { BrokerError } from '../base/errors.ts'
import { FIELD_BYTES_MAX } from '../mqtt/validation.ts'
import { includesRole, PAYLOAD_ROLE } from '../rpc/access/api-roles.ts'
import type { ApiRequest } from './index.ts'
import { choice, field, list, object, optional, record, refine } from './schema.ts'

const text = (description: string) => Type.String({ maxLength: FIELD_BYTES_MAX, description })

const MESSAGE_OPTIONS = {
  qos: choice([0, 1, 2], {
    type: 'integer',
    default: 0,
    description: 'Quality of service. At 1 and 2, the response confirms that the message is persisted.',
  }),
  retain: Type.Boolean({
    default: false,
    description: 'Retain the message for future subscribers. An empty payload deletes the retained message.',
  }),
  expirySeconds: Type.Integer({
    minimum: 0,
    maximum: 0xffff_fffe,
    description: 'Message Expiry Interval. By default the message never expires.',
  }),
  payloadFormatIndicator: choice([0, 1], {
    type: 'integer',
    description: 'Payload Format Indicator: 1 declares that the payload is UTF-8, and the broker validates it.',
  }),
  contentType: text('Content Type, such as application/json.'),
  responseTopic: text('Response Topic, for request/response messaging.'),
  correlationData: text('Correlation Data, as text.'),
  clientId: text("The client id to publish as. That client's No Local subscriptions do not receive the message."),
}

const BASE64 = Type.String({ contentEncoding: 'base64' })

export const MESSAGE = object({
  topic: Type.String({ minLength: 1, maxLength: FIELD_BYTES_MAX }),
  payload: Type.Optional(field('string', 'A text payload.')),
  payloadBase64: Type.Optional(refine(BASE64, { description: 'A binary payload, instead of `payload`.' })),
  ...optional(MESSAGE_OPTIONS),
  correlationDataBase64: Type.Optional(
    refine(BASE64, { description: 'Binary Correlation Data, instead of `correlationData`.' }),
  ),
  userProperties: Type.Optional(
    record(Type.Union([field('string'), list(field('string'))]), {
      description: 'User Properties by name. A name that occurs more than once has a list of values.',
    }),
  ),
})

export const MESSAGE_OUTPUT = object({
  ...MESSAGE.properties,
  qos: MESSAGE_OPTIONS.qos,
  retain: MESSAGE_OPTIONS.retain,
  bytes: field('integer', 'Payload size in bytes.'),
  time: Type.String({ format: 'date-time', description: 'When the broker accepted the message.' }),
})

export const PAYLOAD = Type.Boolean({ default: false, description: 'Include payloads and properties.' })

export function withPayload({ query, caller }: ApiRequest<unknown, { payload?: boolean }>): boolean {
  if (!query.payload) return false
  if (includesRole(caller.role, PAYLOAD_ROLE)) return true
  throw new BrokerError(
    'NOT_AUTHORIZED',
    `Cannot show payloads: this requires the API role "${PAYLOAD_ROLE}", but the token has the role "${caller.role}"`,
  )
}
