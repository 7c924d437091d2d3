import { asCivil } from '../../../../src/base/time/civil-time.ts'
import { lastTimestamp } from '../../../../src/base/time/hlc.ts'
import type { Connector, OutboundMessage } from '../../../../src/connectors/contract.ts'
import { parseDefinition } from '../../../../src/connectors/definition.ts'
import type { KafkaDefinition } from '../../../../src/connectors/kafka/definition.ts'
import { type Message, NO_BYTES, NO_EXPIRY } from '../../../../src/domain/message.ts'

export const ACCEPTED_MS = Date.now() - 60_000

export function kafkaConnector(options: object, name = 'lake'): Connector<KafkaDefinition> {
  const definition = parseDefinition({ type: 'kafka', brokers: ['127.0.0.1:9092'], ...options }) as KafkaDefinition
  return { tenant: definition.tenant, name, id: `id${name}`, version: 1, source: 'api', paused: false, definition }
}

export function outbound(topic: string, payload: string | Buffer, changes: Partial<Message> = {}): OutboundMessage {
  const message: Message = {
    topic,
    payload: Buffer.from(payload),
    qos: 1,
    retain: false,
    properties: NO_BYTES,
    expirySeconds: NO_EXPIRY,
    timestamp: lastTimestamp(ACCEPTED_MS),
    publisher: 'device-1',
    ...changes,
  }
  return { id: 'entry-1', kind: 'message', timeMs: asCivil(ACCEPTED_MS), message }
}
