/** Converts stored messages from the broker's form to protobuf, and from protobuf to the JSON form of the HTTP API. */
import { civilOfTimestamp } from '../../base/time/civil-time.ts'
import type { Clock } from '../../base/time/clock.ts'
import { type Message, NO_BYTES, NO_EXPIRY, type QoS, remainingExpirySeconds } from '../../domain/message.ts'
import { decodeForwarded } from '../../mqtt/codec/index.ts'
import { showBytes, showMessageProperties } from '../../mqtt/message-json.ts'
import type { Message as ProtoMessage, StoredMessage } from '../../rpc/generated/message.ts'
import type { MessageOutput } from './dto.ts'

/** Converts a stored message to protobuf. If `content` is false, the payload and properties are omitted. */
export function toStoredMessage(message: Message, clock: Clock, content: boolean): StoredMessage {
  const shown = content ? message : { ...message, payload: NO_BYTES, properties: NO_BYTES }
  return {
    message: protoOf({ ...shown, expirySeconds: remainingExpirySeconds(message, clock.now()) }),
    payloadBytes: message.payload.length,
    acceptedAtMs: civilOfTimestamp(clock, message.timestamp),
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
    ...showMessageProperties(stored.message),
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
