import { filtersOverlap } from '../../auth/filter-subset.ts'
import type { OptionTable, OptionValues } from '../../base/options/option.ts'
import { isShared, isValidTopicFilter } from '../../domain/topic.ts'
import { type CommonOptions, type DefinitionProblem, OUT_RULE_OPTIONS, RULES_MAX, TLS_OPTIONS } from '../options.ts'

/** The Session Expiry Interval of a session that never expires (MQTT 5.0 3.1.2.11.2). */
export const NO_SESSION_EXPIRY = 0xffff_ffff

const ADDRESSES_MAX = 8
const SCHEMES = ['mqtt:', 'mqtts:', 'ws:', 'wss:']

const TOPIC_TEXT = {
  type: 'string',
  default: null,
  pattern: '^[^#+\\x00]{1,1024}$',
  allowed: 'up to 1,024 characters without wildcards',
} as const

const MAPPING_OPTIONS = {
  localPrefix: {
    ...TOPIC_TEXT,
    absent: 'none',
    sentence:
      'Topic prefix in this cluster: the mapping covers the local topics that match this prefix followed by `filter`. On the remote broker, they have `remotePrefix` instead.',
  },
  remotePrefix: {
    ...TOPIC_TEXT,
    absent: 'none',
    sentence:
      'Topic prefix on the remote broker: the mapping covers the remote topics that match this prefix followed by `filter`. In this cluster, they have `localPrefix` instead.',
  },
  retain: { type: 'boolean', default: true, sentence: 'Whether a bridged message keeps its retain flag.' },
} as const satisfies OptionTable

/** The options of a connector of type `mqtt`, in addition to the common ones. */
export const MQTT_OPTIONS = {
  url: { type: 'list', default: [], required: true, sentence: 'URLs of the remote broker, tried in order.' },
  protocol: { type: 'choice', default: 5, choices: [5, '3.1.1'], sentence: 'MQTT version.' },
  username: {
    type: 'string',
    default: null,
    absent: 'none',
    sentence: 'User name to log in to the remote broker with.',
  },
  password: {
    type: 'secret',
    default: null,
    absent: 'none',
    sentence: 'Password to log in to the remote broker with.',
  },
  clientId: {
    type: 'string',
    default: null,
    pattern: '^[^\\x00]{1,1000}$',
    allowed: 'up to 1,000 characters',
    absent: 'an id derived from the cluster, the tenant and the connector name',
    sentence:
      'Client id that the bridge uses on the remote broker. With several connections (`partitions`), those after the first append `-1`, `-2` and so on.',
  },
  keepAliveSeconds: {
    type: 'integer',
    default: 30,
    min: 1,
    max: 65_535,
    unit: 'seconds',
    sentence: 'Keep-alive interval.',
  },
  cleanSession: {
    type: 'boolean',
    default: false,
    sentence:
      'Whether the bridge asks for a clean session although it has `in` mappings. It then misses what is published while it is disconnected, and `sessionExpirySeconds` has no effect.',
  },
  sessionExpirySeconds: {
    type: 'integer',
    default: NO_SESSION_EXPIRY,
    min: 0,
    max: NO_SESSION_EXPIRY,
    unit: 'seconds',
    retains: true,
    sentence:
      'Session Expiry Interval on the remote broker (MQTT 5): how long it queues inbound messages while the bridge is disconnected. The highest value means no expiry.',
  },
  inFlightMax: {
    type: 'integer',
    default: 1024,
    min: 1,
    max: 16_384,
    unit: 'count',
    sentence:
      "Maximum unacknowledged outbound messages per partition. The remote broker's Receive Maximum applies if it is lower.",
  },
  packetBytesMax: {
    type: 'integer',
    default: null,
    min: 64,
    max: 268_435_455,
    unit: 'bytes',
    absent: "the remote broker's Maximum Packet Size",
    sentence: 'Maximum size of a packet sent to the remote broker. A larger message becomes a dead letter.',
  },
  attemptsMax: {
    type: 'integer',
    default: null,
    min: 1,
    max: 1_000_000,
    unit: 'count',
    absent: 'a message becomes a dead letter only if it keeps failing on a link that works',
    sentence:
      'Maximum attempts to send a message that the remote broker answers with a temporary error or a disconnect. The message then becomes a dead letter.',
  },
  stateTopic: {
    ...TOPIC_TEXT,
    absent: 'none',
    sentence:
      'Topic on which the bridge publishes its connection state, retained on both brokers: 1 while connected, otherwise 0.',
  },
  out: {
    type: 'records',
    entryName: 'rule',
    max: RULES_MAX,
    sentence: 'Mappings that select the messages to send to the remote broker. The first matching mapping applies.',
    entries: {
      ...OUT_RULE_OPTIONS,
      ...MAPPING_OPTIONS,
      resendRetained: {
        type: 'boolean',
        default: false,
        sentence: 'Whether the bridge sends the retained messages that match the mapping each time it connects.',
      },
    },
  },
  in: {
    type: 'records',
    entryName: 'rule',
    max: RULES_MAX,
    sentence: 'Mappings that select the messages to receive from the remote broker.',
    entries: {
      filter: { type: 'string', default: null, required: true, sentence: 'Topic filter of the messages to receive.' },
      qos: { type: 'choice', default: 1, choices: [0, 1], sentence: 'QoS of the subscription on the remote broker.' },
      ...MAPPING_OPTIONS,
    },
  },
  tls: {
    type: 'group',
    sentence: 'TLS settings for the connection to the remote broker.',
    options: {
      ...TLS_OPTIONS,
      alpn: {
        type: 'string',
        default: null,
        pattern: '^[!-~]{1,255}$',
        allowed: 'a protocol name',
        absent: '`mqtt` for mqtts:// addresses',
        sentence: 'Protocol name to offer with ALPN.',
      },
    },
  },
} as const satisfies OptionTable

