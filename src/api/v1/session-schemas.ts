/** The answers about sessions, as the description of the API has them. */
import type { Schema } from '../index.ts'

type Type = 'string' | 'integer' | 'boolean'

const field = (type: Type, description?: string): Schema => ({ type, ...(description && { description }) })
const orNull = (type: Type, description: string): Schema => ({ type: [type, 'null'], description })
const object = (properties: Schema): Schema => ({ type: 'object', required: Object.keys(properties), properties })
const list = (items: Schema): Schema => ({ type: 'array', items })

const TEXT = field('string')
const COUNT = field('integer')
const NEXT = orNull('string', '`after` of the next page; null: this is the last one')
const SILENT = {
  ...list(object({ node: TEXT, error: TEXT })),
  description: 'nodes that did not answer: their part is missing',
}
const QUEUED = {
  queuedMessages: orNull('integer', 'what waits for it; null: not to be known now'),
  queuedBytes: orNull('integer', 'their bytes'),
}

export const TENANTS = object({
  tenants: list(
    object({
      ...{ tenant: TEXT, connections: COUNT },
      sessions: field('integer', 'stored ones, connected or not'),
      retained: field('integer', 'messages'),
      configured: field('boolean', 'it has settings of its own, from a configuration or from operators'),
    }),
  ),
  ...{ next: NEXT, silent: SILENT },
})

export const SESSION = object({
  ...{ client: TEXT, state: { enum: ['online', 'offline'] } },
  node: orNull('string', 'that it is connected to'),
  ...{ user: TEXT, address: TEXT, protocol: { enum: ['3.1', '3.1.1', '5.0'] } },
  connectedAt: orNull('string', 'ISO 8601; null: not now, or its node does not tell'),
  disconnectedAt: orNull('string', 'ISO 8601; null: it is connected'),
  persistent: field('boolean', 'its subscriptions and queue outlive the connection'),
  keepAliveSeconds: orNull('integer', '0 = none'),
  expirySeconds: field('integer', '0 = it ends with the connection; 4294967295 = never'),
  ...{ subscriptions: COUNT, ...QUEUED },
  inFlight: orNull('integer', 'sent and not acknowledged to the end'),
  bytesIn: orNull('integer', 'since it connected'),
  bytesOut: orNull('integer', 'since it connected'),
  lost: orNull('integer', 'messages given up since then, because it was too slow or they too large for it'),
})
export const SESSIONS = object({ sessions: list(SESSION), next: NEXT, silent: SILENT })
export const ENDED = object({
  client: TEXT,
  disconnected: field('boolean', 'a connection was ended'),
  removed: field('boolean', 'a stored session is gone, with its queue and subscriptions'),
})
export const EXPIRED = object({ expired: field('integer', 'sessions that were ended'), next: NEXT })

export const SUBSCRIPTION = object({
  filter: field('string', 'with $share/... where it is shared'),
  qos: field('integer', 'as it was granted'),
  ...{ noLocal: field('boolean'), retainAsPublished: field('boolean'), subscriptionId: field('integer', '0 = none') },
})
export const SUBSCRIPTIONS = object({ subscriptions: list(SUBSCRIPTION), next: NEXT })
export const UNSUBSCRIBED = object({ filter: TEXT })

const QUEUE = {
  ...QUEUED,
  range: orNull('string', 'that holds the queue'),
  leader: orNull('string', 'the node that leads it'),
}
const receiver = (kind: string, properties: Schema) => object({ kind: { const: kind }, filter: TEXT, ...properties })
const MEMBERS = object({ node: orNull('string', 'null: the stored ones'), members: orNull('integer', 'how many') })
const RECEIVERS = [
  receiver('clients', { node: TEXT, total: orNull('integer', '`clients` has the first of them'), clients: list(TEXT) }),
  receiver('session', { qos: COUNT, client: TEXT, node: orNull('string', 'that it is connected to'), ...QUEUE }),
  receiver('group', { group: TEXT, ordered: field('boolean'), members: list(MEMBERS), ...QUEUE }),
  receiver('plugin', { broker: TEXT, receiver: TEXT }),
]
export const EXPLANATION = object({
  topic: TEXT,
  node: field('string', 'whose table of routes was looked at'),
  complete: field('boolean', 'false: subscriptions may be missing, and QoS 1 and 2 wait'),
  receivers: list({ anyOf: RECEIVERS }),
  more: field('integer', 'receivers that are not shown'),
  silent: SILENT,
})
