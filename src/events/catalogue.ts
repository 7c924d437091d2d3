import { BrokerError } from '../base/errors.ts'

/**
 * The catalogue of all events that the broker emits through {@link EventBus}. docs/reference/events.md is generated from it.
 *
 * An event's type says what happened, and `detail.reason` why. `level` is the log level at which it is written, and
 * `sentence` is its description and log message.
 */
export type EventLevel = 'debug' | 'info' | 'warn'

interface EventSpec {
  readonly level: EventLevel
  readonly sentence: string
  /** The possible values of `detail.reason`. Absent if events of this type have no reason. */
  readonly reasons?: readonly string[]
  /**
   * True if the event is emitted for every message. Hot paths check `EventBus.messages` before they build such an
   * event.
   */
  readonly perMessage?: true
  /** The names and types of the fields that the event's `detail` object may have, besides `reason`. */
  readonly detail?: { readonly [field: string]: 'string' | 'number' | 'boolean' }
}

/**
 * The reasons for dropping a message. Drops are always counted, by tenant and reason. The comments are copied to
 * docs/reference/events.md.
 */
export const DROP_REASONS = [
  'slow-consumer', // QoS 0 only: the subscriber's send buffer is full
  'offline', // QoS 0 only: the session is offline and queueQos0 is off
  'queue-full', // The session's queue has reached its message or byte limit
  'too-large', // The message exceeds the subscriber's Maximum Packet Size [MQTT-3.1.2-25]
  'expired', // The Message Expiry Interval passed before delivery
  'session-ended', // The message was queued for a session that expired or was discarded
  'not-authorized', // The publisher may not publish to the topic, or the subscriber may not receive it
  'unroutable', // No replica could match the topic against the subscriptions in time
  'unavailable', // A range had no quorum in time, or a sub-broker failed
  'slow-node', // The send queue to the subscriber's node is full
  'link-lost', // The connection between two nodes was lost
  'quota', // A quota of the tenant is exhausted
  'overload', // The node or a sub-broker is overloaded and sheds load
  'undeliverable', // A connector can neither deliver the message nor publish it as a dead letter
  'loop', // Loop prevention discarded a message that came back to a connector
  'no-rule', // A bridge received a message that matches none of its inbound mappings
  'invalid-topic', // A publish to $delayed/ has a malformed delay, or an inner topic that is not allowed
  'rule-refused', // A rule refused the message
  'rule-dropped', // A rule with `drop` discarded the message
  'rate', // An ended connection's publish still waited for a rate when its will, its client's next publish or a stop was due
] as const
export type DropReason = (typeof DROP_REASONS)[number]

const TOPIC_AND_QOS = { topic: 'string', qos: 'number' } as const
const USER = { user: 'string' } as const
const FILTER = { filter: 'string', qos: 'number' } as const
/**
 * Events about an in-flight message include its packet id, so that the events of the same delivery can be matched up.
 */
const PACKET_ID = { packetId: 'number' } as const
/**
 * The fields of an event about a routing table entry. `receiver` says where matching messages go: to a node, a
 * persistent session (`inbox`), a shared group or a plugin.
 */
const ROUTE = { filter: 'string', receiver: 'string' } as const
const CONNECTION = { address: 'string', listener: 'string', protocol: 'number', user: 'string' } as const
/**
 * The event fields of a closed connection. `initiator` is `client` (it sent DISCONNECT), `network` (the transport was
 * lost) or `broker`.
 */
const CLOSE = { initiator: 'string', message: 'string' } as const

