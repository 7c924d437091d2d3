/** Schemas of the route for recent events. */
import { field, list, object, orNull, record, SILENT, TEXT } from '../../api/schema.ts'

/** The fields of a broker event, such as a client's disconnection. Traces use them too. */
export const EVENT_FIELDS = {
  time: field('string', 'When the event occurred, in ISO 8601.'),
  node: field('string', 'The node that recorded the event.'),
  type: field('string', 'The event type, such as `client.disconnected`.'),
  clientId: TEXT,
  reasonCode: field('integer', 'The MQTT reason code, or 0.'),
  detail: record(field(['string', 'number', 'boolean']), { description: 'The fields that depend on the event type.' }),
}

export const RECENT_EVENTS = object({
  events: list(
    object({
      id: field('string', 'Identifies the event in the cluster.'),
      ...EVENT_FIELDS,
      tenant: field('string', 'For a client that did not authenticate, the tenant that it claimed, or empty.'),
      description: field('string', 'What the event type means.'),
      problem: field('boolean', 'True for a failure, a refusal, or a disconnect that the client did not request.'),
    }),
  ),
  next: orNull('string', 'Pass as `after` to get older events. null on the last page.'),
  silent: SILENT,
})
