/** Converts messages between their protobuf form, the broker's form and the JSON form of the HTTP API. */
import { asBuffer } from '../../base/binary.ts'
import { type Clock, toWallMs } from '../../base/clock.ts'
import { hlcToMs } from '../../base/hlc.ts'
import type { TenantId } from '../../base/ids.ts'
import { type Message, NO_BYTES, NO_EXPIRY, type QoS, remainingExpirySeconds } from '../../base/message.ts'
import { decodeForwarded, encodeForwarded, type ForwardedProperties } from '../../mqtt/codec/index.ts'
import type { Message as ProtoMessage, StoredMessage } from '../../rpc/generated/message.ts'
import { invalidField } from '../../rpc/services/validate.ts'
import { MESSAGE_OPTIONS, type MessageInput, type MessageOutput, showBytes, showProperties, toMessage } from './dto.ts'
import type { ApiPublisher } from './publisher.ts'

/** Validates a message from the HTTP API and converts it to protobuf. */
export function toProtoMessage(given: MessageInput): ProtoMessage {
  return protoOf(toMessage(given, null, 0))
}

/** Like {@link ApiPublisher.accept}, for a message in protobuf form. */
export function acceptProtoMessage(publisher: ApiPublisher, tenant: TenantId, given: ProtoMessage): Message {
  const { topic, payload, qos, retain, expirySeconds, payloadFormatIndicator, clientId } = given
  const expiryMax = MESSAGE_OPTIONS.expirySeconds.maximum
  if (qos > 2) throw invalidField('qos', '0, 1 or 2')
  if ((payloadFormatIndicator ?? 0) > 1) throw invalidField('payload_format_indicator', '0 or 1')
  if ((expirySeconds ?? 0) > expiryMax) throw invalidField('expiry_seconds', `at most ${expiryMax}`)
  const properties = propertiesOf(given)
  const input: MessageInput = {
    topic,
    qos: qos as QoS,
    retain,
    clientId,
    ...(expirySeconds === null ? {} : { expirySeconds }),
    ...showProperties(properties),
  }
  const message = publisher.accept(tenant, input, payload)
  // The JSON form groups user properties by name, but subscribers must get them in order [MQTT-3.3.2-18].
  message.properties = encodeForwarded(properties)
  return message
}

/** Converts a stored message to protobuf. If `content` is false, the payload and properties are omitted. */
export function toStoredMessage(message: Message, clock: Clock, content: boolean): StoredMessage {
  const shown = content ? message : { ...message, payload: NO_BYTES, properties: NO_BYTES }
  return {
    message: protoOf({ ...shown, expirySeconds: remainingExpirySeconds(message, clock.now()) }),
    payloadBytes: message.payload.length,
    acceptedAtMs: Math.trunc(toWallMs(clock, hlcToMs(message.timestamp))),
  }
}

/** Converts a stored message to its JSON form. `content` tells whether it includes its payload. */
export function showStoredMessage(stored: StoredMessage, content: boolean): MessageOutput {
  const { topic, payload, qos, retain, expirySeconds, clientId } = stored.message
  return {
    topic,
    ...(content ? showBytes('payload', payload) : {}),
    bytes: stored.payloadBytes,
    qos: qos as QoS,
    retain,
    time: new Date(stored.acceptedAtMs).toISOString(),
    ...(expirySeconds === null ? {} : { expirySeconds }),
    ...showProperties(propertiesOf(stored.message)),
    ...(clientId === '' ? {} : { clientId }),
  }
}

function protoOf({ topic, payload, qos, retain, expirySeconds, properties, publisher }: Message): ProtoMessage {
  const decoded = decodeForwarded(properties)
  return {
    topic,
    payload,
    qos,
    retain,
    expirySeconds: expirySeconds === NO_EXPIRY ? null : expirySeconds,
    payloadFormatIndicator: decoded.payloadFormatIndicator ?? null,
    contentType: decoded.contentType ?? null,
    responseTopic: decoded.responseTopic ?? null,
    correlationData: decoded.correlationData ?? null,
    userProperties: (decoded.userProperties ?? []).map(([name, value]) => ({ name, value })),
    clientId: publisher,
  }
}

function propertiesOf(message: ProtoMessage): ForwardedProperties {
  const { payloadFormatIndicator, contentType, responseTopic, correlationData, userProperties } = message
  const properties: ForwardedProperties = {}
  if (payloadFormatIndicator !== null) properties.payloadFormatIndicator = payloadFormatIndicator
  if (contentType !== null) properties.contentType = contentType
  if (responseTopic !== null) properties.responseTopic = responseTopic
  if (correlationData !== null) properties.correlationData = asBuffer(correlationData)
  if (userProperties.length > 0) properties.userProperties = userProperties.map(({ name, value }) => [name, value])
  return properties
}
