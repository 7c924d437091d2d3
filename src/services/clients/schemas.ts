/** Response schemas of the session routes. */

import { type TProperties, Type } from '@sinclair/typebox'
import { choice, field, list, nullable, object, orNull, record, TEXT } from '../../api/schema.ts'
import { RULE_ACTIONS } from '../../model/rule-effects.ts'
import { TENANT_STATES } from '../../tenant/index.ts'
import { DIFFERENCES, NEAR_MISS_KINDS } from '../diagnostics/near-misses.ts'

const COUNT = field('integer')
export const NEXT = orNull('string', 'Pass as `after` to get the next page. null on the last page.')
export const SILENT = list(
  object({ node: TEXT, error: TEXT }),
  'Nodes that did not respond. Their data is missing from the result.',
)
const QUEUED = {
  queuedMessages: orNull(
    'integer',
    'Number of messages queued for the session or shared subscription, or null if currently unknown.',
  ),
  queuedBytes: orNull('integer', 'Bytes of the queued messages, or null if currently unknown.'),
}

export const TENANTS = object({
  tenants: list(
    object({
      tenant: TEXT,
      state: choice(TENANT_STATES),
      connections: COUNT,
      sessions: field('integer', 'Number of persistent sessions, online or offline.'),
      retained: field('integer', 'Number of retained messages.'),
      configured: field('boolean', 'The tenant has its own settings, from a configuration file or the API.'),
    }),
  ),
  next: NEXT,
  silent: SILENT,
})

export const SESSION = object({
  client: TEXT,
  state: choice(['online', 'offline']),
  node: orNull('string', 'The node that the client is connected to.'),
  user: TEXT,
  address: TEXT,
  protocol: choice(['3.1', '3.1.1', '5.0']),
  connectedAt: orNull(
    'string',
    'When the client connected, in ISO 8601. null if the client is offline or its node does not respond.',
  ),
  disconnectedAt: orNull('string', 'When the client disconnected, in ISO 8601. null while the client is connected.'),
  expiresAt: orNull('string', 'When the offline session expires, in ISO 8601. null if it is online or never expires.'),
  persistent: field(
    'boolean',
    'Whether the session is persistent: its subscriptions and queue outlive the connection.',
  ),
  keepAliveSeconds: orNull('integer', 'Keep-alive interval of the connection. 0 means no keep-alive.'),
  expirySeconds: field(
    'integer',
    'Session Expiry Interval. 0 means that the session ends with the connection, 4294967295 that it never expires.',
  ),
  subscriptions: COUNT,
  ...QUEUED,
  inFlight: orNull('integer', 'Messages sent to the client and not fully acknowledged.'),
  bytesIn: orNull('integer', 'Bytes received on the current connection.'),
  bytesOut: orNull('integer', 'Bytes sent on the current connection.'),
  messagesIn: orNull(
    'integer',
    'Messages received on the current connection. null if its node runs an earlier release.',
  ),
  messagesOut: orNull('integer', 'Messages sent on the current connection. null if its node runs an earlier release.'),
  lost: orNull(
    'integer',
    'Messages that a full queue dropped, plus those that the current connection dropped as too many or too large. The events `message.dropped` and `session.stopped` show other losses.',
  ),
  certificate: nullable(
    object({
      subject: TEXT,
      issuer: TEXT,
      altNames: list(TEXT, 'Up to 16 subject alternative names.'),
      serial: field('string', 'In hexadecimal.'),
      expiresAt: orNull('string', 'In ISO 8601.'),
      fingerprint: field('string', 'SHA-256, as bans take it.'),
    }),
    'The verified certificate of the current connection, if any. Fields that a proxy does not report are empty.',
  ),
  backpressure: nullable(
    object({
      reason: field('string', 'A name such as `queue-full`. Later releases may add names.'),
      description: field('string', 'The reason as a sentence.'),
      queue: orNull('string', 'The client id or shared filter of the queue that causes it, if any.'),
    }),
    "Why the broker holds the client's publishes now. null if it does not, or if its node runs an earlier release.",
  ),
})
export const SESSIONS = object({ sessions: list(SESSION), next: NEXT, silent: SILENT })
export const ENDED = object({
  client: TEXT,
  disconnected: field('boolean', 'Whether the client was connected and has been disconnected.'),
  removed: field('boolean', 'Whether a persistent session was deleted, with its queue and subscriptions.'),
})
export const EXPIRED = object({ expired: field('integer', 'Number of sessions deleted.'), next: NEXT })

