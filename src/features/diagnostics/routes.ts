import { type Static, Type } from '@sinclair/typebox'
import type { SinkOf } from '../../api/define-route.ts'
import { route, streamRoute } from '../../api/define-route.ts'
import { PAGE, pageOf } from '../../api/paging.ts'
import { field, object, optional } from '../../api/schema.ts'
import { invalidParameter } from '../../api/validation.ts'
import { BrokerError, isTemporary } from '../../base/errors.ts'
import { BackgroundTask } from '../../base/scheduling/background-task.ts'
import type { Clock } from '../../base/time/clock.ts'
import type { TenantId } from '../../domain/ids.ts'
import { isValidTopicFilter, isValidTopicName } from '../../domain/topic.ts'
import { PAGE_MAX } from '../../mqtt/paging.ts'
import type { Explain } from './explain.ts'
import { TRACE_SECONDS_MAX } from './local-traces.ts'
import { EXPLANATION, TOP_CLIENTS, TRACE_ENDED, TRACE_PAGE, TRACE_STARTED, TRACE_STREAM, TRACES } from './schemas.ts'
import type { TopClients } from './top.ts'
import type { TraceFilter } from './trace.ts'
import type { Traces } from './traces.ts'

const TRACE_SECONDS = 300
/** How often a streamed trace polls for new events. */
const POLL_MS = 500
const TOP_MAX = 100
const TOP_DEFAULT = 10

const TRACE = object(
  optional({
    client: field('string', 'Trace this client id.'),
    topic: field('string', 'Trace topics that match this filter.'),
    address: field('string', 'Trace clients that connect from this IP address.'),
    seconds: Type.Integer({ minimum: 1, maximum: TRACE_SECONDS_MAX, default: TRACE_SECONDS }),
  }),
)
const TOP = { limit: Type.Integer({ minimum: 1, maximum: TOP_MAX, default: TOP_DEFAULT }) }

/**
 * HTTP API routes for diagnostics: explaining which subscriptions match a topic, tracing, and listing the busiest
 * clients.
 */
export function diagnosticRoutes(parts: { explain: Explain; traces: Traces; top: TopClients; clock: Clock }) {
  const { explain, traces, top, clock } = parts
  const tag = 'traces'
  return [
    route('GET /tenants/{tenant}/explain', {
      role: 'read',
      tag: 'sessions',
      summary: 'Show which subscriptions match a topic, and where their messages are queued.',
      query: { topic: field('string') },
      requiredQuery: ['topic'],
      result: EXPLANATION,
      handle: ({ params, holder, query: { topic = '' } }) => {
        if (!isValidTopicName(topic)) throw invalidParameter('topic', 'a topic without wildcards')
        return explain.topic(params.tenant, topic, holder.isOperator)
      },
    }),
    route('GET /tenants/{tenant}/traces', {
      role: 'operate',
      tag,
      summary: 'List the diagnostic traces of a tenant.',
      result: TRACES,
      handle: ({ params }) => traces.list(params.tenant),
    }),
    route('POST /tenants/{tenant}/traces', {
      role: 'operate',
      tag,
      summary: 'Start a time-limited trace of a client, topic or address on all nodes.',
      body: TRACE,
      result: TRACE_STARTED,
      handle: async ({ params, body, holder, grant }) => {
        const [filter, seconds] = traceOf(body)
        const started = await traces.begin(params.tenant, filter, seconds, !holder.isOperator)
        await traces.endWith(grant, params.tenant, started.id, seconds)
        return started
      },
    }),
    route('GET /tenants/{tenant}/traces/{id}', {
      role: 'operate',
      tag,
      summary: "Return a page of a trace's events. `next` is null once the trace has ended and all events were read.",
      query: PAGE,
      result: TRACE_PAGE,
      handle: ({ params, query }) => traces.read(params.tenant, params.id, pageOf(query)),
    }),
    streamRoute('GET /tenants/{tenant}/traces/{id}/events', {
      role: 'operate',
      tag,
      summary:
        'Stream the events of a diagnostic trace. An event of type `silent` lists the nodes that do not respond.',
      result: TRACE_STREAM,
      stream: ({ params }, sink) => streamTrace(traces, params.tenant, params.id, sink, clock),
    }),
    route('POST /tenants/{tenant}/traces/{id}/stop', {
      role: 'operate',
      tag,
      summary: 'Stop a trace early. Its events stay readable for five minutes, as after its end.',
      result: TRACE_ENDED,
      handle: ({ params }) => traces.end(params.tenant, params.id, true),
    }),
    route('DELETE /tenants/{tenant}/traces/{id}', {
      role: 'operate',
      tag,
      summary: 'Stop a trace and discard its events.',
      result: TRACE_ENDED,
      handle: ({ params }) => traces.end(params.tenant, params.id),
    }),
    route('GET /tenants/{tenant}/top', {
      role: 'read',
      tag: 'sessions',
      summary: "Sample a tenant's clients for one second and list the busiest and the slowest.",
      query: TOP,
      result: TOP_CLIENTS,
      handle: ({ params, query }) => top.sample(params.tenant, query.limit ?? TOP_DEFAULT),
    }),
    route('GET /top', {
      role: 'read',
      tag: 'sessions',
      summary:
        'Sample traffic for one second, and list the busiest clients, the slowest clients and the busiest tenants.',
      query: TOP,
      result: TOP_CLIENTS,
      handle: ({ query }) => top.sample(null, query.limit ?? TOP_DEFAULT),
    }),
  ]
}

/** Streams the events of a trace, and ends the stream when the trace ends. */
async function streamTrace(
  traces: Traces,
  tenant: TenantId,
  id: string,
  sink: SinkOf<typeof TRACE_STREAM>,
  clock: Clock,
): Promise<() => void> {
  let after = ''
  let missing = ''
  const poll = async (): Promise<number | null> => {
    try {
      const { events, lost, next, silent } = await traces.read(tenant, id, { after, limit: PAGE_MAX })
      const names = silent.map(({ node }) => node).sort()
      if (names.join() !== missing) sink.send('silent', { nodes: silent })
      missing = names.join()
      if (lost > 0) sink.send('lost', { count: lost })
      for (const event of events) sink.send('event', event)
      await sink.waitForDrain()
      if (next !== null) {
        after = next
        return events.length === PAGE_MAX ? 0 : POLL_MS
      }
    } catch (error) {
      if (!(error instanceof BrokerError)) throw error
      // The end of the stream means that the trace is over, which a temporary error does not show.
      if (isTemporary(error)) return POLL_MS
    }
    sink.end()
    return null
  }
  // Read the trace once before streaming, so that an unknown trace gets a 404 instead of an empty stream.
  await traces.read(tenant, id, { after: '', limit: 1 })
  const polls = new BackgroundTask(clock, poll)
  polls.run()
  return () => polls.stop()
}

function traceOf(body: Static<typeof TRACE>): [TraceFilter, number] {
  const { client = null, topic = null, address = null, seconds = TRACE_SECONDS } = body
  if (client === null && topic === null && address === null)
    throw invalidParameter('client', 'set, unless "topic" or "address" is')
  if (topic !== null && !isValidTopicFilter(topic)) throw invalidParameter('topic', 'a topic filter')
  return [{ client, topic, address }, seconds]
}
