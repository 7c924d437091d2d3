import { asBuffer } from '../../base/bytes/binary.ts'
import { shortened } from '../../base/text/phrases.ts'
import { civilOfTimestamp, formatCivil } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import { type Message, NO_EXPIRY, type QoS, remainingExpirySeconds } from '../../domain/message.ts'
import { isValidTopicName } from '../../domain/topic.ts'
import { decodeForwarded, encodeForwarded, type ForwardedProperties } from '../../mqtt/codec/index.ts'
import { invalidMessage, type MessageInput, showBytes, showProperties } from '../../mqtt/message-json.ts'
import { FIELD_BYTES_MAX } from '../../mqtt/validation.ts'
import type { Message as PublishedMessage } from '../../rpc/generated/message.ts'

export { type MessageInput, showBytes, showProperties }

/** Returns the request body limit, which fits one maximum-size message in base64. A batch has the same limit. */
export function messageBodyBytes(packetBytesMax: number): number {
  return Math.ceil((packetBytesMax * 4) / 3) + FIELD_BYTES_MAX
}

/** Converts a message from a caller to the broker's form. The topic is not validated here, but by the router. */
export function toMessage(given: PublishedMessage, timestamp: number): Message {
  return {
    topic: given.topic,
    payload: given.payload,
    qos: given.qos as QoS,
    retain: given.retain,
    properties: propertiesOf(given),
    expirySeconds: given.expirySeconds ?? NO_EXPIRY,
    timestamp,
    // JSON can carry an unpaired surrogate. Replace it as storing the message would, so that every receiver sees one id.
    publisher: checkText('clientId', given.clientId).replace(/\p{Cs}/gu, '\ufffd'),
  }
}

function propertiesOf(given: PublishedMessage): Uint8Array {
  const { payloadFormatIndicator, contentType, responseTopic, correlationData, userProperties } = given
  const properties: ForwardedProperties = {}
  if (payloadFormatIndicator !== null) properties.payloadFormatIndicator = payloadFormatIndicator
  if (contentType !== null) properties.contentType = checkText('contentType', contentType)
  if (responseTopic !== null) {
    if (!isValidTopicName(responseTopic))
      throw invalidMessage(`"responseTopic" is not a valid topic name: ${quote(responseTopic)}`)
    properties.responseTopic = checkText('responseTopic', responseTopic)
  }
  if (correlationData !== null) {
    if (correlationData.length > FIELD_BYTES_MAX)
      throw invalidMessage(`"correlationData" is over ${FIELD_BYTES_MAX} bytes`)
    properties.correlationData = asBuffer(correlationData)
  }
  if (userProperties.length > 0) {
    properties.userProperties = userProperties.map(({ name, value }) => [
      checkText('userProperties', name),
      checkText(`userProperties.${name}`, value),
    ])
  }
  return encodeForwarded(properties)
}

function checkText(name: string, value: string): string {
  if (value.includes('\0')) throw invalidMessage(`"${name}" contains U+0000`) // An MQTT string must not contain U+0000 [MQTT-1.5.4-2].
  if (value.length * 3 <= FIELD_BYTES_MAX || Buffer.byteLength(value) <= FIELD_BYTES_MAX) return value
  throw invalidMessage(`"${name}" is over ${FIELD_BYTES_MAX} bytes`)
}

/** Quotes caller input for an error message, truncated to 100 characters. */
export function quote(value: string): string {
  return JSON.stringify(shortened(value, 100))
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
    time: formatCivil(civilOfTimestamp(clock, timestamp)),
    ...(expirySeconds === NO_EXPIRY ? {} : { expirySeconds }),
    ...(payload && message.properties.length > 0 ? showProperties(decodeForwarded(message.properties)) : {}),
    ...(publisher === '' ? {} : { clientId: publisher }),
  }
}
