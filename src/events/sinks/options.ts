import type { OptionTable, OptionValues } from '../../base/option.ts'

/** One place where events go. */
export const SINK_OPTIONS = {
  type: {
    type: 'choice',
    default: 'webhook',
    choices: ['webhook', 'topic', 'log'],
    sentence: 'Whether they are sent by HTTP, published as messages, or written to the log.',
  },
  types: {
    type: 'list',
    default: ['client.connected', 'client.disconnected', 'client.refused'],
    sentence: 'Which events, such as client.* or message.dropped; * is any text.',
  },
  tenants: { type: 'list', default: [], sentence: 'Of which tenants, such as acme-*; an empty list: all.' },
  clients: { type: 'list', default: [], sentence: 'Of which client ids, such as sensor-*; an empty list: all.' },
  url: {
    type: 'string',
    default: null,
    absent: 'needed with type webhook',
    pattern: '^https?://.+$',
    allowed: 'an http or https URL',
    sentence: 'Where a webhook gets them, by POST with JSON, many at a time.',
  },
  headers: {
    type: 'list',
    secret: true,
    default: [],
    sentence: "Headers of a webhook's calls, such as 'Authorization: Bearer ...'.",
  },
  batchMax: {
    type: 'integer',
    default: 500,
    min: 1,
    max: 10_000,
    unit: 'count',
    sentence: 'Events in one call of a webhook.',
  },
  delayMs: {
    type: 'integer',
    default: 1_000,
    min: 0,
    max: 60_000,
    unit: 'ms',
    sentence: 'How long an event may wait for others to come with it.',
  },
  waitingMax: {
    type: 'integer',
    default: 10_000,
    min: 1,
    max: 1_000_000,
    unit: 'count',
    sentence: 'Events that wait while a webhook does not answer; more are lost, and counted.',
  },
  topic: {
    type: 'string',
    default: '$events',
    pattern: '^[^+#\\u0000]{1,200}$',
    allowed: 'a topic without + and #',
    sentence: 'First levels of the topics, closed to clients: client.connected goes to $events/client/connected.',
  },
  tenant: {
    type: 'string',
    default: null,
    absent: 'each event goes to its own tenant',
    sentence: 'Tenant whose clients get the messages.',
  },
  perSecondMax: {
    type: 'integer',
    default: 1_000,
    min: 1,
    max: 100_000,
    unit: 'per second',
    sentence: 'Events that are published or written; more are lost, and counted.',
  },
} as const satisfies OptionTable

export type SinkOptions = OptionValues<typeof SINK_OPTIONS>
