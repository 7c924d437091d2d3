/** The JSON form in which the Kafka and HTTP connectors send messages and client events. docs/applications/connector-http.md describes it. */

import { isUtf8 } from 'node:buffer'
import { asBuffer } from '../base/bytes/binary.ts'
import type { CivilMs } from '../base/time/civil-time.ts'
import type { Message, QoS } from '../domain/message.ts'
import { decodeForwarded } from '../mqtt/codec/index.ts'
import type { BrokerEvent } from '../plugin/contract.ts'
import type { OutboundMessage } from './contract.ts'

export interface MessageEnvelope {
  /** The id of the queue entry. It is the same in every delivery attempt, so a receiver can drop duplicates. */
  id: string
  type: 'message'
  tenant: string
  clientId: string
  /** Unix time in ms at which the broker accepted the message. */
  timeMs: CivilMs
  topic: string
  qos: QoS
  retain: boolean
  /** `utf8` if the payload is valid UTF-8, and otherwise `base64`. */
  encoding: 'utf8' | 'base64'
  payload: string
  /** The MQTT 5 properties. Absent if the message has none. */
  properties?: EnvelopeProperties
}

export interface EnvelopeProperties {
  payloadFormatIndicator?: number
  contentType?: string
  responseTopic?: string
  /** The MQTT 5 Correlation Data, encoded in base64. */
  correlationData?: string
  /** The MQTT 5 user properties, as name and value pairs in their original order. A name may occur more than once. */
  userProperties?: readonly (readonly [string, string])[]
  /** The message's lifetime in seconds, counted from its timestamp, {@link MessageEnvelope.timeMs}. */
  messageExpiryInterval?: number
}

export interface EventEnvelope extends BrokerEvent {
  /**
   * Identifies this client event, so that the remote system can drop duplicates. Like the id in {@link
   * MessageEnvelope}, it is the id of the entry in the connector's queue.
   */
  id: string
}

export function messageEnvelope(tenant: string, { id, timeMs, message }: OutboundMessage): MessageEnvelope {
  const { topic, qos, retain, publisher: clientId } = message
  const bytes = asBuffer(message.payload)
  const encoding = isUtf8(bytes) ? 'utf8' : 'base64'
  const envelope: MessageEnvelope = {
    id,
    type: 'message',
    tenant,
    clientId,
    timeMs,
    topic,
    qos,
    retain,
    encoding,
    payload: bytes.toString(encoding),
  }
  if (message.properties.length > 0 || message.expirySeconds >= 0) envelope.properties = propertiesOf(message)
  return envelope
}

/**
 * A connector's queue holds only messages. This encodes a client event, such as a connect or disconnect, as a message
 * payload so that it can be queued.
 */
export function encodeEvent({ type, tenant, clientId, timeMs, reasonCode, detail }: BrokerEvent): Buffer {
  return Buffer.from(JSON.stringify({ type, tenant, clientId, timeMs, reasonCode, detail }))
}

/**
 * Converts a client event from a connector's queue into the JSON object that is sent to the remote system. {@link
 * encodeEvent} wrote the queued payload.
 */
export function eventEnvelope(id: string, message: Message): EventEnvelope {
  return { id, ...(JSON.parse(asBuffer(message.payload).toString()) as BrokerEvent) }
}

function propertiesOf(message: Message): EnvelopeProperties {
  const { correlationData, ...rest } = decodeForwarded(message.properties)
  const properties: EnvelopeProperties = rest
  if (correlationData !== undefined) properties.correlationData = asBuffer(correlationData).toString('base64')
  if (message.expirySeconds >= 0) properties.messageExpiryInterval = message.expirySeconds
  return properties
}
