import { isUtf8 } from 'node:buffer'
import { asBuffer } from '../../base/binary.ts'
import { type Clock, toWallMs } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import { hlcToMs } from '../../base/hlc.ts'
import { type Message, NO_BYTES, NO_EXPIRY, type QoS, remainingExpirySeconds } from '../../base/message.ts'
import { isValidTopicName } from '../../base/topic.ts'
import { decodeForwarded, encodeForwarded, type ForwardedProperties } from '../../mqtt/codec/index.ts'

/** Maximum size of a string or binary field in a packet (MQTT 5.0 1.5.4, 1.5.6). */
const FIELD_BYTES_MAX = 65_535

/**
 * A message in the JSON form that API callers send. The payload and the correlation data each have a text field and a
 * `Base64` field for binary content. If neither is set, the value is empty.
 */
export interface MessageInput {
  topic: string
  payload?: string
  payloadBase64?: string
  qos?: QoS
  retain?: boolean
  expirySeconds?: number
  payloadFormatIndicator?: 0 | 1
  contentType?: string
  responseTopic?: string
  correlationData?: string
  correlationDataBase64?: string
  /** MQTT 5 user properties by name. A name that occurs more than once has a list of values. */
  userProperties?: Readonly<Record<string, string | readonly string[]>>
  clientId?: string
}

const text = (description: string) => ({ type: 'string', maxLength: FIELD_BYTES_MAX, description }) as const

/** Schemas of the {@link MessageInput} options that are simple enough to also be query parameters. */
export const MESSAGE_OPTIONS = {
  qos: {
    type: 'integer',
    enum: [0, 1, 2],
    default: 0,
    description: 'Quality of service. At 1 and 2, the response confirms that the message is persisted.',
  },
  retain: {
    type: 'boolean',
    default: false,
    description: 'Retain the message for future subscribers. An empty payload deletes the retained message.',
  },
  expirySeconds: {
    type: 'integer',
    minimum: 0,
    maximum: 0xffff_fffe,
    description: 'Message Expiry Interval. By default the message never expires.',
  },
  payloadFormatIndicator: {
    type: 'integer',
    enum: [0, 1],
    description: 'Payload Format Indicator: 1 declares that the payload is UTF-8, and the broker validates it.',
  },
  contentType: text('Content Type, such as application/json.'),
  responseTopic: text('Response Topic, for request/response messaging.'),
  correlationData: text('Correlation Data, as text.'),
  clientId: text("The client id to publish as. That client's No Local subscriptions do not receive the message."),
} as const

const BASE64 = { type: 'string', contentEncoding: 'base64' } as const

/** Returns the request body limit, which fits one maximum-size message in base64. A batch has the same limit. */
export function messageBodyBytes(packetBytesMax: number): number {
  return Math.ceil((packetBytesMax * 4) / 3) + FIELD_BYTES_MAX
}

/** JSON Schema of {@link MessageInput}. */
export const MESSAGE = {
  type: 'object',
  required: ['topic'],
  additionalProperties: false,
  properties: {
    topic: { type: 'string', minLength: 1, maxLength: FIELD_BYTES_MAX },
    payload: { type: 'string', description: 'A text payload.' },
    payloadBase64: { ...BASE64, description: 'A binary payload, instead of `payload`.' },
    ...MESSAGE_OPTIONS,
    correlationDataBase64: { ...BASE64, description: 'Binary Correlation Data, instead of `correlationData`.' },
    userProperties: {
      type: 'object',
      description: 'User Properties by name. A name that occurs more than once has a list of values.',
      additionalProperties: { anyOf: [{ type: 'string' }, { type: 'array', items: { type: 'string' } }] },
    },
  },
} as const

/** Converts the JSON form to a Message. The topic is not validated here, but by the router. */
export function toMessage(given: MessageInput, payload: Uint8Array | null, timestamp: number): Message {
  return {
    topic: given.topic,
    payload: payload ?? bytesOf('payload', given.payload, given.payloadBase64) ?? NO_BYTES,
    qos: given.qos ?? 0,
    retain: given.retain ?? false,
    properties: propertiesOf(given),
    expirySeconds: given.expirySeconds ?? NO_EXPIRY,
    timestamp,
    publisher: given.clientId === undefined ? '' : checkText('clientId', given.clientId),
  }
}

