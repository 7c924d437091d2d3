import { Type } from '@sinclair/typebox'
import { downloadRoute, route, streamRoute } from '../../api/define-route.ts'
import { DEFINITION_PAGE } from '../../api/paging.ts'
import { choice, field, IF_VERSION, object, optional } from '../../api/schema.ts'
import { BrokerError } from '../../base/errors.ts'
import type { Logger } from '../../base/logging.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { NodeNames } from '../../cluster/node-names.ts'
import type { TrafficMeter } from '../../mqtt/index.ts'
import { PAGE_DEFAULT, PAGE_MAX } from '../../mqtt/paging.ts'
import { FieldsCsv } from '../../stream/fields/csv.ts'
import type { StreamAdmin } from './admin.ts'
import type { FieldQueries } from './field-queries.ts'
import { csvChunks, sendEvents } from './field-responses.ts'
import type { StreamHistory } from './history.ts'
import type { ReaderSearch } from './reader-search.ts'
import {
  COUNTED,
  FIELD_EVENTS,
  FIELD_SELECTION,
  FILTERS,
  NAME,
  ORDER,
  PURGED,
  READERS,
  RECORDS,
  SELECTION,
  SETTINGS,
  STREAM,
  STREAM_DETAIL,
  STREAMS,
  UPDATED,
} from './schemas.ts'

const tag = 'streams'
const AFTER = field('string', 'Cursor: the `next` value of the previous response. Keep the other parameters unchanged.')
const PAGE = { after: AFTER, limit: Type.Integer({ minimum: 1, maximum: PAGE_MAX, default: PAGE_DEFAULT }) }

export interface StreamDependencies {
  admin: StreamAdmin
  history: StreamHistory
  fields: FieldQueries
  readers: ReaderSearch
  clock: Clock
  log: Logger
  names: Pick<NodeNames, 'replaceIds'>
  meter?: TrafficMeter
}

export function streamRoutes(dependencies: StreamDependencies) {
  const { admin, history, readers } = dependencies
  return [
    route('GET /streams', {
      role: 'read',
      tag,
      summary: 'List the streams of all tenants, with their sizes.',
      query: DEFINITION_PAGE,
      result: STREAMS,
      handle: ({ query, checkpoint }) => admin.list(null, query, checkpoint),
    }),
    route('GET /tenants/{tenant}/streams', {
      role: 'read',
      tag,
      summary: "List a tenant's streams, with their sizes.",
      query: DEFINITION_PAGE,
      result: STREAMS,
      handle: ({ params, query, checkpoint }) => admin.list(params.tenant, query, checkpoint),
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
      body: object(optional({ filters: FILTERS, ...SETTINGS, version: IF_VERSION })),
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
        order: ORDER,
        ...PAGE,
      },
      result: RECORDS,
      handle: async ({ params, query: { order, limit = PAGE_DEFAULT, ...selection }, checkpoint }) =>
        history.read(await admin.find(params), { ...selection, reverse: order === 'newest', limit }, checkpoint),
    }),
    ...fieldRoutes(dependencies),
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

function fieldRoutes({ meter, admin, fields, clock, log, names }: StreamDependencies) {
  return [
    streamRoute('GET /tenants/{tenant}/streams/{name}/fields', {
      role: 'publish',
      tag,
      summary: "Read fields of a stream's messages, or their statistics per topic and interval, as server-sent events.",
      query: FIELD_SELECTION,
      result: FIELD_EVENTS,
      stream: async (request, sink) => {
        const query = await fields.open(await admin.find(request.params), request.query, request)
        void sendEvents(query, sink, { clock, log, names }, (bytes) => meter?.sent(request.params.tenant, 0, bytes))
        return query.close
      },
    }),
    downloadRoute('GET /tenants/{tenant}/streams/{name}/fields.csv', {
      role: 'publish',
      tag,
      summary: "Download fields of a stream's messages, or their statistics per topic and interval, as CSV.",
      concurrent: true,
      query: {
        ...FIELD_SELECTION,
        decimalComma: field('boolean', 'Writes 21.5 as 21,5.'),
        delimiter: choice(['comma', 'semicolon'], {
          type: 'string',
          description: 'Default: semicolon with `decimalComma`, otherwise comma.',
        }),
      },
      result: {
        description:
          'CSV in UTF-8, with a header. If messages are left out, the last row begins with INCOMPLETE. If the query fails midway, the connection is broken.',
      },
      download: async (request) => {
        const query = await fields.open(await admin.find(request.params), request.query, request)
        const filename = `${request.params.name}.csv`
        const body = csvChunks(query, new FieldsCsv(query.fields, request.query), clock, (bytes) =>
          meter?.sent(request.params.tenant, 0, bytes),
        )
        return { body, type: 'text/csv; charset=utf-8', filename, close: query.close }
      },
    }),
  ]
}
