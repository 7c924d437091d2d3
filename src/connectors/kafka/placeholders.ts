/**
 * Defines the placeholders for templates that apply to records read from Kafka. The placeholders for outbound messages,
 * which all connector types share, are in rules/text-template.ts.
 */
import type { Placeholders } from '../../rules/text-template.ts'

/** A key or header is cut to this many bytes, which is still too long for a valid MQTT topic. */
const TEXT_BYTES_MAX = 65_536

/** A record that was read from Kafka. */
export interface ConsumedRecord {
  topic: string
  partition: number
  key: Buffer | null
  value: Buffer | null
  headers: readonly (readonly [name: Buffer | null, value: Buffer | null])[]
}

export function recordPlaceholders(tenant: string): Placeholders<ConsumedRecord> {
  return {
    topic: (record) => record.topic,
    partition: (record) => String(record.partition),
    key: (record) => textOf(record.key),
    'header[NAME]': (record, wanted) => textOf(record.headers.findLast(([name]) => textOf(name) === wanted)?.[1]),
    tenant: () => tenant,
  }
}

function textOf(bytes: Buffer | null | undefined): string {
  return bytes?.toString('utf8', 0, TEXT_BYTES_MAX) ?? ''
}

export function eventPlaceholders(tenant: string): Placeholders<{ type: string; clientId?: string | null }> {
  return {
    type: (event) => event.type,
    clientId: (event) => event.clientId ?? '',
    tenant: () => tenant,
  }
}