export const SUBSCRIPTION = object({
  filter: field('string', 'Topic filter, including the $share/... prefix of a shared subscription.'),
  qos: field('integer', 'The granted QoS.'),

  noLocal: field('boolean'),
  retainAsPublished: field('boolean'),
  subscriptionId: field('integer', 'MQTT 5 Subscription Identifier. 0 means none.'),
})
export const SUBSCRIPTIONS = object({ subscriptions: list(SUBSCRIPTION), next: NEXT })
export const UNSUBSCRIBED = object({ filter: TEXT })

/**
 * The API schema of a broker event, such as a client's disconnection. Traces and the list of recent events both use it.
 */
export const EVENT_FIELDS = {
  time: field('string', 'When the event occurred, in ISO 8601.'),
  node: field('string', 'The node that recorded the event.'),
  type: field('string', 'The event type, such as `client.disconnected`.'),
  clientId: TEXT,
  reasonCode: field('integer', 'The MQTT reason code, or 0.'),
  detail: record(field(['string', 'number', 'boolean']), { description: 'The fields that depend on the event type.' }),
}

const QUEUE = {
  ...QUEUED,
  range: orNull('string', 'The id of the range (storage shard) that holds the message queue.'),
  leader: orNull(
    'string',
    'The node that is the Raft leader of the range (storage shard) that holds the message queue.',
  ),
}
const OTHER_TOPIC = Type.Optional(
  field('string', 'The topic on which the message arrives, if a rule or a prefix has changed it.'),
)
const REACHED = {
  topic: OTHER_TOPIC,
  conditional: Type.Optional(field('boolean', 'true if a rule lets only some of the messages through.')),
}
const receiver = <Kind extends string, Fields extends TProperties>(kind: Kind, properties: Fields) =>
  object({ kind: Type.Literal(kind), filter: TEXT, ...properties, ...REACHED })
const MEMBERS = object({
  node: orNull(
    'string',
    'The node that these members of the shared subscription are connected to. null for the members with persistent sessions.',
  ),
  members: orNull('integer', 'Number of members of the shared subscription.'),
})
const RECEIVERS = [
  receiver('clients', {
    node: TEXT,
    total: orNull('integer', 'Number of matching clients. `clients` lists only the first few.'),
    clients: list(TEXT),
  }),
  receiver('session', {
    qos: COUNT,
    client: TEXT,
    node: orNull('string', 'The node that the client is connected to.'),
    ...QUEUE,
  }),
  receiver('group', { group: TEXT, ordered: field('boolean'), members: list(MEMBERS), ...QUEUE }),
  receiver('plugin', { broker: TEXT, receiver: TEXT }),
  receiver('connector', { qos: COUNT, connector: TEXT, partition: COUNT }),
  receiver('stream', { stream: TEXT, partition: COUNT }),
]
export const EXPLANATION = object({
  topic: TEXT,
  node: field('string', 'The node whose copy of the subscriptions was searched.'),
  complete: field(
    'boolean',
    'If false, the node cannot confirm that its copy of the subscriptions is current: subscriptions may be missing, and QoS 1 and 2 publishes wait.',
  ),
  notes: list(TEXT, 'What refuses or postpones a publish, apart from the rules.'),
  rules: list(
    object({
      rule: TEXT,
      topic: field('string', 'The topic that the message has when it reaches the rule.'),
      action: choice(RULE_ACTIONS),
      to: orNull(
        'string',
        'The topic of a move or a copy. null if it depends on the message: its receivers are not listed.',
      ),
      conditional: field('boolean', 'true if it depends on the message whether this happens.'),
    }),
    "What the tenant's rules do with a message on the topic, in order.",
  ),
  receivers: list(Type.Union(RECEIVERS)),
  more: field('integer', 'Number of matching subscribers omitted from `receivers`.'),
  withheld: list(
    object({
      client: TEXT,
      node: orNull('string', 'The node that the client is connected to. null if it is offline.'),
      rule: field('string', 'Names the rule that denies the topic.'),
      topic: OTHER_TOPIC,
    }),
    'Clients of `receivers` that do not get the message, because their permissions deny the topic.',
  ),
  unchecked: field('integer', 'Number of clients of `receivers` whose permissions could not be checked.'),
  nearMisses: list(
    object({
      tenant: TEXT,
      filter: TEXT,
      differences: list(choice(DIFFERENCES)),
      kind: choice(NEAR_MISS_KINDS),
      name: field('string', 'The client id, or the name of the receiver. Empty for an HTTP subscriber.'),
    }),
    "Subscribers whose filters almost match. A tenant's token sees only those of its tenant.",
  ),
  nearMissesComplete: field(
    'boolean',
    'If false, there may be more near misses. The search lists 10 routes of the tenant and 5 of others, makes 1,000 seeks, visits 10,000 tenants, and finds other spellings only for topics of up to 1,024 characters.',
  ),
  silent: SILENT,
})
