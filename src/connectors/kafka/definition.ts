import type { OptionTable, OptionValues } from '../../base/options/option.ts'
import { isValidTopicName } from '../../domain/topic.ts'
import { hasPlaceholders, messagePlaceholders, type Placeholders, templateProblem } from '../../rules/text-template.ts'
import { type CommonOptions, type DefinitionProblem, OUT_RULE_OPTIONS, RULES_MAX, TLS_OPTIONS } from '../options.ts'
import { eventPlaceholders, recordPlaceholders } from './placeholders.ts'

const BROKERS_MAX = 16
const HEADERS_MAX = 32
export const TOPIC_NAME_RULE = '1 to 249 letters, digits, ".", "_" and "-"'
/** Setting a Kafka connector's `key` option to this value produces Kafka records without a key. */
export const NO_KEY = 'none'

const KEY_SENTENCE = `Key of the Kafka record, which may contain placeholders, or ${NO_KEY} for no key.`
const HEADERS = {
  type: 'list',
  secret: true,
  default: [],
  sentence: "Headers of the Kafka record, each as 'name: value'. Values may contain placeholders.",
} as const

/** The options of a connector of type `kafka`, in addition to the common ones. */
export const KAFKA_OPTIONS = {
  brokers: { type: 'list', default: [], required: true, sentence: 'Bootstrap brokers, as host:port.' },
  out: {
    type: 'records',
    entryName: 'rule',
    max: RULES_MAX,
    sentence: 'Mappings that select the MQTT messages to send to Kafka.',
    entries: {
      ...OUT_RULE_OPTIONS,
      topic: {
        type: 'string',
        default: null,
        required: true,
        sentence: 'Kafka topic to write the messages to. It may contain placeholders.',
      },
      key: { type: 'string', default: '{topic}', keywords: [NO_KEY], sentence: KEY_SENTENCE },
      headers: HEADERS,
      format: {
        type: 'choice',
        default: 'raw',
        choices: ['raw', 'json'],
        sentence: "Format of the Kafka record's value: the unchanged MQTT payload (raw), or a JSON envelope (json).",
      },
    },
  },
  in: {
    type: 'records',
    entryName: 'rule',
    max: RULES_MAX,
    sentence: 'Mappings that consume Kafka topics and publish their records as MQTT messages.',
    entries: {
      topic: { type: 'string', default: null, required: true, sentence: 'Kafka topic.' },
      mqttTopic: {
        type: 'string',
        default: '{topic}',
        sentence: 'MQTT topic to publish each record on. It may contain placeholders.',
      },
      qos: {
        type: 'choice',
        default: 1,
        choices: [0, 1, 2],
        sentence: 'QoS of the MQTT messages published from Kafka records.',
      },
      retain: {
        type: 'boolean',
        default: false,
        sentence: 'Whether the MQTT messages published from Kafka records are retained.',
      },
    },
  },
  events: {
    type: 'group',
    sentence: 'Client events to send to Kafka.',
    options: {
      types: { type: 'list', default: [], sentence: 'Event types, such as client.*.' },
      topic: {
        type: 'string',
        default: null,
        absent: 'required with types',
        sentence: 'Kafka topic to write the events to. It may contain placeholders.',
      },
      key: { type: 'string', default: '{clientId}', keywords: [NO_KEY], sentence: KEY_SENTENCE },
      headers: HEADERS,
    },
  },
  groupId: {
    type: 'string',
    default: null,
    absent: 'flockmq.TENANT.NAME',
    pattern: '^[!-~]{1,255}$',
    allowed: '1 to 255 printable ASCII characters without spaces',
    sentence: 'Kafka consumer group that reads the topics of the `in` mappings.',
  },
  startFrom: {
    type: 'choice',
    default: 'earliest',
    choices: ['earliest', 'latest'],
    sentence:
      "Where to start reading a Kafka partition for which the consumer group has no valid offset, like Kafka's auto.offset.reset.",
  },
  createTopics: {
    type: 'boolean',
    default: true,
    sentence: 'Whether Kafka is asked to create missing topics. Kafka needs auto.create.topics.enable for it.',
  },
  compression: {
    type: 'choice',
    default: 'none',
    choices: ['none', 'gzip', 'snappy', 'lz4'],
    sentence: 'Compression of the record batches that are sent.',
  },
  recordBytesMax: {
    type: 'integer',
    default: 16 << 20,
    min: 1024,
    max: 64 << 20,
    unit: 'bytes',
    sentence:
      "Maximum size of a record sent to Kafka. A message above this limit, or above the Kafka topic's own, becomes a dead letter.",
  },
  tls: {
    type: 'group',
    sentence: 'TLS settings for the connection to Kafka.',
    options: {
      enabled: { type: 'boolean', default: false, sentence: 'Whether to connect to Kafka over TLS.' },
      ...TLS_OPTIONS,
    },
  },
  sasl: {
    type: 'group',
    sentence: 'SASL credentials for Kafka.',
    options: {
      mechanism: {
        type: 'choice',
        default: null,
        absent: 'no authentication',
        choices: ['PLAIN', 'SCRAM-SHA-256', 'SCRAM-SHA-512'],
        sentence: 'SASL mechanism.',
      },
      username: { type: 'string', default: null, absent: 'required with mechanism', sentence: 'User name.' },
      password: { type: 'secret', default: null, absent: 'required with mechanism', sentence: 'Password.' },
    },
  },
} as const satisfies OptionTable

