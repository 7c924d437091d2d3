import type { SettingTable } from './settings-table.ts'

/**
 * The per-tenant settings for the MQTT protocol: which versions and features clients may use, and the limits on topics.
 */
export const PROTOCOL_SETTINGS = {
  mqtt31Enabled: { type: 'boolean', default: true, live: true, sentence: 'Accepts MQTT 3.1 clients.' },
  mqtt311Enabled: { type: 'boolean', default: true, live: true, sentence: 'Accepts MQTT 3.1.1 clients.' },
  mqtt5Enabled: { type: 'boolean', default: true, live: true, sentence: 'Accepts MQTT 5.0 clients.' },
  maximumQos: {
    type: 'choice',
    default: 2,
    choices: [0, 1, 2],
    live: true,
    sentence: 'Highest QoS that clients may publish with, and that subscriptions are granted.',
  },
  retainEnabled: {
    type: 'boolean',
    default: true,
    live: true,
    sentence: 'Allows retained messages.',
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
    sentence: 'Maximum levels in a topic or filter. This limits the depth of the subscription tree.',
  },
  topicLevelBytesMax: {
    type: 'integer',
    default: 65_535,
    min: 1,
    max: 65_535,
    unit: 'bytes',
    live: true,
    sentence: 'Maximum length of one level of a topic or filter. The default is the protocol limit.',
  },
  topicBytesMax: {
    type: 'integer',
    default: 65_535,
    min: 1,
    max: 65_535,
    unit: 'bytes',
    live: true,
    sentence: 'Maximum length of a topic or filter. The default is the protocol limit.',
  },
  payloadFormatValidation: {
    type: 'boolean',
    default: true,
    live: true,
    sentence:
      'Refuses a message whose Payload Format Indicator declares UTF-8 but whose payload is not valid UTF-8. Other messages are not checked.',
  },
  rejectControlCharacters: {
    type: 'boolean',
    default: false,
    live: true,
    sentence:
      'Refuses control characters and Unicode non-characters in topics, filters, client ids and user names (MQTT 5.0 5.4.9).',
  },
} as const satisfies SettingTable
