import type { SettingTable } from './settings-table.ts'

/** What of MQTT a tenant may use. */
export const PROTOCOL_SETTINGS = {
  mqtt31Enabled: { type: 'boolean', default: true, live: true, sentence: 'Accepts MQTT 3.1 clients.' },
  mqtt311Enabled: { type: 'boolean', default: true, live: true, sentence: 'Accepts MQTT 3.1.1 clients.' },
  mqtt5Enabled: { type: 'boolean', default: true, live: true, sentence: 'Accepts MQTT 5.0 clients.' },
  maximumQos: {
    type: 'choice',
    default: 2,
    choices: [0, 1, 2],
    live: true,
    sentence: 'Highest QoS of a PUBLISH, and the highest that a subscription is granted.',
  },
  retainEnabled: {
    type: 'boolean',
    default: true,
    live: true,
    sentence: 'Keeps retained messages.',
  },
  wildcardSubscriptionEnabled: {
    type: 'boolean',
    default: true,
    live: true,
    sentence: 'Allows + and # in topic filters.',
  },
  subscriptionIdentifierEnabled: {
    type: 'boolean',
    default: true,
    live: true,
    sentence: 'Allows subscription identifiers.',
  },
  sharedSubscriptionEnabled: {
    type: 'boolean',
    default: true,
    live: true,
    sentence: 'Allows shared subscriptions ($share and $oshare).',
  },
  topicLevelsMax: {
    type: 'integer',
    default: 128,
    min: 1,
    max: 1_000,
    unit: 'count',
    live: true,
    sentence: 'Levels of a topic or filter; bounds the depth of the tree of filters, far above what names need.',
  },
  topicLevelBytesMax: {
    type: 'integer',
    default: 65_535,
    min: 1,
    max: 65_535,
    unit: 'bytes',
    live: true,
    sentence: 'Length of one level of a topic or filter; by default only the protocol bounds it.',
  },
  topicBytesMax: {
    type: 'integer',
    default: 65_535,
    min: 1,
    max: 65_535,
    unit: 'bytes',
    live: true,
    sentence: 'Length of a topic or filter; by default only the protocol bounds it.',
  },
  payloadFormatValidation: {
    type: 'boolean',
    default: true,
    live: true,
    sentence: 'Refuses a payload that claims to be UTF-8 and is not; costs nothing where a message makes no claim.',
  },
  rejectControlCharacters: {
    type: 'boolean',
    default: false,
    live: true,
    sentence:
      'Refuses control characters and Unicode non-characters in topics, filters, client ids and user names (MQTT 5.0 5.4.9).',
  },
} as const satisfies SettingTable
