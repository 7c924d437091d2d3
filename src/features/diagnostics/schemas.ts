/** Response schemas of the routes for traces, traffic samples and the explanation of a topic. */

import { type TProperties, Type } from '@sinclair/typebox'
import { COUNT, choice, field, list, object, orNull, SILENT, TEXT } from '../../api/schema.ts'
import { RULE_ACTIONS } from '../../domain/rule-effects.ts'
import { QUEUE_SIZE } from '../clients/schemas.ts'
import { EVENT_FIELDS } from '../events/schemas.ts'

const DEFINITION = {
  id: TEXT,
  until: field('string', 'When the trace stops recording, in ISO 8601.'),
  client: orNull('string', 'The traced client id.'),
  topic: orNull('string', 'The traced topic filter.'),
  address: orNull('string', 'The traced IP address.'),
}
const LOST = field('integer', 'Number of events that were evicted before they were read.')

export const TRACES = object({
  traces: list(object({ ...DEFINITION, recording: field('boolean', 'false once `until` has passed.') })),
  silent: SILENT,
})
export const TRACE_STARTED = object({ ...DEFINITION, silent: SILENT })
export const TRACE_ENDED = object({ id: TEXT, silent: SILENT })
export const TRACE_PAGE = object({
  ...DEFINITION,
  events: list(object(EVENT_FIELDS)),
  lost: LOST,
  next: orNull('string', 'Pass as `after` to get later events. null once the trace has ended and was read.'),
  silent: SILENT,
})
export const TRACE_STREAM = {
  event: object(EVENT_FIELDS),
  lost: object({ count: LOST }),
  silent: object({ nodes: SILENT }),
}

const perSecond = (what: string) => field('number', `${what} per second.`)
const BUSY_CLIENT = object({
  node: TEXT,
  tenant: TEXT,
  client: TEXT,
  waitingBytes: field('integer', 'Bytes buffered for the client at the end of the sample.'),
  bytesIn: perSecond('Bytes received'),
  bytesOut: perSecond('Bytes sent'),
  lost: perSecond('Messages dropped'),
})
export const TOP_CLIENTS = object({
  seconds: field('number', 'Duration of the measurement, in seconds.'),
  clients: list(BUSY_CLIENT),
  slow: list(BUSY_CLIENT),
  tenants: list(
    object({
      tenant: TEXT,
      connections: field('integer'),
      messagesIn: perSecond('Messages received'),
      messagesOut: perSecond('Messages sent'),
    }),
  ),
  silent: SILENT,
})

export const DIFFERENCES = ['tenant', 'leading-slash', 'letter-case'] as const
const NEAR_MISS_KINDS = ['client', 'group', 'connector', 'stream', 'plugin'] as const

const QUEUE = {
  ...QUEUE_SIZE,
  range: orNull('string', 'The id of the range (storage shard) that holds the message queue.'),
  leader: orNull(
    'string',
    'The node that is the Raft leader of the range (storage shard) that holds the message queue.',
  ),
}

const OTHER_TOPIC = Type.Optional(
  field('string', 'The topic on which the message arrives, if a message rule or a prefix has changed it.'),
)

const REACHED = {
  topic: OTHER_TOPIC,
  conditional: Type.Optional(field('boolean', 'true if a message rule lets only some of the messages through.')),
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
  // The clients with clean sessions on one node.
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
  // A shared subscription. Its members with persistent sessions share one stored queue.
  receiver('group', { group: TEXT, ordered: field('boolean'), members: list(MEMBERS), ...QUEUE }),
  receiver('plugin', { broker: TEXT, receiver: TEXT }),
  // `partition` is the queue of the connector, or the log of the stream, that stores the messages.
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
  notes: list(TEXT, 'What refuses or postpones a publish, apart from the message rules.'),
  rules: list(
    object({
      rule: TEXT,
      topic: field('string', 'The topic that the message has when it reaches the message rule.'),
      action: choice(RULE_ACTIONS),
      to: orNull(
        'string',
        'The topic of a move or a copy. null if it depends on the message: its receivers are not listed.',
      ),
      conditional: field('boolean', 'true if it depends on the message whether this happens.'),
    }),
    "What the tenant's message rules do with a message on the topic, in order.",
  ),
  receivers: list(Type.Union(RECEIVERS)),
  more: field('integer', 'Number of matching subscribers omitted from `receivers`.'),
  withheld: list(
    object({
      client: TEXT,
      node: orNull('string', 'The node that the client is connected to. null if it is offline.'),
      rule: field('string', 'Names the ACL entry that denies the topic.'),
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
