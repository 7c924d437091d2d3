import { MESSAGE_OUTPUT } from '../../api/message-schemas.ts'
import { NEXT } from '../../api/paging.ts'
import { COUNT, choice, field, list, nullable, object, orNull, SILENT, TEXT } from '../../api/schema.ts'

export const QUEUE_SIZE = {
  queuedMessages: orNull(
    'integer',
    'Number of messages queued for the session or shared subscription, or null if currently unknown.',
  ),
  queuedBytes: orNull('integer', 'Bytes of the queued messages, or null if currently unknown.'),
}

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
  // Later than `disconnectedAt` plus `expirySeconds` if all machines were off in between.
  expiresAt: orNull('string', 'When the offline session expires, in ISO 8601. null if it is online or never expires.'),
  persistent: field(
    'boolean',
    'Whether the session is persistent: its subscriptions and queue outlive the connection.',
  ),
  // This, and the counts of bytes and messages, are null if the client is offline or its node did not respond.
  keepAliveSeconds: orNull('integer', 'Keep-alive interval of the connection. 0 means no keep-alive.'),
  expirySeconds: field(
    'integer',
    'Session Expiry Interval. 0 means that the session ends with the connection, 4294967295 that it never expires.',
  ),
  subscriptions: COUNT,
  // The queue includes the messages in flight.
  ...QUEUE_SIZE,
  inFlight: orNull('integer', 'Messages sent to the client and not fully acknowledged.'),
  bytesIn: orNull('integer', 'Bytes received on the current connection.'),
  bytesOut: orNull('integer', 'Bytes sent on the current connection.'),
  messagesIn: orNull('integer', 'Messages received on the current connection. null while the client is offline.'),
  messagesOut: orNull('integer', 'Messages sent on the current connection. null while the client is offline.'),
  // Null if no loss is known and the stored queue could not be read.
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
    "Why the broker holds the client's publishes now. null if it does not.",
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

export const FOUND = object({
  sessions: list(
    object({
      ...SESSION.properties,
      dropped: field(
        'integer',
        'The count in `lost`, plus the messages dropped because the stored queue was full. That second count resets when a node restarts.',
      ),
      bytesPerSecond: orNull('number', 'Bytes received and sent. null unless `sort=rate`.'),
    }),
  ),
  next: orNull('string', 'Pass as `after` to continue. A page may be short or empty and still have a next one.'),
  complete: field(
    'boolean',
    'If false, the ranking covers only the stored sessions that were scanned within the limits.',
  ),
  time: field('string', 'When the search began, in ISO 8601. The result of a long scan is reused for a while.'),
  silent: SILENT,
})

export const QUEUED_MESSAGES = object({
  messages: list(
    object({
      sequence: field('integer', 'The position in the queue.'),
      message: nullable(
        MESSAGE_OUTPUT,
        'null if the client has received this QoS 2 message and only PUBREL and PUBCOMP remain.',
      ),
    }),
  ),
  next: NEXT,
})

export const ALL_SUBSCRIPTIONS = object({
  subscriptions: list(
    object({
      client: field('string'),
      node: orNull('string', 'The node that the client is connected to, or null if it is offline.'),
      ...SUBSCRIPTION.properties,
    }),
  ),
  next: FOUND.properties.next,
  silent: SILENT,
})

export const WILL = object({
  known: field('boolean', 'Always true.'),
  will: nullable(
    object({
      message: MESSAGE_OUTPUT,
      delaySeconds: field('integer', 'Will Delay Interval.'),
      dueAt: orNull(
        'string',
        'When the will of an offline client is published, in ISO 8601. null while it is connected.',
      ),
    }),
    'null if the client has no will, or it has been published or discarded.',
  ),
})
