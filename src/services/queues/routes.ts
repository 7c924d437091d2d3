import { Type } from '@sinclair/typebox'
import { type QueryOf, route } from '../../api/define-route.ts'
import { PAYLOAD, withPayload } from '../../api/message-schemas.ts'
import { PAGE, pageOf } from '../../api/paging.ts'
import { choice, field, list, object, orNull, SILENT } from '../../api/schema.ts'
import { invalidParameter } from '../../api/validation.ts'
import { PROBLEMS_MAX, QUEUE_KINDS, QUEUE_SORTS, STUCK_SECONDS } from '../../inbox/index.ts'
import { QUEUED } from '../clients/search-routes.ts'
import type { QueueAdmin } from './queue-admin.ts'

const LIST_DEFAULT = 50
const LIST_MAX = 500

const NAME = {
  queue: field('string', 'A client id, or a shared subscription such as `$share/workers/jobs/#`, URL-encoded.'),
}
const KIND = {
  kind: choice(QUEUE_KINDS, {
    type: 'string',
    description: 'Needed only for a client id that starts with `$share/` or `$oshare/`.',
  }),
}
export const QUEUE = object({
  name: field('string', 'The client id, or the shared subscription.'),
  kind: choice(QUEUE_KINDS, { type: 'string' }),
  stored: field(
    'boolean',
    'false for a group of only clean sessions. Its size, limits, age, rates and drops are null.',
  ),
  messages: field('integer', 'The depth, including unacknowledged messages.'),
  messagesMax: orNull('integer'),
  bytes: orNull('integer'),
  bytesMax: orNull('integer'),
  fill: orNull('number', 'The used share of `messagesMax` or `bytesMax`, whichever is greater. 1 is full.'),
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
  refusing: field('boolean', 'true while the queue is full and refuses publishers.'),
  deadLetters: field('integer', 'Stored messages of a declared group that have used up their attempts.'),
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
const PROBLEMS = object({
  queues: list(
    object({ tenant: field('string'), ...QUEUE.properties }),
    `Up to ${PROBLEMS_MAX}: those that refuse publishers, then groups, then sessions.`,
  ),
  more: field('boolean', 'true if further queues may have a problem.'),
  incomplete: field('boolean', 'true if a range did not respond, or the cluster is being upgraded.'),
})

export function queueRoutes(queues: QueueAdmin) {
  const tag = 'sessions'
  return [
    route('GET /queue-problems', {
      role: 'read',
      tag,
      summary: 'List the queues of all tenants that are stuck, refuse publishers, have dead letters or use QoS 0.',
      result: PROBLEMS,
      handle: () => queues.problems(null),
    }),
    route('GET /tenants/{tenant}/queue-problems', {
      role: 'read',
      tag,
      summary: "List a tenant's queues that are stuck, refuse publishers, have dead letters or use QoS 0.",
      result: PROBLEMS,
      handle: ({ params }) => queues.problems(params.tenant),
    }),
    route('GET /tenants/{tenant}/queues', {
      role: 'read',
      tag,
      summary: 'List the queues of the sessions and shared subscriptions that are furthest behind.',
      query: {
        kind: choice(QUEUE_KINDS, { type: 'string' }),
        sort: choice(QUEUE_SORTS, { type: 'string', default: 'messages' }),
        limit: Type.Integer({ minimum: 1, maximum: LIST_MAX, default: LIST_DEFAULT }),
      },
      result: object({
        queues: list(QUEUE),
        more: field('boolean', 'true if further queues exist.'),
        indexing: field('boolean', 'true while a node is indexing its queues, so that some may be missing.'),
        silent: SILENT,
      }),
      handle: ({ params, query: { kind = null, sort = 'messages', limit = LIST_DEFAULT } }) =>
        queues.list(params.tenant, { kind, sort, limit }),
    }),
    route('GET /tenants/{tenant}/queues/{queue}', {
      role: 'read',
      tag,
      summary: "Show a queue, with each member's unacknowledged messages.",
      params: NAME,
      query: KIND,
      result: QUEUE_DETAILS,
      handle: ({ params, query }) => queues.show({ ...params, kind: query.kind }),
    }),
    route('GET /tenants/{tenant}/queues/{queue}/messages', {
      role: 'read',
      tag,
      summary: "List a queue's messages, oldest first, without consuming them. Payloads require the role `publish`.",
      params: NAME,
      query: { ...KIND, ...PAGE, payload: PAYLOAD },
      result: QUEUED,
      handle: (request) => {
        const { params, query } = request
        return queues.peek({ ...params, kind: query.kind }, sequencePageOf(query), withPayload(request))
      },
    }),
    route('DELETE /tenants/{tenant}/queues/{queue}/messages/{sequence}', {
      role: 'operate',
      tag,
      summary: 'Delete one queued message. A consumer that may hold it is disconnected.',
      params: { ...NAME, sequence: field('string', "The message's `sequence`, from the list of messages.") },
      query: KIND,
      result: object({ deleted: field('integer') }),
      handle: ({ params, query }) => queues.delete({ ...params, kind: query.kind }, parseSequence(params.sequence)),
    }),
    route('POST /tenants/{tenant}/queues/{queue}/purge', {
      role: 'operate',
      tag,
      summary:
        'Delete all messages of a queue, and keep its subscriptions. Consumers that may hold some are disconnected.',
      params: NAME,
      query: KIND,
      result: object({ purged: field('integer', 'The number of deleted messages.') }),
      handle: ({ params, query }) => queues.purge({ ...params, kind: query.kind }),
    }),
  ]
}

export function sequencePageOf(query: QueryOf<typeof PAGE>): { after: number; limit: number } {
  const { after, limit } = pageOf(query)
  if (!/^\d{0,15}$/.test(after)) throw invalidParameter('after', 'the `next` cursor of the previous page')
  return { after: Number(after), limit }
}

export function parseSequence(text: string): number {
  if (!/^\d{1,15}$/.test(text)) throw invalidParameter('sequence', 'the number of a queued message')
  return Number(text)
}