export type KafkaDefinition = { type: 'kafka' } & CommonOptions & OptionValues<typeof KAFKA_OPTIONS>

/** The templates from which an outbound record is built. */
export interface RecordTemplates {
  topic: string
  key: string
  headers: readonly string[]
}

export interface BrokerAddress {
  host: string
  port: number
}

/** Parses `host`, `host:port` or `[IPv6]:port`. Returns null for anything else. */
export function parseBrokerAddress(text: string): BrokerAddress | null {
  const [, name, ipv6, port = '9092'] = /^(?:([\w.-]{1,253})|\[([\da-f:.]{2,45})\])(?::(\d{1,5}))?$/i.exec(text) ?? []
  const host = name ?? ipv6
  return host === undefined || Number(port) < 1 || Number(port) > 65_535 ? null : { host, port: Number(port) }
}

/**
 * Parses a Kafka header from a connector's definition, written as `name: template`. Returns null if the text has
 * another form.
 */
export function parseHeader(text: string): { name: string; template: string } | null {
  const [, name, template] = /^([^\s:{}]{1,255}): *(.*)$/s.exec(text) ?? []
  return name === undefined || template === undefined ? null : { name, template }
}

export function isKafkaTopicName(name: string): boolean {
  return /^[\w.-]{1,249}$/.test(name) && name !== '.' && name !== '..'
}

export function checkKafkaDefinition(definition: KafkaDefinition): DefinitionProblem[] {
  const { tenant, brokers, out, events } = definition
  const problems = checkSecurity(definition)
  const report = (key: string, problem: string | null): void =>
    void (problem !== null && problems.push({ key, problem }))

  if (brokers.length > BROKERS_MAX) report('brokers', `must have at most ${BROKERS_MAX} addresses`)
  for (const [index, address] of brokers.entries()) {
    if (parseBrokerAddress(address) === null) report(`brokers.${index}`, 'must be host:port, such as kafka1:9092')
  }
  for (const [index, rule] of out.entries()) {
    problems.push(...checkTemplates(`out.${index}`, rule, messagePlaceholders(tenant)))
  }
  for (const [index, { topic, mqttTopic }] of definition.in.entries()) {
    if (!isKafkaTopicName(topic)) report(`in.${index}.topic`, `must be ${TOPIC_NAME_RULE}`)
    const problem = isValidTopicName(mqttTopic) ? null : 'must be a topic name without wildcards'
    report(`in.${index}.mqttTopic`, templateProblem(mqttTopic, recordPlaceholders(tenant)) ?? problem)
  }
  if (out.length + definition.in.length + events.types.length === 0) {
    report('out', 'must have at least one mapping, unless "in" or events.types is set')
  }
  if (events.topic !== null) {
    if (events.types.length === 0) report('events.types', 'is required with events.topic')
    problems.push(...checkTemplates('events', { ...events, topic: events.topic }, eventPlaceholders(tenant)))
  } else if (events.types.length > 0) report('events.topic', 'is required with events.types')
  return problems
}

function checkSecurity({ tls, sasl }: KafkaDefinition): DefinitionProblem[] {
  const problems: DefinitionProblem[] = []
  if (!tls.enabled && ((tls.ca ?? tls.cert ?? tls.serverName) !== null || !tls.verify)) {
    problems.push({ key: 'tls.enabled', problem: 'must be true when other TLS options are set' })
  }
  if ((sasl.mechanism ?? sasl.username ?? sasl.password) !== null) {
    const unset = (['mechanism', 'username', 'password'] as const).filter((name) => sasl[name] === null)
    problems.push(...unset.map((name) => ({ key: `sasl.${name}`, problem: 'is required for SASL' })))
  }
  return problems
}

function checkTemplates<Input>(
  path: string,
  { topic, key, headers }: RecordTemplates,
  placeholders: Placeholders<Input>,
): DefinitionProblem[] {
  const problems: Record<string, string | null> = {
    topic: templateProblem(topic, placeholders),
    key: templateProblem(key, placeholders),
    headers: headers.length > HEADERS_MAX ? `must have at most ${HEADERS_MAX} entries` : null,
  }
  const sample = problems.topic === null && hasPlaceholders(topic) ? topic.replaceAll(/\{[^{}]*\}/g, 'x') : topic
  if (!isKafkaTopicName(sample)) problems.topic ??= `must be ${TOPIC_NAME_RULE}`
  for (const [index, text] of headers.entries()) {
    const header = parseHeader(text)
    const problem = header ? templateProblem(header.template, placeholders) : "must be 'name: template'"
    // The text in braces is not quoted, because a header is a secret.
    problems[`headers.${index}`] = problem?.replace(/placeholder \{.*?\}:/, 'placeholder:') ?? null
  }
  return Object.entries(problems).flatMap(([name, problem]) => (problem ? [{ key: `${path}.${name}`, problem }] : []))
}