export type MqttDefinition = { type: 'mqtt' } & CommonOptions & OptionValues<typeof MQTT_OPTIONS>
export type MqttRule = MqttDefinition['in' | 'out'][number]

export function isBridge(definition: { type: string }): definition is MqttDefinition {
  return definition.type === 'mqtt'
}

/** Whether the remote broker is asked to keep the bridge's inbound messages while it is disconnected. */
export function hasRemoteSession(definition: MqttDefinition): boolean {
  return definition.in.length > 0 && !definition.cleanSession
}

export function remoteFilter(rule: MqttRule): string {
  return (rule.remotePrefix ?? '') + rule.filter
}

export function checkMqttDefinition(definition: MqttDefinition): DefinitionProblem[] {
  const problems = [
    ...checkConnection(definition),
    ...checkFilters(definition, 'out'),
    ...checkFilters(definition, 'in'),
  ]
  return problems.length > 0 ? problems : [...checkOverlaps(definition)]
}

function* checkConnection({ url, tls, protocol, username, password }: MqttDefinition): Iterable<DefinitionProblem> {
  if (url.length === 0 || url.length > ADDRESSES_MAX)
    yield { key: 'url', problem: `must have 1 to ${ADDRESSES_MAX} addresses` }
  for (const [index, text] of url.entries()) {
    const key = url.length === 1 ? 'url' : `url.${index}`
    const address = URL.canParse(text) ? new URL(text) : null
    if (address === null || !SCHEMES.includes(address.protocol) || address.hostname === '') {
      yield { key, problem: 'must be an mqtt://, mqtts://, ws:// or wss:// URL with a host' }
    } else if (address.username !== '' || address.password !== '') {
      yield { key, problem: 'must not contain credentials: set username and password instead' }
    } else if ((tls.ca ?? tls.cert) !== null && ['mqtt:', 'ws:'].includes(address.protocol)) {
      yield { key, problem: 'must be an mqtts:// or wss:// URL, because tls.ca or tls.cert is set' }
    }
  }
  if (protocol !== 5 && password !== null && username === null) {
    yield { key: 'username', problem: 'is required with a password in MQTT 3.1.1' }
  }
}

function* checkFilters(definition: MqttDefinition, direction: 'in' | 'out'): Iterable<DefinitionProblem> {
  const isPlain = (filter: string) => isValidTopicFilter(filter) && !isShared(filter)
  for (const [index, rule] of definition[direction].entries()) {
    if (!isPlain(rule.filter)) {
      yield {
        key: `${direction}.${index}.filter`,
        problem: 'must be a valid topic filter, and not a shared subscription',
      }
      continue
    }
    for (const prefix of ['localPrefix', 'remotePrefix'] as const) {
      const filter = (rule[prefix] ?? '') + rule.filter
      if (!isPlain(filter))
        yield {
          key: `${direction}.${index}.${prefix}`,
          problem: `results in the filter "${filter}", which is invalid or a shared subscription`,
        }
    }
  }
}

/**
 * Reports bridge rules whose filters overlap harmfully. Two overlapping inbound rules could deliver a message twice. An
 * inbound rule that overlaps an outbound rule could bring the bridge's own messages back.
 */
function* checkOverlaps(definition: MqttDefinition): Iterable<DefinitionProblem> {
  for (const [index, rule] of definition.in.entries()) {
    const key = `in.${index}.filter`
    const overlaps = (other: MqttRule) => filtersOverlap(remoteFilter(rule), remoteFilter(other))
    const earlier = definition.in.slice(0, index).findIndex(overlaps)
    if (earlier >= 0) yield { key, problem: `overlaps in.${earlier}.filter, so messages could arrive twice` }
    const echoed = definition.protocol === 5 || definition.partitions === 1 ? -1 : definition.out.findIndex(overlaps)
    if (echoed >= 0) {
      yield {
        key,
        problem: `overlaps out.${echoed}.filter, so with MQTT 3.1.1 and several partitions, the remote broker would echo messages back: use protocol 5, one partition or different remote prefixes`,
      }
    }
  }
}