function propertiesOf(given: MessageInput): Uint8Array {
  const { payloadFormatIndicator, contentType, responseTopic, userProperties } = given
  const correlationData = bytesOf('correlationData', given.correlationData, given.correlationDataBase64)
  const properties: ForwardedProperties = {}
  if (payloadFormatIndicator !== undefined) properties.payloadFormatIndicator = payloadFormatIndicator
  if (contentType !== undefined) properties.contentType = checkText('contentType', contentType)
  if (responseTopic !== undefined) {
    if (!isValidTopicName(responseTopic))
      throw invalidMessage(`"responseTopic" is not a valid topic name: ${quote(responseTopic)}`)
    properties.responseTopic = responseTopic
  }
  if (correlationData !== null) {
    if (correlationData.length > FIELD_BYTES_MAX)
      throw invalidMessage(`"correlationData" is over ${FIELD_BYTES_MAX} bytes`)
    properties.correlationData = correlationData
  }
  if (userProperties !== undefined) {
    properties.userProperties = Object.entries(userProperties).flatMap(([name, values]) =>
      [values]
        .flat()
        .map((value): [string, string] => [
          checkText('userProperties', name),
          checkText(`userProperties.${name}`, value),
        ]),
    )
  }
  return encodeForwarded(properties)
}

function bytesOf(name: string, text: string | undefined, base64: string | undefined): Buffer | null {
  if (base64 === undefined) return text === undefined ? null : Buffer.from(text)
  if (text !== undefined) throw invalidMessage(`"${name}" and "${name}Base64" are mutually exclusive`)
  if (!/^[\w+/-]*={0,2}$/.test(base64)) throw invalidMessage(`"${name}Base64" is not base64`)
  return Buffer.from(base64, 'base64')
}

function checkText(name: string, value: string): string {
  if (value.includes('\0')) throw invalidMessage(`"${name}" contains U+0000`) // An MQTT string must not contain U+0000 [MQTT-1.5.4-2].
  if (value.length * 3 <= FIELD_BYTES_MAX || Buffer.byteLength(value) <= FIELD_BYTES_MAX) return value
  throw invalidMessage(`"${name}" is over ${FIELD_BYTES_MAX} bytes`)
}

function invalidMessage(what: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `Cannot publish a message: ${what}`)
}

/** Quotes caller input for an error message, truncated to 100 characters. */
export function quote(value: string): string {
  return JSON.stringify(value.length > 100 ? `${value.slice(0, 100)}...` : value)
}

/** A message in the JSON form that the API returns. It has the same field names as {@link MessageInput}. */
export interface MessageOutput extends MessageInput {
  qos: QoS
  retain: boolean
  /** The payload size in bytes. */
  bytes: number
  /** When the broker accepted the message, in ISO 8601. */
  time: string
}

/**
 * Converts a message to its JSON form, with the remaining lifetime as `expirySeconds`. If `payload` is false, the
 * payload and properties are omitted, for callers that may not read messages.
 */
export function showMessage(message: Message, clock: Clock, payload: boolean): MessageOutput {
  const { topic, qos, retain, publisher, timestamp } = message
  const expirySeconds = remainingExpirySeconds(message, clock.now())
  return {
    topic,
    ...(payload ? showBytes('payload', message.payload) : {}),
    bytes: message.payload.length,
    qos,
    retain,
    time: new Date(toWallMs(clock, hlcToMs(timestamp))).toISOString(),
    ...(expirySeconds === NO_EXPIRY ? {} : { expirySeconds }),
    ...(payload && message.properties.length > 0 ? showProperties(decodeForwarded(message.properties)) : {}),
    ...(publisher === '' ? {} : { clientId: publisher }),
  }
}

/**
 * Returns a message's payload or correlation data as a JSON field: as text under `name` if it is valid UTF-8, otherwise
 * in base64 under `name` plus `Base64`.
 */
export function showBytes(name: 'payload' | 'correlationData', bytes: Uint8Array): Partial<MessageInput> {
  const buffer = asBuffer(bytes)
  return isUtf8(buffer) ? { [name]: buffer.toString() } : { [`${name}Base64`]: buffer.toString('base64') }
}

export function showProperties(properties: ForwardedProperties): Partial<MessageInput> {
  const { payloadFormatIndicator, contentType, responseTopic, correlationData, userProperties = [] } = properties
  const byName = new Map<string, string | string[]>()
  for (const [name, value] of userProperties) {
    const known = byName.get(name)
    byName.set(name, known === undefined ? value : [known, value].flat())
  }
  return {
    ...(payloadFormatIndicator === undefined ? {} : { payloadFormatIndicator: payloadFormatIndicator as 0 | 1 }),
    ...(contentType === undefined ? {} : { contentType }),
    ...(responseTopic === undefined ? {} : { responseTopic }),
    ...(correlationData === undefined ? {} : showBytes('correlationData', correlationData)),
    ...(byName.size === 0 ? {} : { userProperties: Object.fromEntries(byName) }),
  }
}
