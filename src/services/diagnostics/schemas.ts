/** Response schemas of the routes for traces and traffic samples. */
import { field, list, object, orNull, TEXT } from '../../api/schema.ts'
import { EVENT_FIELDS, SILENT } from '../clients/schemas.ts'

const DEFINITION = {
  id: TEXT,
  until: field('string', 'When the trace stops recording, in ISO 8601.'),
  client: orNull('string', 'The traced client id.'),
  topic: orNull('string', 'The traced topic filter.'),
  address: orNull('string', 'The traced IP address.'),
}
const LOST = field('integer', 'Number of events that were evicted before they were read.')

export const TRACES = object({ traces: list(object(DEFINITION)), silent: SILENT })
export const TRACE_STARTED = object({ ...DEFINITION, silent: SILENT })
export const TRACE_ENDED = object({ id: TEXT, silent: SILENT })
export const TRACE_PAGE = object({
  ...DEFINITION,
  events: list(object(EVENT_FIELDS)),
  lost: LOST,
  next: orNull('string', 'Pass as `after` to get later events. null once the trace has ended and was read.'),
  silent: SILENT,
})
export const TRACE_STREAM = {
  event: object(EVENT_FIELDS),
  lost: object({ count: LOST }),
  silent: object({ nodes: SILENT }),
}

const perSecond = (what: string) => field('number', `${what} per second.`)
const BUSY_CLIENT = object({
  node: TEXT,
  tenant: TEXT,
  client: TEXT,
  waitingBytes: field('integer', 'Bytes buffered for the client at the end of the sample.'),
  bytesIn: perSecond('Bytes received'),
  bytesOut: perSecond('Bytes sent'),
  lost: perSecond('Messages dropped'),
})
export const TOP_CLIENTS = object({
  seconds: field('number', 'Duration of the measurement, in seconds.'),
  clients: list(BUSY_CLIENT),
  slow: list(BUSY_CLIENT),
  tenants: list(
    object({
      tenant: TEXT,
      connections: field('integer'),
      messagesIn: perSecond('Messages received'),
      messagesOut: perSecond('Messages sent'),
    }),
  ),
  silent: SILENT,
})