export const EVENTS = {
  // Connection events
  'client.connected': {
    level: 'debug',
    sentence: 'Client connected',
    detail: { ...CONNECTION, cleanStart: 'boolean', sessionPresent: 'boolean', keepAliveSeconds: 'number' },
  },
  'client.refused': {
    level: 'info',
    sentence: 'Connection ended before its CONNECT was accepted',
    reasons: [
      ...['bad-credentials', 'not-authorized', 'banned', 'auth-aborted', 'auth-method', 'client-id'],
      ...['malformed', 'protocol-error', 'protocol-version', 'packet-too-large', 'will-invalid', 'unsupported'],
      ...['timeout', 'connection-lost', 'server-busy', 'quota', 'unavailable', 'redirected', 'stopping'],
      ...['taken-over', 'kicked', 'internal'],
    ],
    detail: { ...CONNECTION, ...CLOSE, claimedTenant: 'string' },
  },
  'client.disconnected': {
    level: 'debug',
    sentence: 'Client disconnected',
    reasons: [
      ...['by-client', 'connection-lost', 'keep-alive', 'taken-over', 'kicked', 'redirected', 'stopping'],
      ...['malformed', 'protocol-error', 'packet-too-large', 'receive-maximum', 'topic-alias'],
      ...['topic-invalid', 'filter-invalid', 'payload-format', 'unsupported'],
      ...['not-authorized', 'auth-failed', 'auth-expired', 'banned'],
      ...['rate', 'quota', 'server-busy', 'unavailable', 'internal'],
    ],
    detail: { ...CONNECTION, ...CLOSE, connectedMs: 'number' },
  },
  'client.authenticated-again': { level: 'debug', sentence: 'Client re-authenticated', detail: CONNECTION },
  'http.refused': {
    level: 'info',
    sentence: 'HTTP request refused',
    reasons: ['malformed', 'unsupported', 'too-large', 'timeout', 'origin', 'unavailable'],
    detail: {
      status: 'number',
      method: 'string',
      topic: 'string',
      address: 'string',
      listener: 'string',
      user: 'string',
      claimedTenant: 'string',
      message: 'string',
    },
  },
  'handshake.failed': {
    level: 'debug', // The listener logs a warning itself.
    sentence: 'TLS, WebSocket or PROXY handshake failed',
    reasons: ['proxy', 'tls', 'http', 'timeout', 'aborted'],
    detail: { address: 'string', listener: 'string', message: 'string' },
  },
  // This event has no tenant, because the tenant `default` must not learn of other tenants' users.
  'login.tenant-missing': {
    level: 'info',
    sentence: 'User name lacks its tenant: the client must log in as TENANT/USER',
    detail: { address: 'string', login: 'string' },
  },
  'client.pinged': { level: 'debug', sentence: 'PINGREQ received' },
  'client.slow': {
    level: 'warn',
    sentence: 'Slow consumer: send buffer is full',
    detail: { unsentBytes: 'number' },
  },
  'client.banned': {
    level: 'warn',
    sentence: 'Client temporarily banned for disconnecting too often',
    reasons: ['flapping'],
    detail: { banSeconds: 'number', disconnects: 'number' },
  },

  // Session events
  'session.started': { level: 'debug', sentence: 'Session started', detail: { expirySeconds: 'number' } },
  'session.resumed': {
    level: 'debug',
    sentence: 'Session resumed',
    detail: { expirySeconds: 'number' },
  },
  'session.stopped': {
    level: 'debug',
    sentence: 'Session ended and its state was deleted',
    reasons: ['disconnected', 'expired', 'clean-start', 'removed'],
    detail: { subscriptions: 'number' },
  },

  // Events about messages from publishers
  'publish.acknowledged': {
    level: 'debug',
    sentence: 'QoS 1 or 2 publish acknowledged (PUBACK or PUBREC)',
    perMessage: true,
    detail: { ...TOPIC_AND_QOS, bytes: 'number', receivers: 'number' },
  },
  'publish.acknowledgement-lost': {
    level: 'debug',
    sentence: 'Publish accepted, but the client disconnected before the acknowledgement',
    perMessage: true,
    detail: { ...TOPIC_AND_QOS, bytes: 'number', receivers: 'number' },
  },
  'publish.routed': {
    level: 'debug',
    sentence: 'Message routed to its subscribers',
    perMessage: true,
    detail: { ...TOPIC_AND_QOS, bytes: 'number', receivers: 'number' },
  },
  'publish.denied': { level: 'info', sentence: 'Publish not authorized', detail: { ...TOPIC_AND_QOS, ...USER } },
  'publish.refused': {
    level: 'info',
    sentence: 'Publish refused by a message rule',
    detail: { ...TOPIC_AND_QOS, message: 'string' },
  },
  'publish.failed': {
    level: 'warn',
    sentence: 'Publish failed',
    reasons: ['unavailable', 'timeout', 'quota', 'overload', 'internal'],
    detail: { ...TOPIC_AND_QOS, message: 'string' },
  },
  'will.published': { level: 'debug', sentence: 'Will published', detail: TOPIC_AND_QOS },
  'will.failed': {
    level: 'warn',
    sentence: 'Cannot publish a will message: retrying, unless the cause is an exceeded quota',
    reasons: ['unavailable', 'timeout', 'quota', 'overload', 'internal'],
    detail: { ...TOPIC_AND_QOS, message: 'string' },
  },

  // Events about messages to subscribers
  'deliver.sent': {
    level: 'debug',
    sentence: 'Message sent to a subscriber',
    perMessage: true,
    detail: { ...TOPIC_AND_QOS, ...PACKET_ID, bytes: 'number', retained: 'boolean', again: 'boolean' },
  },
  'deliver.received': {
    level: 'debug',
    sentence: 'Subscriber received a QoS 2 message (PUBREC)',
    perMessage: true,
    detail: PACKET_ID,
  },
  'deliver.acknowledged': {
    level: 'debug',
    sentence: 'Subscriber acknowledged a message (PUBACK or PUBCOMP)',
    perMessage: true,
    detail: PACKET_ID,
  },
  'deliver.refused': {
    level: 'info',
    sentence: 'Subscriber rejected a message with an error reason code',
    detail: PACKET_ID,
  },
  'deliver.failed': {
    level: 'warn',
    sentence: 'Cannot deliver a message to subscribed sessions or plugins',
    reasons: ['unavailable', 'timeout', 'quota', 'overload', 'internal'],
    detail: { ...TOPIC_AND_QOS, message: 'string', count: 'number' },
  },
  'message.dropped': {
    level: 'debug', // Dropped messages are logged as periodic totals, not one by one: see DropCounters.
    sentence: 'Message dropped',
    reasons: DROP_REASONS,
    detail: { ...TOPIC_AND_QOS, count: 'number', rule: 'string' },
  },

  // Subscription events
  'subscribe.acknowledged': { level: 'debug', sentence: 'Subscription added', detail: FILTER },
  'subscribe.denied': { level: 'info', sentence: 'Subscription not authorized', detail: { ...FILTER, ...USER } },
  'subscribe.failed': {
    level: 'warn',
    sentence: 'Subscription failed',
    reasons: ['filter-invalid', 'unsupported', 'quota', 'unavailable', 'internal'],
    detail: FILTER,
  },
  'unsubscribe.acknowledged': { level: 'debug', sentence: 'Subscription removed', detail: { filter: 'string' } },
  'unsubscribe.denied': {
    level: 'info',
    sentence: 'Unsubscribe not authorized',
    detail: { filter: 'string', ...USER },
  },
  'stream.missed': {
    level: 'warn',
    sentence: 'Stream reader fell behind the retention: skipping deleted records',
    detail: { stream: 'string', filter: 'string', count: 'number' },
  },
  'route.added': { level: 'debug', sentence: 'Subscription added to the cluster-wide routing table', detail: ROUTE },
  'route.removed': {
    level: 'debug',
    sentence: 'Subscription removed from the cluster-wide routing table',
    detail: ROUTE,
  },
  'route.failed': {
    level: 'warn',
    sentence: 'Cannot add or remove a subscription in the cluster-wide routing table',
    reasons: ['unavailable', 'timeout', 'quota', 'overload', 'internal'],
    detail: { ...ROUTE, message: 'string' },
  },

  // Retained message events
  'retain.stored': {
    level: 'debug',
    sentence: 'Retained message stored',
    detail: { topic: 'string', bytes: 'number' },
  },
  'retain.cleared': {
    level: 'debug',
    sentence: 'Retained messages deleted or expired',
    detail: { topic: 'string', count: 'number' },
  },
  'retain.matched': {
    level: 'debug',
    sentence: 'Retained messages read for a new subscription',
    detail: { filter: 'string', count: 'number' },
  },
  'retain.failed': {
    level: 'warn',
    sentence: 'Cannot store, delete or read retained messages',
    reasons: ['store', 'match', 'quota'],
    detail: { topic: 'string', message: 'string' },
  },

  // Events about tenant quotas and plugins
  'tenant.quota': {
    level: 'warn',
    sentence: 'Tenant quota exceeded',
    detail: { resource: 'string', limit: 'number' },
  },
  'settings.changed': { level: 'debug', sentence: 'Tenant settings changed' },
  'plugin.failed': {
    level: 'warn',
    sentence: 'Plugin call failed',
    reasons: ['throw', 'timeout', 'shape', 'overload', 'circuit-open'],
    detail: { plugin: 'string', call: 'string', message: 'string' },
  },

  // Events about the cluster
  'node.changed': {
    level: 'debug', // Gossip logs these changes itself.
    sentence: 'Node joined, failed or returned',
    reasons: ['joined', 'stopped', 'unreachable', 'cut-off', 'restarted', 'reconnected', 'left'],
    detail: { member: 'string', memberId: 'string', incarnation: 'number', message: 'string' },
  },
} as const satisfies { readonly [type: string]: EventSpec }

