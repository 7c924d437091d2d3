/**
 * Defines the placeholders for templates that apply to records read from Kafka. The placeholders for outbound messages,
 * which all connector types share, are in ../template.ts.
 */
import type { Placeholders } from '../template.ts'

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
    key: (record) => record.key?.toString() ?? '',
    'header[NAME]': (record, wanted) =>
      record.headers.findLast(([name]) => name?.toString() === wanted)?.[1]?.toString() ?? '',
    tenant: () => tenant,
  }
}

export function eventPlaceholders(tenant: string): Placeholders<{ type: string; clientId?: string | null }> {
  return {
    type: (event) => event.type,
    clientId: (event) => event.clientId ?? '',
    tenant: () => tenant,
  }
}
