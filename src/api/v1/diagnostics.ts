import type { Explain } from '../../admin/sessions/explain.ts'
import { PAGE_MAX } from '../../admin/sessions/rpc-handlers.ts'
import type { TopClients } from '../../admin/sessions/top.ts'
import type { TraceWish } from '../../admin/sessions/trace.ts'
import { TRACE_SECONDS_MAX, type Traces } from '../../admin/sessions/traces.ts'
import type { Clock } from '../../base/clock.ts'
import { BrokerError } from '../../base/errors.ts'
import type { TenantId } from '../../base/ids.ts'
import { isValidTopicFilter, isValidTopicName } from '../../base/topic.ts'
import type { ApiRequest, ApiRoute, EventSink, Schema } from '../index.ts'
import { EXPLANATION } from './session-schemas.ts'
import { invalid, PAGE, pageOf, tenantOf } from './sessions.ts'

const TRACE_SECONDS = 300
/** Between two looks for events of a trace that is read as a stream. */
const LOOK_MS = 500
const TOP_MAX = 100
const TOP_DEFAULT = 10

const TRACE: Schema = {
  type: 'object',
  properties: {
    client: { type: 'string', description: 'client id' },
    topic: { type: 'string', description: 'topic filter' },
    address: { type: 'string', description: 'where clients connect from' },
    seconds: { type: 'integer', minimum: 1, maximum: TRACE_SECONDS_MAX, default: TRACE_SECONDS },
  },
}
interface Asked extends TraceWish {
  seconds: number
}

const TOP = { limit: { type: 'integer', minimum: 1, maximum: TOP_MAX, default: TOP_DEFAULT } } as const

/** Who gets a topic, what a client does, and who is busy, over HTTP. */
export function watchRoutes(parts: { explain: Explain; traces: Traces; top: TopClients; clock: Clock }): ApiRoute[] {
  const { explain, traces, top, clock } = parts
  const path = '/tenants/:tenant/traces'
  const one = `${path}/:id`
  const tag = 'traces'
  return [
    {
      ...{ method: 'GET', path: '/tenants/:tenant/explain', role: 'read', tag: 'sessions', result: EXPLANATION },
      summary: 'Tells who gets the messages of a topic, by which subscription, and where they wait.',
      query: { topic: { type: 'string' } },
      needs: ['topic'],
      answer: ({ params, query: { topic = '' } }) => {
        if (!isValidTopicName(topic)) throw invalid('topic', 'a topic without wildcards')
        return explain.topic(tenantOf(params), topic)
      },
    },
    {
      ...{ method: 'GET', path, role: 'operate', tag, summary: 'Lists the traces of a tenant.' },
      answer: ({ params }) => traces.list(tenantOf(params)),
    },
    {
      ...{ method: 'POST', path, role: 'operate', tag, body: TRACE },
      summary: 'Follows a client, a topic or an address on all nodes, for some minutes.',
      answer: ({ params, body }) => traces.begin(tenantOf(params), ...traceOf(body)),
    },
    {
      ...{ method: 'GET', path: one, role: 'operate', tag, query: PAGE },
      summary: 'Reads what a trace has heard; `next` asks for what comes later, until it is null.',
      answer: ({ params, query }) => traces.read(tenantOf(params), params.id!, pageOf(query)),
    },
    {
      ...{
        method: 'GET',
        path: `${one}/events`,
        role: 'operate',
        tag,
        summary: 'Tells the events of a trace as they come, and in `silent` the nodes whose events are missing.',
      },
      stream: ({ params }, sink) => tell(traces, tenantOf(params), params.id!, sink, clock),
    },
    {
      ...{ method: 'DELETE', path: one, role: 'operate', tag, summary: 'Ends a trace, and forgets its events.' },
      answer: ({ params }) => traces.end(tenantOf(params), params.id!),
    },
    {
      ...{ method: 'GET', path: '/tenants/:tenant/top', role: 'read', tag: 'sessions', query: TOP },
      summary: 'Looks for a second who is busy: clients by bytes, and those that are slow.',
      answer: ({ params, query }) => top.look(tenantOf(params), limitOf(query)),
    },
    {
      ...{ method: 'GET', path: '/top', role: 'read', tag: 'sessions', query: TOP },
      summary: 'The same of all tenants, and these by their messages.',
      answer: ({ query }) => top.look(null, limitOf(query)),
    },
  ]
}

/** Ends by itself when the trace does. */
async function tell(traces: Traces, tenant: TenantId, id: string, sink: EventSink, clock: Clock): Promise<() => void> {
  let stopped = false
  let cancel = () => {}
  let missing = ''
  const look = async (after: string): Promise<void> => {
    try {
      const { events, lost, next, silent } = await traces.read(tenant, id, { after, limit: PAGE_MAX })
      const names = silent.map(({ node }) => node).sort()
      if (names.join() !== missing) sink.send('silent', { nodes: silent })
      missing = names.join()
      if (lost > 0) sink.send('lost', { count: lost })
      for (const event of events) sink.send('event', event)
      await sink.room()
      if (next === null) sink.end()
      else if (!stopped) cancel = clock.after(events.length === PAGE_MAX ? 0 : LOOK_MS, () => void look(next))
    } catch (error) {
      if (!(error instanceof BrokerError)) throw error
      sink.end()
    }
  }
  // Whether there is such a trace is said before anything else.
  await traces.read(tenant, id, { after: '', limit: 1 })
  void look('')
  return () => {
    stopped = true
    cancel()
  }
}

function traceOf(body: unknown): [TraceWish, number] {
  const { client = null, topic = null, address = null, seconds = TRACE_SECONDS } = (body ?? {}) as Partial<Asked>
  if (client === null && topic === null && address === null) throw invalid('client', 'given, or "topic", or "address"')
  if (topic !== null && !isValidTopicFilter(topic)) throw invalid('topic', 'a topic filter')
  return [{ client, topic, address }, seconds]
}

function limitOf({ limit = String(TOP_DEFAULT) }: ApiRequest['query']): number {
  return Number(limit)
}