export type EventType = keyof typeof EVENTS

/** The values that an event about a failed operation can have as its `reason`. */
export type EventFailureReason = 'unavailable' | 'timeout' | 'quota' | 'overload' | 'internal'

export function eventFailureReason(error: unknown): EventFailureReason {
  switch (error instanceof BrokerError ? error.code : null) {
    case 'TIMEOUT':
      return 'timeout'
    case 'QUOTA_EXCEEDED':
      return 'quota'
    case 'OVERLOADED':
      return 'overload'
    case 'UNAVAILABLE':
    case 'NO_QUORUM':
    case 'NOT_LEADER':
    case 'CLOSED':
      return 'unavailable'
    default:
      return 'internal'
  }
}

type Fields<Detail> = {
  readonly [Field in keyof Detail]?: Detail[Field] extends 'string'
    ? string
    : Detail[Field] extends 'number'
      ? number
      : boolean
}

/**
 * The type of an event's `detail` object, derived from the event catalogue. It has the fields listed there for the
 * event type, plus `reason` if the event type defines reasons.
 */
export type EventDetail<Type extends EventType> = ((typeof EVENTS)[Type] extends { reasons: readonly (infer Reason)[] }
  ? { readonly reason: Reason }
  : unknown) &
  ((typeof EVENTS)[Type] extends { detail: infer Detail } ? Fields<Detail> : unknown)

export function isEventType(type: string): type is EventType {
  return Object.hasOwn(EVENTS, type)
}
