/**
 * Converts messages and publish results between their gRPC form and their JSON form. The HTTP API uses the JSON form.
 */
import { isUtf8 } from 'node:buffer'
import { asBuffer } from '../base/bytes/binary.ts'
import { BrokerError } from '../base/errors.ts'
import { NO_BYTES, type QoS } from '../domain/message.ts'
import type { Message } from '../rpc/generated/message.ts'
import type { PublishBatchResponse, PublishOutcome, PublishResponse } from '../rpc/generated/mqtt.ts'
import { type ForwardedProperties, reasonName } from './codec/index.ts'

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

/** The result of one message in a batch. `error` and `code` are set if it was not published. */
export type BatchPublishResult = Omit<PublishResponse, 'note'> & { error?: string; code?: string }

export function fromMessageJson(given: MessageInput): Message {
  return {
    topic: given.topic,
    payload: bytesOf('payload', given.payload, given.payloadBase64) ?? NO_BYTES,
    qos: given.qos ?? 0,
    retain: given.retain ?? false,
    expirySeconds: given.expirySeconds ?? null,
    payloadFormatIndicator: given.payloadFormatIndicator ?? null,
    contentType: given.contentType ?? null,
    responseTopic: given.responseTopic ?? null,
    correlationData: bytesOf('correlationData', given.correlationData, given.correlationDataBase64),
    userProperties: Object.entries(given.userProperties ?? {}).flatMap(([name, values]) =>
      [values].flat().map((value) => ({ name, value })),
    ),
    clientId: given.clientId ?? '',
  }
}

/** Returns the MQTT 5 properties of a message as JSON fields. */
export function showMessageProperties(message: Message): Partial<MessageInput> {
  const { payloadFormatIndicator, contentType, responseTopic, correlationData } = message
  return showProperties({
    ...(payloadFormatIndicator === null ? {} : { payloadFormatIndicator }),
    ...(contentType === null ? {} : { contentType }),
    ...(responseTopic === null ? {} : { responseTopic }),
    ...(correlationData === null ? {} : { correlationData: asBuffer(correlationData) }),
    userProperties: message.userProperties.map(({ name, value }) => [name, value]),
  })
}

/** Publishes a JSON batch with `publish`. A message that cannot be converted fails without stopping the others. */
export async function publishJsonBatch(
  given: readonly MessageInput[],
  publish: (messages: Message[]) => Promise<PublishBatchResponse>,
): Promise<BatchPublishResult[]> {
  const messages: Message[] = []
  const failures = given.map((each) => {
    try {
      messages.push(fromMessageJson(each))
      return null
    } catch (error) {
      return failedOutcome(error)
    }
  })
  const { outcomes } = messages.length === 0 ? { outcomes: [] } : await publish(messages)
  let next = 0
  return failures.map((failure) => {
    const { reasonCode, reason, error, code } = failure ?? outcomes[next++]!
    return error === null ? { reasonCode, reason } : { reasonCode, reason, error, code: code! }
  })
}

/**
 * Converts the error of a failed publish into the result that the API reports for that message. Rethrows any error that
 * is not a BrokerError.
 */
export function failedOutcome(error: unknown): PublishOutcome {
  if (!(error instanceof BrokerError)) throw error
  const { reasonCode, code, message } = error
  return { reasonCode, reason: reasonName(reasonCode), error: message, code }
}

function bytesOf(name: string, text: string | undefined, base64: string | undefined): Buffer | null {
  if (base64 === undefined) return text === undefined ? null : Buffer.from(text)
  if (text !== undefined) throw invalidMessage(`"${name}" and "${name}Base64" are mutually exclusive`)
  if (!/^[\w+/-]*={0,2}$/.test(base64)) throw invalidMessage(`"${name}Base64" is not base64`)
  return Buffer.from(base64, 'base64')
}

export function invalidMessage(what: string): BrokerError {
  return new BrokerError('INVALID_ARGUMENT', `Cannot publish a message: ${what}`)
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
