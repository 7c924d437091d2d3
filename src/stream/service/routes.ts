import { Type } from '@sinclair/typebox'
import { route } from '../../api/define-route.ts'
import { choice, field, object, optional } from '../../api/schema.ts'
import { BrokerError } from '../../base/errors.ts'
import { PAGE_DEFAULT, PAGE_MAX } from '../../mqtt/paging.ts'
import type { StreamAdmin } from './admin.ts'
import type { StreamHistory } from './history.ts'
import type { ReaderSearch } from './reader-search.ts'
import {
  COUNTED,
  FILTERS,
  NAME,
  PURGED,
  READERS,
  RECORDS,
  SETTINGS,
  STREAM,
  STREAM_DETAIL,
  STREAMS,
  UPDATED,
} from './schemas.ts'

const TIME = 'an ISO 8601 date or time (UTC unless it has an offset), or a duration before now such as -15m'
const AFTER = field('string', 'Cursor: the `next` value of the previous response. Keep the other parameters unchanged.')
const PAGE = { after: AFTER, limit: Type.Integer({ minimum: 1, maximum: PAGE_MAX, default: PAGE_DEFAULT }) }
const SELECTION = {
  filter: field('string', 'Topic or topic filter. # also matches topics that start with $.'),
  from: field('string', `Selects messages recorded at or after this time: ${TIME}.`),
  to: field('string', `Selects messages recorded before this time: ${TIME}.`),
}

export interface StreamServices {
  admin: StreamAdmin
  history: StreamHistory
  readers: ReaderSearch
}

export function streamRoutes({ admin, history, readers }: StreamServices) {
  const tag = 'streams'
  return [
    route('GET /streams', {
      role: 'read',
      tag,
      summary: 'List the streams of all tenants, with their sizes.',
      result: STREAMS,
      handle: ({ checkpoint }) => admin.list(null, checkpoint),
    }),
    route('GET /tenants/{tenant}/streams', {
      role: 'read',
      tag,
      summary: "List a tenant's streams, with their sizes.",
      result: STREAMS,
      handle: ({ params, checkpoint }) => admin.list(params.tenant, checkpoint),
    }),
    route('POST /tenants/{tenant}/streams', {
      role: 'admin',
      tag,
      summary: 'Create a stream. It records every matching message that is published after the response.',
      body: object({ name: NAME, filters: FILTERS, ...optional(SETTINGS) }),
      result: STREAM,
      handle: ({ params, body }) => admin.create({ ...body, tenant: params.tenant }),
    }),
    route('GET /tenants/{tenant}/streams/{name}', {
      role: 'read',
      tag,
      summary: 'Show a stream and its partitions.',
      result: STREAM_DETAIL,
      handle: ({ params }) => admin.show(params),
    }),
    route('PUT /tenants/{tenant}/streams/{name}', {
      role: 'admin',
      tag,
      summary: "Change a stream's filters or retention. Omitted fields keep their values.",
      query: {
        dryRun: Type.Boolean({ default: false, description: 'Change nothing, and only estimate what would expire.' }),
      },
      body: object(optional({ filters: FILTERS, ...SETTINGS })),
      result: UPDATED,
      handle: ({ params, query, body }) => admin.update(params, body, query.dryRun === true),
    }),
    route('DELETE /tenants/{tenant}/streams/{name}', {
      role: 'admin',
      tag,
      summary: 'Delete a stream and all of its messages.',
      result: object({ deleted: field('boolean') }),
      handle: ({ params }) => admin.delete(params),
    }),
    route('GET /tenants/{tenant}/streams/{name}/messages', {
      role: 'publish',
      tag,
      summary: "Read a page of a stream's messages, by topic filter and time.",
      query: {
        ...SELECTION,
        order: choice(['oldest', 'newest'], { type: 'string', default: 'oldest', description: 'Which come first.' }),
        ...PAGE,
      },
      result: RECORDS,
      handle: async ({ params, query: { order, limit = PAGE_DEFAULT, ...selection }, checkpoint }) =>
        history.read(await admin.find(params), { ...selection, reverse: order === 'newest', limit }, checkpoint),
    }),
    route('GET /tenants/{tenant}/streams/{name}/count', {
      role: 'publish',
      tag,
      summary: 'Count the messages that a purge would delete. A large count takes several requests.',
      query: { ...SELECTION, after: AFTER },
      result: COUNTED,
      handle: async ({ params, query, checkpoint }) => history.count(await admin.find(params), query, checkpoint),
    }),
    route('DELETE /tenants/{tenant}/streams/{name}/messages', {
      role: 'operate',
      tag,
      summary: "Purge a stream's messages by topic filter and time. A large purge takes several requests.",
      query: { ...SELECTION, after: AFTER },
      requiredQuery: ['filter'],
      result: PURGED,
      handle: async ({ params, query, checkpoint }) => {
        if (query.filter !== undefined) return history.purge(await admin.find(params), query, checkpoint)
        const advice = 'use ?filter=%23 for all topics'
        throw new BrokerError('INVALID_ARGUMENT', `The query parameter "filter" is required (${advice})`)
      },
    }),
    route('GET /tenants/{tenant}/streams/{name}/readers', {
      role: 'read',
      tag,
      summary: "List a stream's readers with their lag, including offline persistent sessions.",
      query: PAGE,
      result: READERS,
      handle: async ({ params, query: { after = '', limit = PAGE_DEFAULT }, checkpoint }) =>
        readers.list(await admin.find(params), { after, limit }, checkpoint),
    }),
  ]
}
