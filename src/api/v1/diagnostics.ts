import type { Explain } from '../../admin/sessions/explain.ts'
import { TRACE_SECONDS_MAX } from '../../admin/sessions/local-traces.ts'
import type { TopClients } from '../../admin/sessions/top.ts'
import type { TraceFilter } from '../../admin/sessions/trace.ts'
import type { Traces } from '../../admin/sessions/traces.ts'
import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import { isValidTopicFilter, isValidTopicName } from '../../base/topic.ts'
import { PAGE_MAX } from '../../mqtt/paging.ts'
import type { ApiRequest, ApiRoute, EventSink, Schema } from '../index.ts'
import { TOP_CLIENTS, TRACE_ENDED, TRACE_PAGE, TRACE_STARTED, TRACE_STREAM, TRACES } from './diagnostic-schemas.ts'
import { EXPLANATION } from './session-schemas.ts'
import { invalid, PAGE, pageOf, tenantOf } from './sessions.ts'

const TRACE_SECONDS = 300
/** How often a streamed trace polls for new events. */
const POLL_MS = 500
const TOP_MAX = 100
const TOP_DEFAULT = 10

const TRACE: Schema = {
  type: 'object',
  properties: {
    client: { type: 'string', description: 'Trace this client id.' },
    topic: { type: 'string', description: 'Trace topics that match this filter.' },
    address: { type: 'string', description: 'Trace clients that connect from this IP address.' },
    seconds: { type: 'integer', minimum: 1, maximum: TRACE_SECONDS_MAX, default: TRACE_SECONDS },
  },
}
interface TraceBody extends TraceFilter {
  seconds: number
}

const TOP = { limit: { type: 'integer', minimum: 1, maximum: TOP_MAX, default: TOP_DEFAULT } } as const

/**
 * HTTP API routes for diagnostics: explaining which subscriptions match a topic, tracing, and listing the busiest
 * clients.
 */
export function diagnosticRoutes(parts: {
  explain: Explain
  traces: Traces
  top: TopClients
  clock: Clock
}): ApiRoute[] {
  const { explain, traces, top, clock } = parts
  const path = '/tenants/:tenant/traces'
  const one = `${path}/:id`
  const tag = 'traces'
  return [
    {
      method: 'GET',
      path: '/tenants/:tenant/explain',
      role: 'read',
      tag: 'sessions',
      result: EXPLANATION,
      summary: 'Show which subscriptions match a topic, and where their messages are queued.',
      query: { topic: { type: 'string' } },
      needs: ['topic'],
      handle: ({ params, query: { topic = '' } }) => {
        if (!isValidTopicName(topic)) throw invalid('topic', 'a topic without wildcards')
        return explain.topic(tenantOf(params), topic)
      },
    },
    {
      method: 'GET',
      path,
      role: 'operate',
      tag,
      summary: 'List the diagnostic traces of a tenant.',
      result: TRACES,
      handle: ({ params }) => traces.list(tenantOf(params)),
    },
    {
      method: 'POST',
      path,
      role: 'operate',
      tag,
      body: TRACE,
      summary: 'Start a time-limited trace of a client, topic or address on all nodes.',
      result: TRACE_STARTED,
      handle: async ({ params, body, holder, grant }) => {
        const [filter, seconds] = traceOf(body)
        const started = await traces.begin(tenantOf(params), filter, seconds, !holder.isOperator)
        await traces.endWith(grant, tenantOf(params), started.id, seconds)
        return started
      },
    },
    {
      method: 'GET',
      path: one,
      role: 'operate',
      tag,
      query: PAGE,
      summary: "Return a page of a trace's events. `next` is null once the trace has ended and all events were read.",
      result: TRACE_PAGE,
      handle: ({ params, query }) => traces.read(tenantOf(params), params.id!, pageOf(query)),
    },
    {
      method: 'GET',
      path: `${one}/events`,
      role: 'operate',
      tag,
      summary:
        'Stream the events of a diagnostic trace. An event of type `silent` lists the nodes that do not respond.',
      result: TRACE_STREAM,
      stream: ({ params }, sink) => streamTrace(traces, tenantOf(params), params.id!, sink, clock),
    },
    {
      method: 'DELETE',
      path: one,
      role: 'operate',
      tag,
      summary: 'Stop a trace and discard its events.',
      result: TRACE_ENDED,
      handle: ({ params }) => traces.end(tenantOf(params), params.id!),
    },
    {
      method: 'GET',
      path: '/tenants/:tenant/top',
      role: 'read',
      tag: 'sessions',
      query: TOP,
      summary: "Sample a tenant's clients for one second and list the busiest and the slowest.",
      result: TOP_CLIENTS,
      handle: ({ params, query }) => top.sample(tenantOf(params), limitOf(query)),
    },
    {
      method: 'GET',
      path: '/top',
      role: 'read',
      tag: 'sessions',
      query: TOP,
      summary:
        'Sample traffic for one second, and list the busiest clients, the slowest clients and the busiest tenants.',
      result: TOP_CLIENTS,
      handle: ({ query }) => top.sample(null, limitOf(query)),
    },
  ]
}

/** Streams the events of a trace, and ends the stream when the trace ends. */
async function streamTrace(
  traces: Traces,
  tenant: TenantId,
  id: string,
  sink: EventSink,
  clock: Clock,
): Promise<() => void> {
  let stopped = false
  let cancel = () => {}
  let missing = ''
  const poll = async (after: string): Promise<void> => {
    try {
      const { events, lost, next, silent } = await traces.read(tenant, id, { after, limit: PAGE_MAX })
      const names = silent.map(({ node }) => node).sort()
      if (names.join() !== missing) sink.send('silent', { nodes: silent })
      missing = names.join()
      if (lost > 0) sink.send('lost', { count: lost })
      for (const event of events) sink.send('event', event)
      await sink.waitForDrain()
      if (next === null) sink.end()
      else if (!stopped) cancel = clock.after(events.length === PAGE_MAX ? 0 : POLL_MS, () => void poll(next))
    } catch (error) {
      if (!(error instanceof BrokerError)) throw error
      sink.end()
    }
  }
  // Read the trace once before streaming, so that an unknown trace gets a 404 instead of an empty stream.
  await traces.read(tenant, id, { after: '', limit: 1 })
  void poll('')
  return () => {
    stopped = true
    cancel()
  }
}

function traceOf(body: unknown): [TraceFilter, number] {
  const { client = null, topic = null, address = null, seconds = TRACE_SECONDS } = (body ?? {}) as Partial<TraceBody>
  if (client === null && topic === null && address === null)
    throw invalid('client', 'set, unless "topic" or "address" is')
  if (topic !== null && !isValidTopicFilter(topic)) throw invalid('topic', 'a topic filter')
  return [{ client, topic, address }, seconds]
}

function limitOf({ limit = String(TOP_DEFAULT) }: ApiRequest['query']): number {
  return Number(limit)
}
