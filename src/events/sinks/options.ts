import type { OptionTable, OptionValues } from '../../base/options/option.ts'

/** The options of one event sink. */
export const SINK_OPTIONS = {
  type: {
    type: 'choice',
    default: 'webhook',
    choices: ['webhook', 'topic', 'log'],
    sentence: 'Where events go: to an HTTP webhook, to MQTT topics, or to the log.',
  },
  types: {
    type: 'list',
    default: ['client.connected', 'client.disconnected', 'client.refused'],
    sentence: 'Event types to send, such as message.dropped or client.*, where * matches any text.',
  },
  tenants: { type: 'list', default: [], sentence: 'Tenants to include, such as acme-*. An empty list includes all.' },
  clients: {
    type: 'list',
    default: [],
    sentence: 'Client ids to include, such as sensor-*. An empty list includes all.',
  },
  url: {
    type: 'string',
    default: null,
    absent: 'required with type webhook',
    pattern: '^https?://.+$',
    allowed: 'an http or https URL',
    sentence: 'URL to which batches of events are posted as JSON (type: webhook).',
  },
  headers: {
    type: 'list',
    secret: true,
    default: [],
    sentence: "Headers sent with every webhook request, such as 'Authorization: Bearer ...'.",
  },
  batchMax: {
    type: 'integer',
    default: 500,
    min: 1,
    max: 10_000,
    unit: 'count',
    sentence: 'Maximum events in one webhook request.',
  },
  delayMs: {
    type: 'integer',
    default: 1_000,
    min: 0,
    max: 60_000,
    unit: 'ms',
    sentence: 'Maximum time that an event waits for its webhook batch to fill.',
  },
  waitingMax: {
    type: 'integer',
    default: 10_000,
    min: 1,
    max: 1_000_000,
    unit: 'count',
    sentence: 'Maximum events queued while the webhook is unavailable. Further events are dropped and counted.',
  },
  topic: {
    type: 'string',
    default: '$events',
    pattern: '^[^+#\\u0000]{1,200}$',
    allowed: 'a topic without + and #',
    sentence:
      'Prefix of the MQTT topics on which events are published (type: topic): client.connected goes to $events/client/connected. Clients cannot publish under it.',
  },
  tenant: {
    type: 'string',
    default: null,
    absent: 'each event is published in its own tenant',
    sentence: 'Tenant in which the events are published as MQTT messages (type: topic).',
  },
  perSecondMax: {
    type: 'integer',
    default: 1_000,
    min: 1,
    max: 100_000,
    unit: 'per second',
    sentence:
      'Maximum rate at which events are published to a topic or written to the log. Further events are dropped and counted.',
  },
} as const satisfies OptionTable

export type SinkOptions = OptionValues<typeof SINK_OPTIONS>
