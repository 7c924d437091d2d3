/** Response schemas of the queue routes. */
import { Type } from '@sinclair/typebox'
import { choice, field, list, object, orNull } from '../../api/schema.ts'
import { LARGEST_MAX, PROBLEMS_MAX, PURGE_MARK_PATTERN, QUEUE_KINDS, STUCK_SECONDS } from '../../inbox/index.ts'

export const QUEUE = object({
  name: field(
    'string',
    'The client id, the shared subscription, or the owner of a dead-letter queue: `$connector/NAME`, `$rule/NAME` or `$delayed`.',
  ),
  kind: choice(QUEUE_KINDS, { type: 'string' }),
  stored: field(
    'boolean',
    'false for a group of only clean sessions. Its size, limits, age, rates and drops are null.',
  ),
  messages: field('integer', 'The depth, including unacknowledged messages.'),
  messagesMax: orNull('integer', 'null if the queue has no message limit.'),
  bytes: orNull('integer'),
  bytesMax: orNull('integer', 'null if the queue has no byte limit.'),
  fill: orNull(
    'number',
    'The used share of `messagesMax` or `bytesMax`, whichever is greater. 1 is full. null without both.',
  ),
  oldestAgeSeconds: orNull('number', 'Time since the first message was published, or 0 if the queue is empty.'),
  inPerSecond: orNull('number', 'Arriving messages, over the last 5 to 10 s.'),
  outPerSecond: orNull('number', 'Messages that were acknowledged or had expired, over the last 5 to 10 s.'),
  droppedPerSecond: orNull('number'),
  dropped: orNull('integer', 'Messages dropped because the queue was full, since it was created.'),
  partitions: orNull('integer', "More than 1 if a busy group's queue has been divided."),
  stuck: field(
    'boolean',
    `true if messages wait for a group or a connected session, and none was acknowledged for ${STUCK_SECONDS} s.`,
  ),
  refusing: field('boolean', 'true while the queue refuses publishers, because it is full or `atCeiling`.'),
  atCeiling: field(
    'boolean',
    'true while the queue is stopped because disk space is short and it is among the largest.',
  ),
  overflowed: field('boolean', 'true if `dropped` rose in the last 24 hours.'),
  growing: field(
    'boolean',
    'true if an offline session has at least 10,000 messages or 64 MiB, and got more in the last hour.',
  ),
  expiring: field(
    'boolean',
    'true if an offline session has messages, and at most half of its expiry interval and at most 3 days are left.',
  ),
  offlineSeconds: orNull('integer', 'Time since an offline session was disconnected. null for any other queue.'),
  expiresInSeconds: orNull(
    'integer',
    'Time until an offline session ends, with its messages. null if it never does, and for any other queue.',
  ),
  deadLetters: field('integer', 'Stored dead letters of a declared group, or of a dead-letter queue.'),
  deadLetterBytes: orNull('integer', 'Their size, which is not part of `bytes`.'),
  pausedUntil: orNull(
    'string',
    "When a declared group's pause between dead letters ends, unless a job succeeds first. null without a pause or messages.",
  ),
  sentAtQos0: orNull(
    'integer',
    "Messages that left a group's queue without an acknowledgement, because they were sent at QoS 0.",
  ),
  usesQos0: field(
    'boolean',
    'true if `sentAtQos0` rose in the last 24 hours, and the group does not require acknowledgements.',
  ),
  ackTimeoutSeconds: orNull('integer', 'The setting of a declared group. null for any other queue.'),
  consumers: field('integer', 'Connected consumers.'),
  unacknowledged: orNull(
    'integer',
    'Messages that the consumers hold. null for a session that is offline or in a list.',
  ),
})

const MEMBER = object({
  client: field('string'),
  persistent: field('boolean'),
  node: orNull('string', 'null while the member is offline.'),
  unacknowledged: orNull('integer'),
})

export const QUEUE_DETAILS = object({
  ...QUEUE.properties,
  members: list(MEMBER, 'Connected members come first, ordered by their unacknowledged messages.'),
})

export const PURGE_MARK = field('string', 'Pass it to a purge as `upTo`, to delete only what is counted here.')
export const UP_TO = Type.String({
  pattern: PURGE_MARK_PATTERN,
  description: 'The `purgeMark` that was read. Messages that have arrived since then are not deleted.',
})
export const SHOWN_QUEUE = object({ ...QUEUE_DETAILS.properties, purgeMark: PURGE_MARK })

const TENANT_QUEUE = object({ tenant: field('string'), ...QUEUE.properties })

export const LARGEST = list(
  TENANT_QUEUE,
  `The ${LARGEST_MAX} queues with the most bytes, among those with at least 100 messages or 100 KiB.`,
)

export const PROBLEMS = object({
  queues: list(
    TENANT_QUEUE,
    `Up to ${PROBLEMS_MAX}: those that refuse publishers, then groups and growing sessions, then other sessions.`,
  ),
  largest: LARGEST,
  more: field('boolean', 'true if further queues may have a problem.'),
  incomplete: field('boolean', 'true if a range did not respond, or the cluster is being upgraded.'),
})
