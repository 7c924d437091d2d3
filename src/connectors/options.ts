import type { OptionTable, OptionValues } from '../base/options/option.ts'
import { NO_LIMIT } from '../domain/queue-limits.ts'

/** Maximum rules in each direction of one connector. */
export const RULES_MAX = 64

/** The highest limits of a backlog, which stand for no limit. Every release can read them. */
export const NO_BACKLOG_LIMITS = { messagesMax: 1_000_000_000, bytesMax: 1024 ** 4 } as const

/** The options that every connector has, apart from `type`. */
export const COMMON_OPTIONS = {
  tenant: { type: 'string', default: 'default', sentence: 'Tenant whose messages the connector carries.' },
  partitions: {
    type: 'integer',
    default: 1,
    min: 1,
    max: 64,
    unit: 'count',
    sentence:
      'Number of partitions of the connector. Each has its own queue and connection, and they are spread over the nodes. Messages of one MQTT topic always use the same partition. The number cannot be changed later.',
  },
  backlog: {
    type: 'group',
    sentence:
      'Limits of the backlog: the queue in which each partition keeps outbound messages until the external system acknowledges them.',
    options: {
      messagesMax: {
        type: 'integer',
        default: NO_BACKLOG_LIMITS.messagesMax,
        min: 1,
        max: NO_BACKLOG_LIMITS.messagesMax,
        unit: 'count',
        retains: true,
        sentence:
          'Maximum messages in the queue of one partition. The default, which is the highest value, means no limit.',
      },
      bytesMax: {
        type: 'integer',
        default: NO_BACKLOG_LIMITS.bytesMax,
        min: 1024,
        max: NO_BACKLOG_LIMITS.bytesMax,
        unit: 'bytes',
        retains: true,
        sentence:
          'Maximum size of the queue of one partition. The default, which is the highest value, means no limit.',
      },
      whenFull: {
        type: 'choice',
        default: 'backpressure',
        choices: ['backpressure', 'dropOldest'],
        sentence:
          'What happens when the backlog is full: publishers get no acknowledgement (backpressure), or the oldest message is dropped (dropOldest).',
      },
    },
  },
  retry: {
    type: 'group',
    sentence: 'Exponential backoff between attempts to connect or send to the external system.',
    options: {
      delayMsMin: {
        type: 'integer',
        default: 500,
        min: 10,
        max: 600_000,
        unit: 'ms',
        sentence: 'Delay before the first retry.',
      },
      delayMsMax: {
        type: 'integer',
        default: 10_000,
        min: 10,
        max: 3_600_000,
        unit: 'ms',
        sentence: 'Maximum delay between retries.',
      },
    },
  },
  rate: {
    type: 'group',
    sentence: 'Rate limits on what each partition sends to the external system.',
    options: {
      messagesPerSecond: {
        type: 'integer',
        default: null,
        absent: 'no limit',
        min: 1,
        max: 10_000_000,
        unit: 'per second',
        sentence: 'Maximum messages per second.',
      },
      bytesPerSecond: {
        type: 'integer',
        default: null,
        absent: 'no limit',
        min: 1,
        max: 10_000_000_000,
        unit: 'bytes per second',
        sentence: 'Maximum payload bytes per second.',
      },
    },
  },
  timeoutMs: {
    type: 'integer',
    default: 30_000,
    min: 100,
    max: 600_000,
    unit: 'ms',
    sentence:
      'Timeout for the external system to accept a connection or acknowledge a batch. After it, the connector reconnects.',
  },
  deadLetterTopic: {
    type: 'string',
    default: null,
    absent: '$dead-letter/ followed by the name of the connector',
    pattern: '^[^#+]{1,1024}$',
    allowed: 'a topic name without wildcards',
    sentence: 'Topic that is notified of each dead letter, with its payload and the reason.',
  },
  deadLetterPause: {
    type: 'boolean',
    default: true,
    sentence:
      'Whether further rejected messages stay queued until a success or the end of a pause, so that an outage of the external system causes few dead letters.',
  },
} as const satisfies OptionTable

export type CommonOptions = OptionValues<typeof COMMON_OPTIONS>

/** Returns the limits of a backlog as a stored queue has them. */
export function backlogLimitsOf({ messagesMax, bytesMax, whenFull }: CommonOptions['backlog']) {
  return {
    messagesMax: messagesMax < NO_BACKLOG_LIMITS.messagesMax ? messagesMax : NO_LIMIT,
    bytesMax: bytesMax < NO_BACKLOG_LIMITS.bytesMax ? bytesMax : NO_LIMIT,
    dropPolicy: whenFull === 'dropOldest' ? 'oldest' : 'newest',
  } as const
}

/** The options that every outbound rule has. Each connector type adds its own. */
export const OUT_RULE_OPTIONS = {
  filter: { type: 'string', default: null, required: true, sentence: 'Topic filter of the messages to send.' },
  qos: {
    type: 'choice',
    default: 1,
    choices: [0, 1],
    sentence:
      'Delivery guarantee. With 1, messages are queued while the external system is down. With 0, they may be lost.',
  },
} as const satisfies OptionTable

/** Returns the topic filter of an outbound rule in this cluster. */
export function localFilter(rule: { filter: string; localPrefix?: string | null }): string {
  return (rule.localPrefix ?? '') + rule.filter
}

export { TLS_OPTIONS } from '../base/net/client-tls.ts'

/** A validation error in a connector definition, such as an option that is set without another one that it requires. */
export interface DefinitionProblem {
  /** The path of the invalid option within the connector definition, such as `out.0.filter`. */
  key: string
  /** What is wrong with the option, such as `must be set together with tls.cert`. The text must not quote a secret. */
  problem: string
}
