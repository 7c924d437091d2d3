/** Parses and validates the definitions of declared groups, for the configuration file, the API and backups. */

import type { OptionTable } from '../base/option.ts'

export const GROUP_OPTIONS = {
  tenant: { type: 'string', default: 'default', sentence: 'Tenant whose messages the group collects.' },
  filter: {
    type: 'string',
    default: null,
    required: true,
    sentence: 'Topic filter of the messages. Workers subscribe to $share/NAME/FILTER. It cannot be changed later.',
  },
  messagesMax: {
    type: 'integer',
    default: null,
    absent: "the tenant's groupQueueMessagesMax when the group is created",
    min: 1,
    max: 10_000_000,
    unit: 'count',
    retains: true,
    sentence: 'Maximum queued messages.',
  },
  bytesMax: {
    type: 'integer',
    default: null,
    absent: "the tenant's groupQueueBytesMax when the group is created",
    min: 64 * 1024,
    max: 64 * 1024 ** 3,
    unit: 'bytes',
    retains: true,
    sentence: 'Maximum size of the queued messages.',
  },
  dropPolicy: {
    type: 'choice',
    default: null,
    absent: "the tenant's groupQueueDropPolicy when the group is created",
    choices: ['oldest', 'newest', 'refuse'],
    sentence: "What the full queue does: drop its 'oldest' or 'newest' message, or 'refuse' QoS 1 and 2 publishes.",
  },
  orderKey: {
    type: 'string',
    default: null,
    absent: "none, unless the tenant's settings order the group when it is created",
    pattern: '^(none|publisher|topic|level[1-9][0-9]?)$',
    allowed: 'none, publisher, topic, or one of level1 to level99',
    sentence: 'What the group orders by. Messages with one key go to one worker, in order.',
  },
  window: {
    type: 'integer',
    default: 32,
    min: 1,
    max: 32_766,
    unit: 'count',
    sentence: 'Maximum unacknowledged messages of one worker.',
  },
  ackTimeoutSeconds: {
    type: 'integer',
    default: 0,
    min: 0,
    max: 86_400,
    unit: 'seconds',
    sentence:
      'Time after which an unacknowledged message goes to another worker. Set it above your longest job; 0 = no limit.',
  },
  attemptsMax: {
    type: 'integer',
    default: 5,
    min: 0,
    max: 100,
    unit: 'count',
    sentence: 'Failed deliveries after which a message becomes a dead letter; 0 = no limit.',
  },
} as const satisfies OptionTable
