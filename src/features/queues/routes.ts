import { Type } from '@sinclair/typebox'
import { type QueryOf, route } from '../../api/define-route.ts'
import { PAYLOAD, withPayload } from '../../api/message-schemas.ts'
import { PAGE, pageOf } from '../../api/paging.ts'
import { choice, field, list, object, SILENT } from '../../api/schema.ts'
import { invalidParameter } from '../../api/validation.ts'
import { QUEUE_KINDS, QUEUE_SORTS } from '../../inbox/index.ts'
import { QUEUED_MESSAGES } from '../clients/schemas.ts'
import type { QueueAdmin } from './queue-admin.ts'
import { PROBLEMS, QUEUE, SHOWN_QUEUE, UP_TO } from './schemas.ts'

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

export function queueRoutes(queues: QueueAdmin) {
  const tag = 'sessions'
  return [
    route('GET /queue-problems', {
      role: 'read',
      tag,
      summary: 'List the queues of all tenants that need attention, and the largest ones.',
      result: PROBLEMS,
      handle: () => queues.problems(null),
    }),
    route('GET /tenants/{tenant}/queue-problems', {
      role: 'read',
      tag,
      summary: "List a tenant's queues that need attention, and its largest ones.",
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
      result: SHOWN_QUEUE,
      handle: ({ params, query }) => queues.show({ ...params, kind: query.kind }),
    }),
    route('GET /tenants/{tenant}/queues/{queue}/messages', {
      role: 'read',
      tag,
      summary:
        "List a queue's messages, oldest first, without consuming them. Payloads require the API role `publish`.",
      params: NAME,
      query: { ...KIND, ...PAGE, payload: PAYLOAD },
      result: QUEUED_MESSAGES,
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
      query: { ...KIND, upTo: UP_TO },
      result: object({ purged: field('integer', 'The number of deleted messages.') }),
      handle: ({ params, query }) => queues.purge({ ...params, kind: query.kind }, query.upTo),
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
