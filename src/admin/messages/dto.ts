import { isUtf8 } from 'node:buffer'
import { type Clock, toWallMs } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import { hlcToMs } from '../../base/hlc.ts'
import { type Message, NO_BYTES, NO_EXPIRY, type QoS, remainingExpirySeconds } from '../../base/message.ts'
import { isValidTopicName } from '../../base/topic.ts'
import { decodeForwarded, encodeForwarded, type ForwardedProperties } from '../../mqtt/codec/index.ts'

/** Of a text or of binary data in a packet (MQTT 5.0 1.5.4, 1.5.6). */
const FIELD_BYTES_MAX = 65_535

/**
 * A message as callers write it. What is text in most messages and bytes in some has two names: one for the text, one
 * for its bytes in base64. Without either it is empty.
 */
export interface GivenMessage {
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
  /** A name that occurs more than once has a list. */
  userProperties?: Readonly<Record<string, string | readonly string[]>>
  clientId?: string
}

const text = (description: string) => ({ type: 'string', maxLength: FIELD_BYTES_MAX, description }) as const

/** Fields of {@link GivenMessage} but its topic and payload: those that fit into a query as well. */
export const MESSAGE_OPTIONS = {
  qos: { type: 'integer', enum: [0, 1, 2], default: 0, description: 'from 1 on the answer means: stored' },
  retain: { type: 'boolean', default: false, description: 'kept for later subscribers; an empty payload clears' },
  expirySeconds: { type: 'integer', minimum: 0, maximum: 0xffff_fffe, description: 'absent: it does not expire' },
  payloadFormatIndicator: { type: 'integer', enum: [0, 1], description: '1: the payload is UTF-8, and is checked' },
  contentType: text('such as application/json'),
  responseTopic: text('where an answer is to go'),
  correlationData: text('what an answer is to carry'),
  clientId: text('whose message it is: its own subscriptions with no-local do not get it'),
} as const

const BASE64 = { type: 'string', contentEncoding: 'base64' } as const

/** Of a body with a message as large as a packet may be, in base64; a batch may have as much. */
export function messageBodyBytes(packetBytesMax: number): number {
  return Math.ceil((packetBytesMax * 4) / 3) + FIELD_BYTES_MAX
}

/** JSON Schema of {@link GivenMessage}. */
export const MESSAGE = {
  type: 'object',
  required: ['topic'],
  additionalProperties: false,
  properties: {
    topic: { type: 'string', minLength: 1, maxLength: FIELD_BYTES_MAX },
    payload: { type: 'string', description: 'text' },
    payloadBase64: { ...BASE64, description: 'bytes, instead of a text' },
    ...MESSAGE_OPTIONS,
    correlationDataBase64: { ...BASE64, description: 'bytes, instead of a text' },
    userProperties: {
      type: 'object',
      description: 'names and texts; a name that occurs more than once has a list',
      additionalProperties: { anyOf: [{ type: 'string' }, { type: 'array', items: { type: 'string' } }] },
    },
  },
} as const

/** The message that is meant; its topic is checked by whoever routes it. */
export function toMessage(given: GivenMessage, payload: Uint8Array | null, timestamp: number): Message {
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

function propertiesOf(given: GivenMessage): Uint8Array {
  const { payloadFormatIndicator, contentType, responseTopic, userProperties } = given
  const correlationData = bytesOf('correlationData', given.correlationData, given.correlationDataBase64)
  const properties: ForwardedProperties = {}
  if (payloadFormatIndicator !== undefined) properties.payloadFormatIndicator = payloadFormatIndicator
  if (contentType !== undefined) properties.contentType = checkText('contentType', contentType)
  if (responseTopic !== undefined) {
    if (!isValidTopicName(responseTopic)) throw wrong(`"responseTopic" is no topic name: ${quote(responseTopic)}`)
    properties.responseTopic = responseTopic
  }
  if (correlationData !== null) {
    if (correlationData.length > FIELD_BYTES_MAX) throw wrong(`"correlationData" is over ${FIELD_BYTES_MAX} bytes`)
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
  if (text !== undefined) throw wrong(`"${name}" and "${name}Base64" exclude each other`)
  if (!/^[\w+/-]*={0,2}$/.test(base64)) throw wrong(`"${name}Base64" is not base64`)
  return Buffer.from(base64, 'base64')
}

function checkText(name: string, value: string): string {
  if (value.includes('\0')) throw wrong(`"${name}" holds U+0000`) // [MQTT-1.5.4-2]
  if (value.length * 3 <= FIELD_BYTES_MAX || Buffer.byteLength(value) <= FIELD_BYTES_MAX) return value
  throw wrong(`"${name}" is over ${FIELD_BYTES_MAX} bytes`)
}

function wrong(what: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `Cannot publish a message: ${what}`)
}

/** For an error: what the caller wrote, and no more of it than helps. */
export function quote(value: string): string {
  return JSON.stringify(value.length > 100 ? `${value.slice(0, 100)}...` : value)
}

/** A message as readers see it, in the words of {@link GivenMessage}. */
export interface ShownMessage extends GivenMessage {
  qos: QoS
  retain: boolean
  /** Of the payload. */
  bytes: number
  /** When the broker accepted it, in ISO 8601. */
  time: string
}

/** Without `payload`: what one may know who may not read messages. `expirySeconds` is what is left. */
export function showMessage(message: Message, clock: Clock, payload: boolean): ShownMessage {
  const { topic, qos, retain, publisher, timestamp } = message
  const expirySeconds = remainingExpirySeconds(message, clock.now())
  return {
    topic,
    ...(payload ? showBytes('payload', message.payload) : {}),
    bytes: message.payload.length,
    ...{ qos, retain, time: new Date(toWallMs(clock, hlcToMs(timestamp))).toISOString() },
    ...(expirySeconds === NO_EXPIRY ? {} : { expirySeconds }),
    ...(payload && message.properties.length > 0 ? showProperties(decodeForwarded(message.properties)) : {}),
    ...(publisher === '' ? {} : { clientId: publisher }),
  }
}

/** As text where it is one. */
export function showBytes(name: 'payload' | 'correlationData', bytes: Uint8Array): Partial<GivenMessage> {
  const buffer = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
  return isUtf8(buffer) ? { [name]: buffer.toString() } : { [`${name}Base64`]: buffer.toString('base64') }
}

export function showProperties(properties: ForwardedProperties): Partial<GivenMessage> {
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
